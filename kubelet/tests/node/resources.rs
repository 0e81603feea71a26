//! What pods get of a node: admission, preemption, exclusive CPUs, soft eviction.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use kontiki_client::ObjectKey;
use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};
use kontiki_kubelet::node::{
    eviction::thresholds::SoftThreshold,
    machine::Machine,
    pinning::{
        cpu_manager, memory_manager,
        topology::{Topology, format_list},
    },
    pressure::Threshold,
};
use kontiki_plugins::pod_resources::{
    AllocatableResourcesRequest, ListPodResourcesRequest,
    pod_resources_lister_client::PodResourcesListerClient,
};

use crate::harness::{TestNode, phase, pod, ready};

/// A pod whose container holds so many mebibytes.
fn spec(mebibytes: &str, limits: &Value) -> Value {
    let container = json!({
        "name": "main", "image": "kontiki.dev/demo-web:v1",
        "command": ["/bin/demo-web", "hold", mebibytes], "resources": { "requests": limits, "limits": limits },
    });
    json!({ "terminationGracePeriodSeconds": 30, "containers": [container] })
}

async fn running(node: &TestNode, name: &str, spec: Value) -> Value {
    let path = pod(node, "default", name, spec);
    node.api.wait("the pod to be ready", |api| ready(api, &path)).await
}

fn path(name: &str) -> String {
    format!("/api/v1/namespaces/default/pods/{name}")
}

/// The status of a pod once it has failed.
async fn failed(node: &TestNode, path: &str) -> Value {
    node.api.wait("the pod to fail", |api| api.get(path).filter(|pod| phase(pod) == "Failed")).await
        ["status"]
        .take()
}

async fn remove(node: &TestNode, names: &[&str]) {
    for path in names.iter().map(|name| path(name)) {
        node.api.delete_gracefully(&path, 0);
        node.api.wait("the pod to be gone", |api| api.get(&path).is_none().then_some(())).await;
    }
}

/// A file of the cgroup of a pod's container; `../` leads to the pod's.
fn cgroup(node: &TestNode, pod: &Value, controller: &str, file: &str) -> String {
    let text = |pointer: &str| pod.pointer(pointer).and_then(Value::as_str).unwrap();
    let class = text("/status/qosClass").to_lowercase().replace("guaranteed", "");
    let id = text("/status/containerStatuses/0/containerID").trim_start_matches("containerd://");
    let (root, uid) = (node.cgroup_root(), text("/metadata/uid"));
    let path = format!("/sys/fs/cgroup/{controller}{root}/{class}/pod{uid}/{id}/{file}");
    fs::read_to_string(path).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_do_not_fit_are_rejected_unless_critical() {
    let mut node = TestNode::prepare("fit");
    node.options().pod_pids_limit = Some(100);
    node.start_agent().await;
    let small = spec("1", &json!({ "memory": "64Mi" }));
    let mut with_port = small.clone();
    with_port["containers"][0]["ports"] = json!([{ "containerPort": 80, "hostPort": 28093 }]);
    let kept = running(&node, "kept", with_port.clone()).await;
    assert_eq!(cgroup(&node, &kept, "pids", "../pids.max"), "100");
    let twin = pod(&node, "default", "twin", with_port);
    assert_eq!(failed(&node, &twin).await["reason"], "NodePorts");
    let owner = |api: &FakeApi| {
        let lease =
            api.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/fit")?;
        (lease["metadata"]["ownerReferences"][0]["kind"] == "Node").then_some(())
    };
    node.api.wait("the Lease to belong to the Node", owner).await;
    // Few machines have a pool of huge pages, but the volume needs none.
    let mut idle = spec("1", &json!({ "hugepages-2Mi": "0" }));
    idle["volumes"] = json!([{ "name": "pages", "emptyDir": { "medium": "HugePages" } }]);
    idle["containers"][0]["volumeMounts"] = json!([{ "name": "pages", "mountPath": "/pages" }]);
    running(&node, "idle", idle).await;
    assert!(fs::read_to_string("/proc/self/mounts").unwrap().contains("empty-dir/pages hugetlbfs"));
    let large = pod(&node, "default", "large", spec("1", &json!({ "cpu": "1000" })));
    assert_eq!(failed(&node, &large).await["reason"], "OutOfcpu");

    // Running pods stay, although they do not fit any more.
    node.stop_agent().await;
    node.options().max_pods = 2;
    node.options().system_reserved.memory = Machine::read(node.dir()).memory - (60 << 20);
    node.start_agent().await;
    let status = failed(&node, &pod(&node, "default", "third", small)).await;
    assert_eq!(status["reason"], "OutOfpods");
    let message = "Pod was rejected: Node didn't have enough resource: pods, requested: 1, used: 2, \
                   capacity: 2";
    assert_eq!(status["message"], message);

    let mut critical = spec("1", &json!({}));
    critical["priority"] = json!(2_000_000_000);
    running(&node, "critical", critical).await;
    assert_eq!(failed(&node, &path("idle")).await["reason"], "Preempting");
    assert!(ready(&node.api, &path("kept")).is_some());
    remove(&node, &["kept", "twin", "idle", "large", "third", "critical"]).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_pods_that_exclude_the_node_are_rejected_and_admitted_ones_stay() {
    let mut node = TestNode::start("placement").await;
    let patch_node = |node: &TestNode, patch: Value| {
        let key = ObjectKey::new("", "placement");
        node.api.with(|objects| objects.patch("nodes", &key, &patch)).unwrap();
    };
    let selecting = |disk: &str, limits: Value| {
        let mut spec = spec("1", &limits);
        spec["nodeSelector"] = json!({ "disk": disk });
        spec
    };
    patch_node(&node, json!({ "metadata": { "labels": { "disk": "ssd" } } }));
    running(&node, "kept", selecting("ssd", json!({}))).await;
    let status = failed(&node, &pod(&node, "default", "other", selecting("hdd", json!({})))).await;
    let message = "Pod was rejected: Predicate NodeAffinity failed: node(s) didn't match Pod's node \
                   affinity/selector";
    assert_eq!(status["reason"], "NodeAffinity");
    assert_eq!(status["message"], message);

    let mut large = selecting("hdd", json!({ "cpu": "1000" }));
    let status = failed(&node, &pod(&node, "default", "large", large.clone())).await;
    assert_eq!(status["reason"], "OutOfcpu");
    large["priority"] = json!(2_000_000_000);
    let status = failed(&node, &pod(&node, "default", "critical", large.clone())).await;
    assert_eq!(status["reason"], "NodeAffinity");
    large["os"] = json!({ "name": "windows" });
    let status = failed(&node, &pod(&node, "default", "windows", large)).await;
    assert_eq!(status["reason"], "PodOSNotSupported");

    // One pod runs, one was admitted by another kubelet, and one needs a label of the next start.
    node.stop_agent().await;
    let taints = json!([{ "key": "gpu", "effect": "NoExecute" }]);
    let changes =
        json!({ "metadata": { "labels": { "disk": null } }, "spec": { "taints": taints } });
    patch_node(&node, changes);
    let moved = pod(&node, "default", "moved", selecting("ssd", json!({})));
    let admitted = json!({ "status": { "startTime": "2026-01-01T00:00:00Z" } });
    let key = ObjectKey::new("default", "moved");
    node.api.with(|objects| objects.patch("pods", &key, &admitted)).unwrap();
    let mut tolerant = selecting("nvme", json!({}));
    tolerant["tolerations"] = json!([{ "key": "gpu", "operator": "Exists" }]);
    let early = pod(&node, "default", "early", tolerant.clone());
    node.options().node_labels.insert("disk".to_owned(), "nvme".to_owned());
    node.start_agent().await;
    for path in [moved, early] {
        node.api.wait("the pod to be ready", |api| ready(api, &path)).await;
    }
    let status = failed(&node, &pod(&node, "default", "intolerant", spec("1", &json!({})))).await;
    assert_eq!(status["reason"], "TaintToleration");

    // The first read of the Node fails, and the second shows a label that the watch has not.
    let mut current = node.api.get("/api/v1/nodes/placement").unwrap();
    current["metadata"]["labels"]["disk"] = json!("tape");
    let has_failed = AtomicBool::new(false);
    node.api.intercept(move |request, _| {
        let reads_node = !request.is_write() && request.path == "/api/v1/nodes/placement";
        reads_node.then(|| {
            if has_failed.swap(true, Ordering::SeqCst) {
                Ok(current.clone())
            } else {
                Err(kontiki_fake_api::Error::new(403, "Forbidden", "not now"))
            }
        })
    });
    tolerant["nodeSelector"] = json!({ "disk": "tape" });
    running(&node, "fresh", tolerant).await;
    assert!(ready(&node.api, &path("kept")).is_some());
    let rejected = ["other", "large", "critical", "windows", "intolerant"];
    remove(&node, &rejected).await;
    remove(&node, &["kept", "moved", "early", "fresh"]).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guaranteed_pod_has_its_cpu_for_itself() {
    let mut node = TestNode::prepare("pinning");
    let topology = Topology::detect();
    let mut reserved = topology.cpus();
    let (all, last) = (format_list(&reserved), reserved.pop_last().unwrap());
    node.options().memory_manager =
        Some(memory_manager::Policy::new(&topology, "0:memory=1Mi", 1 << 20).unwrap());
    node.options().cpu_manager =
        Some(cpu_manager::Policy::new(topology, reserved.clone(), 0).unwrap());
    node.start_agent().await;
    let cpus = |node: &TestNode, pod: &Value| cgroup(node, pod, "cpuset", "cpuset.cpus");
    let shared = running(&node, "shared", spec("1", &json!({ "memory": "64Mi" }))).await;
    let whole = spec("1", &json!({ "cpu": "1", "memory": "64Mi" }));
    let mut pinned = running(&node, "pinned", whole.clone()).await;
    assert_eq!(
        [cpus(&node, &pinned), cpus(&node, &shared)],
        [last.to_string(), format_list(&reserved)]
    );
    assert_eq!(
        ["cpu.cfs_quota_us", "../cpu.cfs_quota_us"].map(|file| cgroup(&node, &pinned, "cpu", file)),
        ["-1"; 2]
    );
    assert_eq!(cgroup(&node, &shared, "memory", "memory.limit_in_bytes"), (64 << 20).to_string());

    // The restarted kubelet sees the new pod first, so it knows the old pod's CPUs only from the
    // checkpoint.
    node.stop_agent().await;
    let another = pod(&node, "default", "another", whole);
    node.start_agent().await;
    assert_eq!(failed(&node, &another).await["reason"], "UnexpectedAdmissionError");
    let socket = format!("unix://{}/pod-resources/kubelet.sock", node.dir().display());
    let mut client = PodResourcesListerClient::new(
        tonic::transport::Endpoint::from_shared(socket).unwrap().connect_lazy(),
    );
    let listed = client.list(ListPodResourcesRequest {}).await.unwrap().into_inner().pod_resources;
    let own = &listed.iter().find(|pod| pod.name == "pinned").unwrap().containers[0];
    assert_eq!((&own.cpu_ids, own.memory[0].size), (&vec![i64::from(last)], 64 << 20));
    let offered = client.get_allocatable_resources(AllocatableResourcesRequest {}).await;
    assert_eq!(offered.unwrap().into_inner().cpu_ids, own.cpu_ids);

    pinned["spec"]["containers"] =
        spec("1", &json!({ "cpu": "500m", "memory": "64Mi" }))["containers"].take();
    node.api.put("/api/v1/namespaces/default/pods", pinned);
    node.eventually("the resize to be refused", async || node.has_event("ResizeInfeasible")).await;
    remove(&node, &["another", "pinned"]).await;
    node.eventually("the CPU to be shared again", async || cpus(&node, &shared) == all).await;
    remove(&node, &["shared"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_level_resources_are_resized() {
    let mut node = TestNode::start("podlevel").await;
    let resources = |cpu: i64, memory: i64| {
        let limits = json!({ "cpu": format!("{cpu}m"), "memory": format!("{memory}Mi") });
        json!({ "requests": { "cpu": format!("{}m", cpu / 2) }, "limits": limits })
    };
    let mut whole = spec("1", &json!({}));
    whole["resources"] = resources(400, 64);
    let mut web = running(&node, "web", whole).await;
    for (cpu, memory, restarts_kubelet) in [(800, 128, false), (200, 32, true)] {
        let wanted = resources(cpu, memory);
        web["spec"]["resources"] = wanted.clone();
        if restarts_kubelet {
            node.stop_agent().await;
        }
        node.api.put("/api/v1/namespaces/default/pods", web);
        if restarts_kubelet {
            node.start_agent().await;
        }
        let is_applied = |pod: &Value| pod["status"]["resources"] == wanted;
        web = node.api.wait("the resize", |api| api.get(&path("web")).filter(is_applied)).await;
        assert_eq!(web["status"]["allocatedResources"], wanted["requests"]);
        assert_eq!(web["status"]["containerStatuses"][0]["restartCount"], 0);
        for level in ["", "../"] {
            assert_eq!(
                cgroup(&node, &web, "cpu", &format!("{level}cpu.cfs_quota_us")),
                (cpu * 100).to_string()
            );
            assert_eq!(
                cgroup(&node, &web, "memory", &format!("{level}memory.limit_in_bytes")),
                (memory << 20).to_string()
            );
        }
    }
    remove(&node, &["web"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn soft_threshold_evicts_gracefully_and_removes_containers() {
    let mut node = TestNode::prepare("soft");
    let threshold = Threshold::parse("memory.available<200Mi").unwrap();
    node.options().system_reserved.memory = Machine::read(node.dir()).memory - (300 << 20);
    node.options().eviction_soft =
        vec![SoftThreshold { threshold, grace_period: Duration::from_secs(2) }];
    node.options().eviction_max_pod_grace_period = Duration::from_secs(20);
    node.start_agent().await;
    running(&node, "small", spec("1", &json!({}))).await;
    let mut large = spec("128", &json!({}));
    let slow = json!({
        "name": "slow", "image": "kontiki.dev/demo-web:v1",
        "env": [{ "name": "DRAIN_SECONDS", "value": "3" }],
    });
    large["containers"].as_array_mut().unwrap().push(slow);
    let status = failed(&node, &pod(&node, "default", "large", large)).await;
    let message = status["message"].as_str().unwrap();
    assert!(
        message.starts_with("The node was low on resource: memory. Threshold quantity: 200Mi"),
        "{message}"
    );
    assert!(message.contains("Container main was using"), "{message}");
    assert_eq!(status["containerStatuses"][1]["state"]["terminated"]["exitCode"], 0, "{status}");
    let links = node.dir().join("log/containers");
    node.eventually("its logs to be removed", async || fs::read_dir(&links).unwrap().count() == 1)
        .await;
    assert!(ready(&node.api, &path("small")).is_some());
    let late = failed(&node, &pod(&node, "default", "late", spec("1", &json!({})))).await;
    assert_eq!(late["reason"], "Evicted");
    assert!(late["containerStatuses"].is_null(), "kubectl would show their state instead: {late}");
    remove(&node, &["small", "large", "late"]).await;
    node.assert_nothing_left().await;
    node.stop().await;
}
