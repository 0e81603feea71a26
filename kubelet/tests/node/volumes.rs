//! PersistentVolumes of pods: made on the node, kept, grown and removed.

use std::{
    ffi::CString,
    fs::File,
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};
use kontiki_kubelet::volumes::{file_access, filesystem, sub_path};
use rustix::mount::{MountFlags, mount, mount_bind};

use crate::harness::{TestNode, phase, pod, pod_ip, ready, require_containers, restarts};

const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

/// Stores a volume and its claim as the controllers do, and returns the volume's path on the node.
fn provision(node: &TestNode, name: &str, mode: &str) -> PathBuf {
    let nodes = node.api.list("nodes");
    let annotation = &nodes[0]["metadata"]["annotations"]["kontiki.dev/local-volumes"];
    let path = Path::new(annotation.as_str().unwrap()).join(name);
    let node_name = nodes[0]["metadata"]["name"].clone();
    let hostname =
        json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node_name]});
    let terms = json!([{"matchExpressions": [hostname]}]);
    node.api.put(
        VOLUMES,
        json!({
            "metadata": {
                "name": name,
                "annotations": {"pv.kubernetes.io/provisioned-by": "kontiki.dev/local"},
                "labels": {"kontiki.dev/node": node_name},
                "finalizers": ["kontiki.dev/local-volume"],
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "16Mi"},
                "claimRef": {"namespace": "default", "name": name, "uid": name},
                "local": {"path": path},
                "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
                "persistentVolumeReclaimPolicy": "Delete",
                "volumeMode": mode,
            },
            "status": {"phase": "Bound"},
        }),
    );
    node.api.put(
        CLAIMS,
        json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"volumeName": name, "volumeMode": mode},
            "status": {"phase": "Bound", "capacity": {"storage": "16Mi"}},
        }),
    );
    path
}

fn change(api: &FakeApi, path: &str, change: impl FnOnce(&mut Value)) {
    let mut object = api.get(path).unwrap();
    change(&mut object);
    api.put(path, object);
}

async fn delete(node: &TestNode, paths: &[&String]) {
    for path in paths {
        node.api.delete_gracefully(path, 0);
        node.api.wait("the pod to be gone", |api| api.get(path).is_none().then_some(())).await;
    }
}

fn volumes_of(claim: &str) -> Value {
    json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}])
}

fn host(program: &str, arguments: &[&str]) -> String {
    let output = std::process::Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A web server with a file in the volume, which an init container has made without being root.
fn web(claim: &str) -> Value {
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": volumes_of(claim),
        "initContainers": [{
            "name": "init", "image": "kontiki.dev/demo-web:v1",
            "command": ["/bin/demo-web", "touch", "/data/made"],
            "securityContext": {"runAsUser": 1000},
            "volumeMounts": mounts,
        }],
        "containers": [{
            "name": "web", "image": "kontiki.dev/demo-web:v1",
            "env": [
                {"name": "CONFIG_FILE", "value": "/data/made"},
                {"name": "DRAIN_SECONDS", "value": "0"},
            ],
            "volumeMounts": mounts,
        }],
    })
}

/// A file system that never responds, until it is dropped.
struct HungMount(#[expect(dead_code, reason = "it is open as long as the mount hangs")] File);

impl HungMount {
    fn new(path: &Path) -> HungMount {
        let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
        let options = CString::new(options).unwrap();
        mount("hung", path, "fuse", MountFlags::empty(), options.as_c_str()).unwrap();
        HungMount(device)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_volume_is_unmounted_without_waiting_for_it() {
    require_containers();
    let dir = tempfile::tempdir().unwrap();
    let (volume, part) = (dir.path().join("volumes/share"), dir.path().join("parts/0"));
    for path in [&volume, &part] {
        std::fs::create_dir_all(path).unwrap();
    }
    let hung = HungMount::new(&volume);
    mount_bind(&volume, &part).unwrap();
    let root = volume.clone();
    let limit = Duration::from_millis(300);
    let looked_up = file_access::run(&volume, limit, move || std::fs::metadata(root).map(drop));
    assert_eq!(looked_up.await.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
    let removal = tokio::task::spawn_blocking(move || {
        assert!(filesystem::is_mount_point(&volume).unwrap());
        sub_path::remove(&part).unwrap();
        filesystem::unmount_and_remove_empty(&volume).unwrap();
        assert!(!part.exists() && !volume.exists());
    });
    let outcome = tokio::time::timeout(Duration::from_secs(10), removal).await;
    // Otherwise this process could not end.
    drop(hung);
    outcome.expect("the removal waited for the volume").unwrap();
}

/// `mount.nfs` is replaced by a program that never ends.
#[test]
#[expect(unsafe_code, clippy::disallowed_methods, reason = "there is only one thread yet")]
fn unresponsive_nfs_server_blocks_only_the_pods_that_use_it() {
    let programs = tempfile::tempdir().unwrap();
    let program = programs.path().join("mount.nfs");
    std::fs::write(&program, "#!/bin/sh\necho \"$@\" >$0.called\nexec sleep 600\n").unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").unwrap());
    unsafe { std::env::set_var("PATH", path) };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let node = TestNode::start("nfs").await;
        let mut spec = web("none");
        spec["volumes"] = json!([{"name": "data", "nfs": {"server": "files", "path": "/a"}}]);
        let hung = pod(&node, "default", "hung", spec);
        let called = program.with_extension("nfs.called");
        // The shell makes the file before it writes the line.
        let read = || std::fs::read_to_string(&called).unwrap_or_default();
        node.eventually("the mount to begin", async || read().ends_with('\n')).await;
        let arguments = read();
        assert!(arguments.starts_with("files:/a /"), "{arguments}");
        let mut spec = web("none");
        spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        let free = pod(&node, "default", "free", spec);
        node.api.wait("a pod without NFS", |api| ready(api, &free)).await;
        let pods = [&hung, &free];
        tokio::time::timeout(Duration::from_secs(30), delete(&node, &pods)).await.unwrap();
        node.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_a_local_volume_survives_container_pod_agent_and_reboot() {
    let mut node = TestNode::start("volume").await;
    let api = node.api.clone();
    let path = provision(&node, "pvc-1", "Filesystem");
    let first = pod(&node, "default", "first", web("pvc-1"));
    let ip = pod_ip(&api.wait("the first pod", |api| ready(api, &first)).await);
    // The file exists and is empty. A missing file would return an error message.
    assert_eq!(node.http(&ip, "/config").await, "");

    // Through the page cache, some kernels lose the write with which the node's disk becomes full.
    let image = format!("{}.img", path.display());
    let is_direct = host("losetup", &["--noheadings", "--output=DIO", "--associated", &image]);
    let disk = host("findmnt", &["--noheadings", "--output=FSTYPE", "--target", &image]);
    assert_eq!(is_direct.trim() == "1", matches!(disk.trim(), "ext4" | "xfs"), "{disk}");

    // The container ends, then the agent: the same volume is there again.
    node.http(&ip, "/exit/3").await;
    api.wait("the container to restart", |api| ready(api, &first).filter(|pod| restarts(pod) == 1))
        .await;
    node.stop_agent().await;
    node.start_agent().await;
    assert_eq!(node.http(&ip, "/config").await, "");
    delete(&node, &[&first]).await;

    // As after a reboot, only the image is left, so it can be copied and replaced.
    node.stop_agent().await;
    assert!(!path.exists());
    node.eventually("the loop device to be free", async || {
        host("losetup", &["--associated", &image]).is_empty()
    })
    .await;
    let copy = format!("{image}.copy");
    std::fs::copy(&image, &copy).unwrap();
    std::fs::rename(&copy, &image).unwrap();
    node.start_agent().await;
    let reads = json!({
        "restartPolicy": "Never",
        "volumes": volumes_of("pvc-1"),
        "containers": [{
            "name": "c", "image": "kontiki.dev/demo-web:v1",
            "command": ["/bin/demo-web", "cat", "/data/part/made"],
            "volumeMounts": [{"name": "data", "mountPath": "/data/part", "readOnly": true}],
        }],
    });
    let second = pod(&node, "default", "second", reads);
    api.wait("the data in another pod", |api| {
        api.get(&second).filter(|pod| phase(pod) == "Succeeded")
    })
    .await;

    // The volume grows, and is removed after its last pod.
    change(&api, &format!("{VOLUMES}/pvc-1"), |volume| {
        volume["spec"]["capacity"]["storage"] = json!("64Mi");
    });
    api.wait("the claim to show the new size", |api| {
        let claim = api.get(&format!("{CLAIMS}/pvc-1"))?;
        (claim["status"]["capacity"]["storage"] == "64Mi").then_some(())
    })
    .await;
    let third = pod(&node, "default", "third", web("pvc-1"));
    api.wait("the third pod", |api| ready(api, &third)).await;
    let size = host("df", &["--block-size=1M", "--output=size", &path.display().to_string()]);
    let size: u64 = size.lines().nth(1).unwrap().trim().parse().unwrap();
    assert!(size > 40, "the file system has {size} MiB");
    // The last pod is deleted while no agent runs.
    delete(&node, &[&second]).await;
    node.stop_agent().await;
    api.remove(&third);
    change(&api, &format!("{VOLUMES}/pvc-1"), |volume| {
        volume["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        volume["status"]["phase"] = json!("Released");
    });
    node.start_agent().await;
    api.wait("the volume to go with its finalizer", |api| {
        api.get(&format!("{VOLUMES}/pvc-1")).is_none().then_some(())
    })
    .await;
    assert!(!path.exists() && !Path::new(&image).exists());
    node.expect_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn container_does_not_start_on_the_directory_below_an_unmounted_volume() {
    let node = TestNode::start("unmounted").await;
    let api = node.api.clone();
    provision(&node, "pvc-1", "Filesystem");
    let path = pod(&node, "default", "web", web("pvc-1"));
    let ip = pod_ip(&api.wait("the pod", |api| ready(api, &path)).await);
    let mounts = filesystem::mounts_below(&node.dir().join("pods")).unwrap();
    let volume = mounts.iter().find(|mount| mount.path.ends_with("pvc-1")).unwrap();
    host("umount", &["--lazy", volume.path.to_str().unwrap()]);
    node.http(&ip, "/exit/3").await;
    let says_why = |pod: &Value| pod["status"].to_string().contains("was unmounted on the node");
    api.wait("the pod to say why it waits", |api| api.get(&path).filter(says_why)).await;
    delete(&node, &[&path]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn block_volume_is_a_device_and_missing_data_is_an_error() {
    let node = TestNode::start("block").await;
    let api = node.api.clone();
    let path = provision(&node, "pvc-2", "Block");
    let reads = json!({
        "restartPolicy": "Never",
        "volumes": volumes_of("pvc-2"),
        "containers": [{
            "name": "c", "image": "kontiki.dev/demo-web:v1",
            "command": ["/bin/demo-web", "touch", "/dev/data"],
            "volumeDevices": [{"name": "data", "devicePath": "/dev/data"}],
        }],
    });
    let device = pod(&node, "default", "device", reads.clone());
    api.wait("a pod that writes to its device", |api| {
        api.get(&device).filter(|pod| phase(pod) == "Succeeded")
    })
    .await;
    delete(&node, &[&device]).await;

    let image = format!("{}.img", path.display());
    std::fs::rename(&image, format!("{image}.lost")).unwrap();
    let lost = pod(&node, "default", "lost", reads);
    node.eventually("an event about the missing data", async || {
        let events = api.list("events");
        events.iter().any(|event| {
            let message = event["message"].as_str().unwrap_or_default();
            event["reason"] == "FailedMapVolume" && message.contains("is missing on this node")
        })
    })
    .await;
    assert!(!Path::new(&image).exists(), "an empty volume replaced the data");
    std::fs::rename(format!("{image}.lost"), &image).unwrap();
    api.wait("the pod with its data", |api| api.get(&lost).filter(|pod| phase(pod) == "Succeeded"))
        .await;
    change(&api, &format!("{VOLUMES}/pvc-2"), |volume| {
        volume["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        volume["status"]["phase"] = json!("Released");
    });
    delete(&node, &[&lost]).await;
    node.eventually("the image to be removed", async || !Path::new(&image).exists()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_that_no_container_uses_do_not_keep_a_pod_from_starting() {
    let node = TestNode::start("unused").await;
    let api = &node.api;
    let command = json!(["/bin/demo-web", "sleep", "900"]);
    let spec = json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "a", "image": "kontiki.dev/demo-web:v1", "command": command}],
        "volumes": [
            {"name": "secret", "secret": {"secretName": "missing"}},
            {"name": "host", "hostPath": {"path": "/missing", "type": "Directory"}},
        ],
    });
    let path = pod(&node, "default", "web", spec);
    api.wait("the pod to be ready", |api| ready(api, &path)).await;

    api.delete_gracefully(&path, 0);
    api.wait("the pod to be gone", |api| api.get(&path).is_none().then_some(())).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_volume_stops_growing_before_its_disk_is_full() {
    const DISK_MIB: u64 = 400;
    let mut node = TestNode::start("full").await;
    let directory = node.options().paths().local_volumes();
    std::fs::create_dir_all(&directory).unwrap();
    let options = CString::new(format!("size={DISK_MIB}m")).unwrap();
    mount("small", &directory, "tmpfs", MountFlags::empty(), options.as_c_str()).unwrap();
    let path = provision(&node, "pvc-full", "Filesystem");
    let web = pod(&node, "default", "web", web("pvc-full"));
    node.api.wait("the pod", |api| ready(api, &web)).await;
    let image = format!("{}.img", path.display());
    let device = host("losetup", &["--noheadings", "--output=NAME", "--associated", &image]);
    let limit = format!("/sys/block/{}/queue/max_sectors_kb", &device.trim()["/dev/".len()..]);
    let request_kib: u32 = std::fs::read_to_string(limit).unwrap().trim().parse().unwrap();
    assert!(request_kib <= 64, "without direct I/O, a request has one page: {request_kib} KiB");

    // The disk gets 2 MiB more than the 2.5 % that volumes leave.
    let free_mib = |path: &Path| {
        let disk = rustix::fs::statvfs(path).unwrap();
        (disk.f_bavail * disk.f_frsize) >> 20
    };
    let filler = directory.join("filler");
    let size = format!("{}M", free_mib(&directory) - DISK_MIB / 40 - 2);
    host("fallocate", &["--length", &size, filler.to_str().unwrap()]);
    node.eventually("the volume to show the disk's room", async || free_mib(&path) <= 3).await;
    let file = path.join("large");
    let error = std::fs::write(&file, vec![1; 8 << 20]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    File::open(&file).unwrap().sync_all().unwrap();
    assert!(free_mib(&directory) >= DISK_MIB / 80, "{} MiB are left", free_mib(&directory));

    std::fs::remove_file(filler).unwrap();
    node.eventually("the volume to have its room again", async || free_mib(&path) > 5).await;
    delete(&node, &[&web]).await;
    node.eventually("the volume to be unmounted", async || !path.exists()).await;
    rustix::mount::unmount(&directory, rustix::mount::UnmountFlags::DETACH).unwrap();
    node.stop().await;
}
