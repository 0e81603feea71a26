//! CSI drivers and their volumes.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    time::Duration,
};

use kontiki_base::{
    digest::sha256_hex,
    tasks::{TaskKind, Tasks},
};
use kontiki_csi_driver::{Driver, Fault, Options};
use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};

use crate::harness::{TestNode, pod, ready};

const DRIVER: &str = "csi.kontiki.test";
const STORAGE: &str = "/apis/storage.k8s.io/v1";

/// Starts a driver on a node. It ends with the returned tasks.
fn serve(node: &TestNode, change: impl FnOnce(&mut Options)) -> (Driver, Tasks) {
    let mut options = Options::new(volumes(node.dir()), node.dir());
    change(&mut options);
    let (driver, tasks) = (Driver::new(options), Tasks::new());
    let (served, shutdown) = (driver.clone(), tasks.shutdown());
    tasks.spawn_infallible(TaskKind::logged("driver"), async move {
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            outcome = served.serve() => panic!("{outcome:?}"),
        }
    });
    (driver, tasks)
}

/// Returns the driver's calls except `NodeGetVolumeStats`, which may come at any time.
fn steps(driver: &Driver) -> Vec<String> {
    let mut calls = driver.calls();
    calls.retain(|call| !call.starts_with("NodeGetVolumeStats"));
    calls
}

fn volumes(node: &Path) -> PathBuf {
    node.join("driver-volumes")
}

/// Stores the CSIDriver.
fn policy(api: &FakeApi, spec: &Value) {
    api.put(&format!("{STORAGE}/csidrivers"), json!({"metadata": {"name": DRIVER}, "spec": spec}));
}

/// Stores a volume and its claim as the controllers do.
fn provision(api: &FakeApi, name: &str, mode: &str, size: &str) {
    let claim = json!({"namespace": "default", "name": name, "uid": name});
    let source = json!({"driver": DRIVER, "volumeHandle": name, "fsType": "ext4"});
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "claimRef": claim,
        "csi": source, "volumeMode": mode,
    });
    let metadata = json!({"name": name});
    api.put("/api/v1/persistentvolumes", json!({"metadata": metadata, "spec": spec}));
    api.put(
        "/api/v1/namespaces/default/persistentvolumeclaims",
        json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"volumeName": name, "volumeMode": mode},
            "status": {"phase": "Bound", "capacity": {"storage": size}},
        }),
    );
}

/// Provisions a file system, and returns the `volumes` of a pod that uses it.
fn claimed(api: &FakeApi, name: &str) -> Value {
    provision(api, name, "Filesystem", "64Mi");
    json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}])
}

/// Attaches a volume as the attach-detach controller and an external-attacher do, once the node
/// says that it is in use.
async fn attach(api: &FakeApi, node: &str, volume: &str) {
    let name = format!("kubernetes.io/csi/{DRIVER}^{volume}");
    let path = format!("/api/v1/nodes/{node}");
    let mut object = api
        .wait("the volume to be in use", |api| {
            let object = api.get(&path)?;
            object["status"]["volumesInUse"].as_array()?.contains(&json!(name)).then_some(object)
        })
        .await;
    let attachment = sha256_hex(format!("{volume}{DRIVER}{node}"));
    api.put(
        &format!("{STORAGE}/volumeattachments"),
        json!({
            "metadata": {"name": format!("csi-{attachment}")},
            "spec": {"attacher": DRIVER, "nodeName": node, "source": {}},
            "status": {"attached": true, "attachmentMetadata": {"disk": "1"}},
        }),
    );
    object["status"]["volumesAttached"] = json!([{"name": name, "devicePath": ""}]);
    api.put("/api/v1/nodes", object);
}

fn web(volumes: &Value) -> Value {
    json!({
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"fsGroup": 4000},
        "volumes": volumes,
        "initContainers": [{
            "name": "init", "image": "kontiki.dev/demo-web:v1",
            "command": ["/bin/demo-web", "touch", "/data/made"],
            "securityContext": {"runAsUser": 1000},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }],
        "containers": [{
            "name": "web", "image": "kontiki.dev/demo-web:v1",
            "env": [{"name": "DRAIN_SECONDS", "value": "0"}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }],
    })
}

async fn delete(api: &FakeApi, path: &str) {
    api.delete_gracefully(path, 0);
    api.wait("the pod to be gone", |api| api.get(path).is_none().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csi_volume_is_staged_and_removed_over_a_restart() {
    let mut node = TestNode::start("csi").await;
    let api = node.api.clone();
    let (driver, tasks) = serve(&node, |_| {});
    driver.faults().add("NodeStageVolume", Fault::Error(tonic::Code::Internal));
    let claim = claimed(&api, "v1");
    let path = pod(&node, "default", "web", web(&claim));
    attach(&api, "csi", "v1").await;
    let running = api.wait("the pod to be ready", |api| ready(api, &path)).await;
    let uid = running["metadata"]["uid"].as_str().unwrap();
    let volume = node.dir().join(format!("pods/{uid}/volumes/kubernetes.io~csi/v1"));
    assert!(volume.join("mount/made").exists(), "the pod's file is not in the volume");
    let data: Value =
        serde_json::from_slice(&std::fs::read(volume.join("vol_data.json")).unwrap()).unwrap();
    assert_eq!(
        [&data["driverName"], &data["volumeHandle"], &data["volumeLifecycleMode"]],
        [DRIVER, "v1", "Persistent"]
    );
    let expected = ["NodeStageVolume v1", "NodeStageVolume v1", "NodePublishVolume v1"];
    assert_eq!(steps(&driver), expected);
    node.eventually("figures of the volume", async || {
        driver.calls().iter().any(|call| call == "NodeGetVolumeStats v1")
    })
    .await;

    let failed = "MountVolume.MountDevice failed for volume \"v1\" : rpc error: code = Internal desc = \
                  NodeStageVolume fails on demand";
    api.wait(failed, |api| api.list("events").into_iter().find(|event| event["message"] == failed))
        .await;

    // The driver is replaced while the kubelet is down: the volume is still torn down, from the
    // records on disk.
    node.stop_agent().await;
    tasks.stop().await;
    node.start_agent().await;
    let (driver, tasks) = serve(&node, |_| {});
    delete(&api, &path).await;
    node.assert_nothing_left().await;
    node.eventually("the volume to be unstaged", async || {
        steps(&driver) == ["NodeUnpublishVolume v1", "NodeUnstageVolume v1"]
    })
    .await;
    let staged = node.dir().join(format!("plugins/kubernetes.io/csi/{DRIVER}"));
    assert_eq!(std::fs::read_dir(staged).unwrap().count(), 0);
    let in_use =
        |api: &FakeApi| api.get("/api/v1/nodes/csi").unwrap()["status"]["volumesInUse"].clone();
    api.wait("the volume to be free", |api| in_use(api).get(0).is_none().then_some(())).await;
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_pod_starts_when_its_driver_turns_out_to_need_no_attachment() {
    let node = TestNode::start("late").await;
    let api = node.api.clone();
    let (_driver, tasks) = serve(&node, |_| {});
    let claim = claimed(&api, "v5");
    let path = pod(&node, "default", "web", web(&claim));
    let is_in_use = |api: &FakeApi| {
        api.get("/api/v1/nodes/late").unwrap()["status"]["volumesInUse"].get(0).is_some()
    };
    api.wait("the volume to be in use", |api| is_in_use(api).then_some(())).await;
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    api.wait("the pod to be ready", |api| ready(api, &path)).await;
    api.wait("the volume to be free", |api| (!is_in_use(api)).then_some(())).await;
    delete(&api, &path).await;
    node.assert_nothing_left().await;
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_is_staged_again_after_a_failed_unstage() {
    let node = TestNode::start("uns").await;
    let api = node.api.clone();
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    let (driver, tasks) = serve(&node, |_| {});
    let claim = claimed(&api, "v3");
    let first = pod(&node, "default", "first", web(&claim));
    api.wait("the first pod to be ready", |api| ready(api, &first)).await;
    let count = |call: &str| steps(&driver).iter().filter(|seen| *seen == call).count();
    // The call runs until the second pod waits for the volume, and then the driver dies.
    driver.faults().add("NodeUnstageVolume", Fault::Late(Duration::from_secs(600)));
    api.delete_gracefully(&first, 0);
    node.eventually("the call", async || count("NodeUnstageVolume v3") == 1).await;
    let second = pod(&node, "default", "second", web(&claim));
    let uid = api.get(&second).unwrap()["metadata"]["uid"].as_str().unwrap().to_owned();
    let directory = node.dir().join("pods").join(uid);
    node.eventually("the second pod to be set up", async || directory.exists()).await;
    tasks.stop().await;
    let (driver, tasks) = serve(&node, |_| {});
    api.wait("the second pod to be ready", |api| ready(api, &second)).await;
    assert!(
        steps(&driver)
            .ends_with(&["NodeStageVolume v3", "NodePublishVolume v3"].map(str::to_owned))
    );
    delete(&api, &second).await;
    node.expect_nothing_left().await;
    tasks.stop().await;
    node.stop().await;
}

fn has_no_pods(node: &TestNode) -> bool {
    std::fs::read_dir(node.dir().join("pods")).unwrap().next().is_none()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_goes_although_its_volume_is_unstaged_only_later() {
    let node = TestNode::start("unl").await;
    let api = node.api.clone();
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    let (driver, tasks) = serve(&node, |_| {});
    let claim = claimed(&api, "v6");
    let only = pod(&node, "default", "only", web(&claim));
    api.wait("the pod to be ready", |api| ready(api, &only)).await;
    for _ in 0..100 {
        driver.faults().add("NodeUnstageVolume", Fault::Error(tonic::Code::Internal));
    }
    delete(&api, &only).await;
    tasks.stop().await;
    let (driver, tasks) = serve(&node, |_| {});
    let is_unstaged = async || steps(&driver).iter().any(|step| step == "NodeUnstageVolume v6");
    node.eventually("the volume to be unstaged", is_unstaged).await;
    node.expect_nothing_left().await;
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_to_unstage_counts_only_while_the_staging_is_of_this_boot_or_mounted() {
    let node = TestNode::start("unb").await;
    let api = node.api.clone();
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    let (driver, tasks) = serve(&node, |_| {});
    let claim = claimed(&api, "v7");
    let only = pod(&node, "default", "only", web(&claim));
    api.wait("the pod to be ready", |api| ready(api, &only)).await;
    for _ in 0..100 {
        driver.faults().add("NodeUnstageVolume", Fault::Error(tonic::Code::Internal));
    }
    let staged = node.dir().join("plugins/kubernetes.io/csi").join(DRIVER).join(sha256_hex("v7"));
    std::fs::write(staged.join("boot-id"), "earlier").unwrap();
    delete(&api, &only).await;
    assert!(!has_no_pods(&node), "the volume is still mounted");
    let mut unmount = std::process::Command::new("umount");
    unmount.arg("--detach-loop").arg(staged.join("globalmount"));
    assert!(unmount.status().unwrap().success());
    node.eventually("the folders to be removed", async || has_no_pods(&node) && !staged.exists())
        .await;
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_stage_leaves_a_volume_that_is_in_use() {
    let mut node = TestNode::start("stg").await;
    let api = node.api.clone();
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    let (driver, tasks) = serve(&node, |_| {});
    let claim = claimed(&api, "v4");
    let first = pod(&node, "default", "first", web(&claim));
    api.wait("the first pod to be ready", |api| ready(api, &first)).await;
    // The next kubelet does not know that the volume is staged.
    node.stop_agent().await;
    for _ in 0..20 {
        driver.faults().add("NodeStageVolume", Fault::Error(tonic::Code::Internal));
    }
    node.start_agent().await;
    let second = pod(&node, "default", "second", web(&claim));
    let count = |call: &str| steps(&driver).iter().filter(|seen| *seen == call).count();
    node.eventually("two failed calls", async || count("NodeStageVolume v4") >= 3).await;
    let staged = node.dir().join(format!("plugins/kubernetes.io/csi/{DRIVER}"));
    let mut staged = std::fs::read_dir(staged).unwrap().map(|entry| entry.unwrap().path());
    assert!(staged.any(|directory| directory.join("globalmount/made").exists()), "it is unmounted");
    delete(&api, &second).await;
    delete(&api, &first).await;
    node.eventually("the volume to be unstaged", async || count("NodeUnstageVolume v4") > 0).await;
    node.expect_nothing_left().await;
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_starts_although_its_driver_died_in_the_middle() {
    let node = TestNode::start("die").await;
    let api = node.api.clone();
    policy(&api, &json!({"attachRequired": false, "fsGroupPolicy": "File"}));
    let (driver, tasks) = serve(&node, |options| options.no_staging = true);
    driver.faults().add("NodePublishVolume", Fault::Late(Duration::from_secs(600)));
    let claim = claimed(&api, "v2");
    let path = pod(&node, "default", "web", web(&claim));
    let published = || steps(&driver) == ["NodePublishVolume v2"];
    node.eventually("the first call", async || published()).await;
    tasks.stop().await;
    let (driver, tasks) = serve(&node, |options| options.no_staging = true);
    api.wait("the pod to be ready", |api| ready(api, &path)).await;
    delete(&api, &path).await;
    node.assert_nothing_left().await;
    assert_eq!(steps(&driver), ["NodePublishVolume v2", "NodeUnpublishVolume v2"]);
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inline_volumes_know_their_pod_and_devices_grow() {
    let node = TestNode::start("inl").await;
    let api = node.api.clone();
    policy(
        &api,
        &json!({
            "attachRequired": false, "podInfoOnMount": true,
            "tokenRequests": [{"audience": "vault"}],
            "volumeLifecycleModes": ["Ephemeral", "Persistent"],
        }),
    );
    let (driver, tasks) = serve(&node, |_| {});
    provision(&api, "disk", "Block", "80Mi");
    // The controller has grown the volume from 64 MiB.
    let (claims, claim) = ("/api/v1/namespaces/default/persistentvolumeclaims", "disk");
    let mut pending = api.get(&format!("{claims}/{claim}")).unwrap();
    pending["status"]["capacity"]["storage"] = json!("64Mi");
    pending["status"]["allocatedResources"] = json!({"storage": "80Mi"});
    pending["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    api.put(claims, pending);
    let mut spec = web(&json!([
        {"name": "data", "csi": {"driver": DRIVER, "volumeAttributes": {"a": "1"}}},
        {"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}},
    ]));
    spec["initContainers"] = json!([]);
    spec["containers"][0]["volumeDevices"] = json!([{"name": "disk", "devicePath": "/dev/disk"}]);
    spec["containers"][0]["livenessProbe"] = json!({
        "exec": {"command": ["/bin/demo-web", "cat", "/data/csi.storage.k8s.io_pod.name"]},
        "periodSeconds": 1,
    });
    let path = pod(&node, "default", "web", spec);
    let running = api.wait("the pod to be ready", |api| ready(api, &path)).await;
    let uid = running["metadata"]["uid"].as_str().unwrap();
    let volume = node.dir().join(format!("pods/{uid}/volumes/kubernetes.io~csi/data/mount"));
    let read = |name: &str| std::fs::read_to_string(volume.join(name)).unwrap();
    assert_eq!([read("a"), read("csi.storage.k8s.io_pod.name")], ["1", "web"]);
    assert_eq!(read("csi.storage.k8s.io_ephemeral"), "true");
    let tokens: Value =
        serde_json::from_str(&read("csi.storage.k8s.io_serviceAccount.tokens")).unwrap();
    assert_eq!(tokens["vault"]["token"], "TOKEN");
    let device = node.dir().join(format!("pods/{uid}/volumeDevices/kubernetes.io~csi/disk"));
    let kind = std::fs::metadata(device).unwrap().file_type();
    assert!(kind.is_block_device(), "{kind:?}");
    let grown = api.get(&format!("{claims}/{claim}")).unwrap();
    assert_eq!(grown["status"]["capacity"]["storage"], "80Mi");
    let image = volumes(node.dir()).join("disk.img");
    assert_eq!(std::fs::metadata(image).unwrap().len(), 80 << 20);

    delete(&api, &path).await;
    node.assert_nothing_left().await;
    let undone = ["NodeUnpublishVolume disk", "NodeUnstageVolume disk"];
    let calls = driver.calls();
    assert!(undone.iter().all(|call| calls.iter().any(|seen| seen == call)), "{calls:?}");
    tasks.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csi_node_and_node_follow_a_driver() {
    let node = TestNode::start("drv").await;
    let api = node.api.clone();
    let csi_node = &format!("{STORAGE}/csinodes/drv");
    let empty = api.wait("the CSINode", |api| api.get(csi_node)).await;
    assert_eq!(empty["spec"]["drivers"], json!([]));
    assert_eq!(empty["metadata"]["ownerReferences"][0]["kind"], "Node");

    let (driver, tasks) = serve(&node, |options| {
        options.volumes_max = 8;
        options.zone = Some("a".to_owned());
    });
    let known = |api: &FakeApi| {
        let drivers = api.get(csi_node)?["spec"]["drivers"].clone();
        drivers.get(0).cloned()
    };
    let entry = api.wait("the driver", known).await;
    let key = "topology.csi.kontiki.test/zone";
    let expected = json!({
        "name": "csi.kontiki.test",
        "nodeID": "node",
        "topologyKeys": [key],
        "allocatable": { "count": 8 },
    });
    assert_eq!(entry, expected);
    let registered = api.get("/api/v1/nodes/drv").unwrap();
    assert_eq!(registered["metadata"]["labels"][key], "a");
    let ids = &registered["metadata"]["annotations"]["csi.volume.kubernetes.io/nodeid"];
    assert_eq!(ids, r#"{"csi.kontiki.test":"node"}"#);
    node.eventually("the driver to be told", async || driver.registrations() == [Ok(())]).await;

    tasks.stop().await;
    api.wait("the driver to be removed", |api| known(api).is_none().then_some(())).await;
    let annotation = |api: &FakeApi| {
        let node = api.get("/api/v1/nodes/drv")?;
        node["metadata"]["annotations"]["csi.volume.kubernetes.io/nodeid"].is_null().then_some(())
    };
    api.wait("the node's id to be removed", annotation).await;
    node.stop().await;
}
