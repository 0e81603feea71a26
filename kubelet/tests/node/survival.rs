//! Containers survive restarts of components, and never run twice.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use kontiki_json::{Value, json};

use crate::harness::{TestNode, phase, pod, pod_ip, ready, restarts};

fn web(more: &[(&str, Value)]) -> Value {
    let mut spec = json!({
        "terminationGracePeriodSeconds": 5,
        "containers": [{
            "name": "web", "image": "kontiki.dev/demo-web:v1",
            "env": [{ "name": "DRAIN_SECONDS", "value": "0" }],
        }],
    });
    for (key, value) in more {
        spec[*key] = value.clone();
    }
    spec
}

async fn remove(node: &TestNode, path: &str) {
    node.api.delete_gracefully(path, 0);
    node.api.wait("the pod to be gone", |api| api.get(path).is_none().then_some(())).await;
}

fn cgroup_file(node: &TestNode, file: &str) -> String {
    let root = &node.cgroup_root();
    let text = fs::read_to_string(format!("/sys/fs/cgroup/cpu{root}/{file}"));
    text.unwrap_or_default().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_static_pod_waits_for_old_one_to_terminate() {
    let node = TestNode::start("static").await;
    let manifest = |version: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: db}}\nspec:\n  containers:\n  - name: db\n    \
             image: kontiki.dev/demo-web:{version}\n    env: [{{name: DRAIN_SECONDS, value: '3'}}]\n    \
             resources: {{requests: {{cpu: 100m}}}}\n"
        )
    };
    let file = node.dir().join("manifests/db.yaml");
    fs::write(&file, manifest("v1")).unwrap();
    node.eventually("the static pod", async || node.running("db").await == 1).await;
    let before = node.sandbox_ids().await;
    match cgroup_file(&node, "besteffort/cpu.idle").as_str() {
        "" => assert_eq!(cgroup_file(&node, "besteffort/cpu.shares"), "2"),
        idle => assert_eq!(idle, "1"),
    }
    assert_eq!(cgroup_file(&node, "burstable/cpu.shares"), "102");
    let cgroup = fs::read_to_string(format!("/proc/{}/cgroup", node.containerd_pid().await));
    assert!(cgroup.unwrap().contains("/kontiki-runtime\n"), "containerd is in a cgroup of its own");

    fs::write(&file, manifest("v2")).unwrap();
    node.eventually("the new static pod", async || {
        let running = node.running("db").await;
        assert!(running < 2, "the old and the new one run at once");
        running == 1 && node.sandbox_ids().await.iter().all(|id| !before.contains(id))
    })
    .await;
    fs::remove_file(&file).unwrap();
    node.eventually("the end", async || node.sandboxes().await == 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn container_lost_by_containerd_does_not_run_twice() {
    let node = TestNode::start("lost").await;
    let api = node.api.clone();
    let path = pod(&node, "default", "web", web(&[]));
    api.wait("the pod", |api| ready(api, &path)).await;
    // The shim hangs while containerd starts, for longer than containerd waits for it.
    let shims = shims_of(node.dir());
    assert!(!shims.is_empty());
    signal(&shims, "STOP");
    node.kill_containerd().await;
    let processes = || {
        let directory = format!("/sys/fs/cgroup/memory{}", node.cgroup_root());
        let found = std::process::Command::new("sh")
            .args([
                "-c",
                &format!(
                    "find {directory} -name cgroup.procs -exec cat {{}} + | xargs -I@ cat /proc/@/comm"
                ),
            ])
            .output()
            .unwrap();
        String::from_utf8_lossy(&found.stdout).lines().filter(|name| *name == "demo-web").count()
    };
    for _ in 0..150 {
        assert!(processes() < 2, "two copies run");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    signal(&shims, "CONT");
    node.eventually("one container", async || {
        assert!(processes() < 2, "two copies run");
        node.running("web").await == 1 && processes() == 1
    })
    .await;
    api.wait("the pod", |api| ready(api, &path)).await;
    remove(&node, &path).await;
    node.assert_nothing_left().await;
    // containerd may have given up on the hanging shim, so nothing else would stop it.
    let left: Vec<String> =
        shims_of(node.dir()).into_iter().filter(|pid| shims.contains(pid)).collect();
    if !left.is_empty() {
        signal(&left, "KILL");
    }
    node.stop().await;
}

/// The shims of the containerd with this directory.
fn shims_of(dir: &Path) -> Vec<String> {
    let wanted = format!("{}/containerd/containerd.sock", dir.display());
    let processes = fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter(|process| {
            let command = fs::read(process.path().join("cmdline")).unwrap_or_default();
            let command = String::from_utf8_lossy(&command).into_owned();
            command.contains("containerd-shim") && command.contains(&wanted)
        })
        .map(|process| process.file_name().into_string().unwrap())
        .collect()
}

fn signal(pids: &[String], signal: &str) {
    let status = std::process::Command::new("kill").arg(format!("-{signal}")).args(pids).status();
    assert!(status.unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_containerd_start_only_makes_node_unready() {
    let mut node = TestNode::prepare("slow");
    let program = node.dir().join("containerd-slow");
    fs::write(&program, "#!/bin/sh\nsleep 12\nexec containerd \"$@\"\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    node.options().containerd_program = program;
    let api = node.api.clone();
    let unready = api.wait("the node to say so", |api| {
        let node = api.get("/api/v1/nodes/slow")?;
        let conditions = node["status"]["conditions"].as_array()?.clone();
        conditions.into_iter().find(|one| one["type"] == "Ready" && one["status"] == "False")
    });
    let (unready, ()) = tokio::join!(unready, node.start_agent());
    assert_eq!(unready["reason"], "KubeletNotReady");
    assert_eq!(unready["message"], "container runtime status check may not have completed yet");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_of_older_state_directory_keep_running() {
    let mut node = TestNode::prepare("state");
    // Fake a running task, so that the first containerd uses the state directory of older releases.
    let old = node.dir().join("containerd/state");
    let task = old.join("io.containerd.runtime.v2.task/k8s.io/cpu");
    fs::create_dir_all(&task).unwrap();
    fs::write(task.join("init.pid"), std::process::id().to_string()).unwrap();
    node.start_agent().await;
    let _ = fs::remove_dir_all(&task);
    let api = node.api.clone();
    let path = pod(&node, "default", "web", web(&[]));
    let id = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
    let before = api.wait("the pod", |api| ready(api, &path)).await;
    let state = |dir: &Path| {
        let config = fs::read_to_string(dir.join("containerd/config.toml")).unwrap();
        config.lines().find(|line| line.starts_with("state")).unwrap().to_owned()
    };
    assert_eq!(state(node.dir()), format!("state = {old:?}"));

    node.stop_agent().await;
    node.start_agent().await;
    assert_eq!(state(node.dir()), format!("state = {old:?}"));
    let after = api.wait("the pod", |api| ready(api, &path)).await;
    assert_eq!((id(&after), restarts(&after)), (id(&before), 0));

    remove(&node, &path).await;
    node.stop_agent().await;
    node.start_agent().await;
    node.eventually("the state directory to move when nothing runs", async || {
        state(node.dir()).contains("/run/")
    })
    .await;
    let path = pod(&node, "default", "next", web(&[]));
    api.wait("the pod", |api| ready(api, &path)).await;
    remove(&node, &path).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_is_evicted_when_volume_exceeds_limit() {
    let node = TestNode::start("full").await;
    let api = node.api.clone();
    let volumes = json!([{ "name": "cache", "emptyDir": { "sizeLimit": "1Mi" } }]);
    let mut spec = web(&[("volumes", volumes)]);
    spec["containers"][0]["volumeMounts"] = json!([{ "name": "cache", "mountPath": "/cache" }]);
    let path = pod(&node, "default", "web", spec);
    let running = api.wait("the pod", |api| ready(api, &path)).await;
    let uid = running["metadata"]["uid"].as_str().unwrap();
    let volume = node.dir().join(format!("pods/{uid}/volumes/kubernetes.io~empty-dir/cache"));
    fs::write(volume.join("big"), vec![1; 2 << 20]).unwrap();
    let evicted =
        api.wait("the eviction", |api| api.get(&path).filter(|pod| phase(pod) == "Failed")).await;
    assert_eq!(evicted["status"]["reason"], "Evicted");
    assert_eq!(
        evicted["status"]["message"],
        "Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". "
    );
    node.eventually("the volume to go", async || !volume.exists()).await;
    remove(&node, &path).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_of_running_pods_are_not_reused_after_cni_data_is_lost() {
    let node = TestNode::start("cni-data").await;
    let first = pod(&node, "default", "first", web(&[]));
    let running = node.api.wait("the first pod", |api| ready(api, &first)).await;
    fs::remove_dir_all(node.dir().join("cni/data")).unwrap();
    let second = pod(&node, "default", "second", web(&[]));
    let new = node.api.wait("the second pod", |api| ready(api, &second)).await;
    assert_ne!(pod_ip(&new), pod_ip(&running));
    remove(&node, &first).await;
    remove(&node, &second).await;
    node.assert_nothing_left().await;
    node.stop().await;
}
