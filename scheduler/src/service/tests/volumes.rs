//! Pods with PersistentVolumeClaims. The tests act as the volume controller.

use kontiki_json::{Value, json};

use super::*;

const CLASS: &str = "/apis/storage.k8s.io/v1/storageclasses/disks";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

fn claim_path(name: &str) -> String {
    format!("/api/v1/namespaces/default/persistentvolumeclaims/{name}")
}

fn volume_path(name: &str) -> String {
    format!("/api/v1/persistentvolumes/{name}")
}

fn add_class(api: &TestApi, provisioner: &str) {
    let class = json!({
        "metadata": { "name": "disks" },
        "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer",
    });
    api.put(CLASS, class);
}

fn add_claim(api: &TestApi, name: &str) {
    let claim = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": {
            "storageClassName": "disks", "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "1Gi" } },
        },
    });
    api.put(&claim_path(name), claim);
}

fn add_volume(api: &TestApi, name: &str) {
    let volume = json!({
        "metadata": { "name": name },
        "spec": {
            "storageClassName": "disks", "accessModes": ["ReadWriteOnce"],
            "capacity": { "storage": "1Gi" },
        },
        "status": { "phase": "Available" },
    });
    api.put(&volume_path(name), volume);
}

fn add_pod(api: &TestApi, name: &str, claim: &str) {
    add_important_pod(api, name, claim, 0);
}

fn add_important_pod(api: &TestApi, name: &str, claim: &str, priority: i32) {
    let pod = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": {
            "schedulerName": "default-scheduler", "priority": priority,
            "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
        },
    });
    api.put(&pod_path(name), pod);
}

/// Binds a claim to a volume, as the controller does.
async fn bind_claim(api: &TestApi, claim: &str, volume: &str) {
    let mut object = api.until(&claim_path(claim), |_| true).await;
    object["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = json!("yes");
    object["spec"]["volumeName"] = json!(volume);
    api.put(&claim_path(claim), object);
}

async fn selected_node(api: &TestApi, claim: &str) -> String {
    let node = |claim: &Value| claim["metadata"]["annotations"][SELECTED_NODE].clone();
    let claim = api.until(&claim_path(claim), |claim| node(claim).is_string()).await;
    node(&claim).as_str().expect("a name").to_owned()
}

#[tokio::test]
async fn pod_is_bound_after_its_volume_was_provisioned() {
    let api = TestApi::new();
    api.add_node("only", "8");
    add_class(&api, "disks.example.com");
    add_pod(&api, "web", "data");
    let running = start(&api, Some(FIRST));
    let message = api.event("FailedScheduling").await;
    let expected = "0/1 nodes are available: persistentvolumeclaim \"data\" not found. \
                    no new claims to deallocate, preemption: ";
    assert!(message.starts_with(expected), "{message}");
    add_claim(&api, "data");
    assert_eq!(selected_node(&api, "data").await, "only");
    assert_eq!(api.bindings(), [], "it waits for the volume");
    add_volume(&api, "disk");
    bind_claim(&api, "data", "disk").await;
    assert_eq!(api.node_of("web").await, "only");
    running.tasks.stop().await;
}

#[tokio::test]
async fn existing_volumes_are_reserved_for_one_claim_each() {
    let api = TestApi::new();
    api.add_node("only", "8");
    add_class(&api, "kubernetes.io/no-provisioner");
    for (claim, volume) in [("one", "disk-1"), ("two", "disk-2")] {
        add_volume(&api, volume);
        add_claim(&api, claim);
        add_pod(&api, claim, claim);
    }
    let running = start(&api, Some(FIRST));
    let mut claims = Vec::new();
    for volume in ["disk-1", "disk-2"] {
        let is_reserved = |volume: &Value| volume["spec"]["claimRef"]["uid"].is_string();
        let object = api.until(&volume_path(volume), is_reserved).await;
        let annotations = &object["metadata"]["annotations"];
        assert_eq!(annotations["pv.kubernetes.io/bound-by-controller"], "yes");
        let claim = object["spec"]["claimRef"]["name"].as_str().expect("a name").to_owned();
        bind_claim(&api, &claim, volume).await;
        api.node_of(&claim).await;
        claims.push(claim);
    }
    claims.sort();
    assert_eq!(claims, ["one", "two"]);
    running.tasks.stop().await;
}

#[tokio::test]
async fn pods_that_wait_for_volumes_do_not_hold_up_others() {
    let api = TestApi::new();
    api.add_node("only", "100");
    add_class(&api, "disks.example.com");
    for index in 0..10 {
        let name = format!("slow-{index}");
        add_claim(&api, &name);
        add_pod(&api, &name, &name);
    }
    let options = Options { bindings_max: 1, ..Options::default() };
    let running = start_with(options, &api, Some(FIRST));
    for index in 0..10 {
        selected_node(&api, &format!("slow-{index}")).await;
    }
    api.add_pod("quick", "1");
    assert_eq!(api.node_of("quick").await, "only");
    assert_eq!(api.bindings().len(), 1);
    running.tasks.stop().await;
}

#[tokio::test]
async fn pod_is_scheduled_again_when_provisioning_fails() {
    let api = TestApi::new();
    api.add_node("full", "8");
    add_class(&api, "disks.example.com");
    add_claim(&api, "data");
    add_pod(&api, "web", "data");
    let running = start(&api, Some(FIRST));
    assert_eq!(selected_node(&api, "data").await, "full");
    api.add_node("large", "64");
    add_claim(&api, "data"); // The provisioner removes the annotation.
    let message = api.event("FailedScheduling").await;
    assert_eq!(
        message,
        "running PreBind plugin \"VolumeBinding\": binding volumes: provisioning failed for PVC \
         \"data\""
    );
    assert_eq!(selected_node(&api, "data").await, "large", "it has more free resources");
    add_volume(&api, "disk");
    bind_claim(&api, "data", "disk").await;
    assert_eq!(api.node_of("web").await, "large");
    running.tasks.stop().await;
}

#[tokio::test]
async fn deleted_pod_releases_its_node_while_its_volume_is_provisioned() {
    let api = TestApi::new();
    api.add_node("only", "1");
    add_class(&api, "disks.example.com");
    add_claim(&api, "data");
    add_pod(&api, "web", "data");
    let running = start(&api, Some(FIRST));
    selected_node(&api, "data").await;
    api.add_pod("next", "1");
    api.event("FailedScheduling").await;
    api.delete_pod("web");
    assert_eq!(api.node_of("next").await, "only");
    running.tasks.stop().await;
}

#[tokio::test]
async fn important_pod_preempts_the_user_of_an_exclusive_claim() {
    let api = TestApi::new();
    api.add_node("one", "8");
    api.add_node("two", "8");
    add_claim(&api, "data");
    let mut claim = api.until(&claim_path("data"), |_| true).await;
    claim["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
    api.put(&claim_path("data"), claim);
    add_volume(&api, "disk");
    bind_claim(&api, "data", "disk").await;
    let running = start(&api, Some(FIRST));
    add_pod(&api, "batch", "data");
    let node = api.node_of("batch").await;
    add_important_pod(&api, "payments", "data", 9);
    api.node_of("payments").await;
    let message = api.event("Preempted").await;
    assert_eq!(message, format!("Preempted by pod payments on node {node}"));
    running.tasks.stop().await;
}
