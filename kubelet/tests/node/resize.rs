//! Running containers get other resources, by an update or a restart.

use kontiki_fake_api::FakeApi;
use kontiki_json::{Value, json};

use crate::harness::{TestNode, pod, ready};

fn resources(requests: [&str; 2], limits: [&str; 2]) -> Value {
    let list = |[cpu, memory]: [&str; 2]| json!({ "cpu": cpu, "memory": memory });
    json!({ "requests": list(requests), "limits": list(limits) })
}

fn container(name: &str, policy: &str, resources: &Value) -> Value {
    json!({
        "name": name, "image": "kontiki.dev/demo-web:v1", "command": ["/bin/demo-web", "sleep", "900"],
        "resources": resources,
        "resizePolicy": [
            { "resourceName": "cpu", "restartPolicy": "NotRequired" },
            { "resourceName": "memory", "restartPolicy": policy },
        ],
    })
}

/// Changes the resources of a container as the subresource `resize` does.
fn resize(api: &FakeApi, path: &str, container: usize, resources: &Value) {
    let mut pod = api.get(path).unwrap();
    pod["spec"]["containers"][container]["resources"] = resources.clone();
    pod["metadata"]["generation"] = json!(pod["metadata"]["generation"].as_i64().unwrap() + 1);
    api.put("/api/v1/namespaces/default/pods", pod);
}

/// The resize conditions: type, reason, message.
fn conditions(pod: &Value) -> Vec<String> {
    let all = pod["status"]["conditions"].as_array().into_iter().flatten();
    let own = all.filter(|one| one["type"].as_str().unwrap().starts_with("PodResize"));
    own.map(|one| format!("{} {} {}", one["type"], one["reason"], one["message"])).collect()
}

async fn wait_until_applied(
    api: &FakeApi,
    path: &str,
    container: usize,
    resources: &Value,
) -> Value {
    let is_applied = |api: &FakeApi| {
        let pod = api.get(path)?;
        let status = &pod["status"]["containerStatuses"][container];
        let is_applied = status["resources"] == *resources
            && status["allocatedResources"] == resources["requests"]
            && status["state"]["running"].is_object()
            && conditions(&pod).is_empty();
        is_applied.then_some(pod)
    };
    api.wait("the container to have its resources", is_applied).await
}

/// CPU quota and memory limit of the pod, or of one of its containers.
fn limits(node: &TestNode, pod: &Value, container: Option<usize>) -> [i64; 2] {
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    let container = container.map(|index| {
        let id = pod["status"]["containerStatuses"][index]["containerID"].as_str().unwrap();
        format!("/{}", id.trim_start_matches("containerd://"))
    });
    let below =
        format!("{}/burstable/pod{uid}{}", node.cgroup_root(), container.unwrap_or_default());
    ["cpu{}/cpu.cfs_quota_us", "memory{}/memory.limit_in_bytes"].map(|file| {
        let file = format!("/sys/fs/cgroup/{}", file.replace("{}", &below));
        let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"));
        text.trim().parse().unwrap()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_containers_are_resized() {
    let node = TestNode::start("resize").await;
    let api = &node.api;
    let small = resources(["100m", "32Mi"], ["200m", "64Mi"]);
    let large = resources(["300m", "64Mi"], ["500m", "128Mi"]);
    let spec = json!({
        "restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 2,
        "containers": [container("a", "NotRequired", &small), container("b", "RestartContainer", &small)],
    });
    let path = pod(&node, "default", "web", spec);
    api.wait("the pod to be ready", |api| ready(api, &path)).await;
    let web = wait_until_applied(api, &path, 0, &small).await;
    assert_eq!(limits(&node, &web, None), [40_000, 128 << 20]);

    resize(api, &path, 0, &large);
    let web = wait_until_applied(api, &path, 0, &large).await;
    assert_eq!(web["status"]["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(limits(&node, &web, Some(0)), [50_000, 128 << 20]);
    assert_eq!(limits(&node, &web, None), [70_000, 192 << 20]);

    resize(api, &path, 1, &large);
    let web = wait_until_applied(api, &path, 1, &large).await;
    assert_eq!(web["status"]["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(web["status"]["containerStatuses"][1]["restartCount"], 1, "by its policy");
    assert_eq!(limits(&node, &web, Some(1)), [50_000, 128 << 20]);

    resize(api, &path, 0, &small);
    let web = wait_until_applied(api, &path, 0, &small).await;
    assert_eq!(limits(&node, &web, Some(0)), [20_000, 64 << 20]);
    assert_eq!(limits(&node, &web, None), [70_000, 192 << 20]);
    node.expect_event("ResizeStarted").await;
    node.expect_event("ResizeCompleted").await;

    api.delete_gracefully(&path, 0);
    api.wait("the pod to be gone", |api| api.get(&path).is_none().then_some(())).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resize_waits_for_resources_of_the_node() {
    let mut node = TestNode::start("deferred").await;
    let api = node.api.clone();
    let cpus = std::thread::available_parallelism().unwrap().get();
    let small = resources(["100m", "32Mi"], [&cpus.to_string(), "64Mi"]);
    let one = |name: &str| {
        let containers = json!([container("a", "NotRequired", &small)]);
        let spec = json!({ "terminationGracePeriodSeconds": 1, "containers": containers });
        pod(&node, "default", name, spec)
    };
    let (web, other) = (one("web"), one("other"));
    wait_until_applied(&api, &web, 0, &small).await;
    wait_until_applied(&api, &other, 0, &small).await;

    let refused = |reason: &'static str| {
        let path = web.clone();
        move |api: &FakeApi| {
            let pod = api.get(&path)?;
            conditions(&pod).iter().any(|one| one.contains(reason)).then_some(pod)
        }
    };
    let huge = resources(["1000", "32Mi"], ["1000", "64Mi"]);
    resize(&api, &web, 0, &huge);
    let pod = api.wait("the resize to be infeasible", refused("Infeasible")).await;
    let message = format!(
        "\"PodResizePending\" \"Infeasible\" \"Node didn't have enough capacity: cpu, requested: \
         1000000, capacity: {cpus}000\""
    );
    assert_eq!(conditions(&pod), [message]);
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"], small);

    let all = resources([&cpus.to_string(), "32Mi"], [&cpus.to_string(), "64Mi"]);
    resize(&api, &web, 0, &all);
    let pod = api.wait("the resize to be deferred", refused("Deferred")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["allocatedResources"], small["requests"]);
    assert_eq!(pod["status"]["allocatedResources"], small["requests"]);

    // The next kubelet knows what is allocated.
    node.stop_agent().await;
    node.start_agent().await;
    api.delete_gracefully(&other, 0);
    let pod = wait_until_applied(&api, &web, 0, &all).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);

    api.delete_gracefully(&web, 0);
    api.wait("the pod to be gone", |api| api.get(&web).is_none().then_some(())).await;
    node.assert_nothing_left().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_limit_stays_above_usage() {
    let node = TestNode::start("shrink").await;
    let api = &node.api;
    let large = resources(["100m", "16Mi"], ["200m", "128Mi"]);
    let mut holder = container("a", "NotRequired", &large);
    holder["command"] = json!(["/bin/demo-web", "hold", "64"]);
    let spec = json!({ "terminationGracePeriodSeconds": 0, "containers": [holder] });
    let path = pod(&node, "default", "web", spec);
    let web = wait_until_applied(api, &path, 0, &large).await;
    let used = format!(
        "/sys/fs/cgroup/memory{}/burstable/pod{}/memory.usage_in_bytes",
        node.cgroup_root(),
        web["metadata"]["uid"].as_str().unwrap()
    );
    let uses_memory = async || {
        let used = std::fs::read_to_string(&used).unwrap();
        used.trim().parse::<u64>().unwrap() > 64 << 20
    };
    node.eventually("the container to use its memory", uses_memory).await;

    resize(api, &path, 0, &resources(["100m", "16Mi"], ["200m", "32Mi"]));
    let refused = |api: &FakeApi| {
        let pod = api.get(&path)?;
        let refused = "\"PodResizeInProgress\" \"Error\" \"cannot decrease memory limits";
        conditions(&pod).iter().any(|one| one.starts_with(refused)).then_some(pod)
    };
    let web = api.wait("the resize to fail", refused).await;
    assert_eq!(web["status"]["containerStatuses"][0]["resources"], large);
    assert_eq!(limits(&node, &web, Some(0)), [20_000, 128 << 20]);

    let enough = resources(["100m", "16Mi"], ["200m", "112Mi"]);
    resize(api, &path, 0, &enough);
    let web = wait_until_applied(api, &path, 0, &enough).await;
    assert_eq!(web["status"]["containerStatuses"][0]["restartCount"], 0);

    api.delete_gracefully(&path, 0);
    api.wait("the pod to be gone", |api| api.get(&path).is_none().then_some(())).await;
    node.assert_nothing_left().await;
    node.stop().await;
}
