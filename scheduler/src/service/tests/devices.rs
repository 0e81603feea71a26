//! Pods with ResourceClaims. The tests act as drivers and as the controller of claims.

use kontiki_json::{Value, json};

use super::*;

const DRIVER: &str = "gpu.example.com";
const RESOURCES: &str = "/apis/resource.k8s.io/v1";

fn claim_path(name: &str) -> String {
    format!("{RESOURCES}/namespaces/default/resourceclaims/{name}")
}

/// A node with devices, and a class for them.
fn add_devices(api: &TestApi, node: &str, devices: &Value) {
    api.add_node(node, "8");
    let pool = json!({ "name": node, "generation": 1, "resourceSliceCount": 1 });
    let slice = json!({
        "metadata": { "name": node },
        "spec": { "driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices },
    });
    api.put(&format!("{RESOURCES}/resourceslices/{node}"), slice);
    let expression = format!("device.driver == '{DRIVER}'");
    let class = json!({
        "metadata": { "name": "gpu" },
        "spec": { "selectors": [{ "cel": { "expression": expression } }] },
    });
    api.put(&format!("{RESOURCES}/deviceclasses/gpu"), class);
}

fn add_claim(api: &TestApi, name: &str) {
    let request = json!({ "name": "gpu", "exactly": { "deviceClassName": "gpu", "count": 1 } });
    let claim = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": { "devices": { "requests": [request] } },
    });
    api.put(&claim_path(name), claim);
}

fn add_pod(api: &TestApi, name: &str, claim: &str) {
    let pod = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": {
            "schedulerName": "default-scheduler",
            "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }],
            "resourceClaims": [{ "name": "gpu", "resourceClaimName": claim }],
        },
    });
    api.put(&pod_path(name), pod);
}

fn users(claim: &Value) -> Vec<&str> {
    let users = claim["status"]["reservedFor"].as_array().into_iter().flatten();
    users.filter_map(|user| user["name"].as_str()).collect()
}

#[tokio::test]
async fn claim_is_allocated_and_reserved_before_its_pod_is_bound() {
    let api = TestApi::new();
    add_devices(&api, "only", &json!([{ "name": "gpu-0" }]));
    add_claim(&api, "one");
    add_pod(&api, "train", "one");
    let running = start(&api, Some(FIRST));
    assert_eq!(api.node_of("train").await, "only");
    let claim = api.until(&claim_path("one"), |_| true).await;
    assert_eq!(
        claim["metadata"]["finalizers"],
        json!(["resource.kubernetes.io/delete-protection"])
    );
    let allocation = &claim["status"]["allocation"];
    let result = json!({ "request": "gpu", "driver": DRIVER, "pool": "only", "device": "gpu-0" });
    assert_eq!(allocation["devices"], json!({ "results": [result] }));
    let name = json!({ "key": "metadata.name", "operator": "In", "values": ["only"] });
    let terms = json!([{ "matchFields": [name] }]);
    assert_eq!(allocation["nodeSelector"], json!({ "nodeSelectorTerms": terms }));
    assert!(allocation["allocationTimestamp"].is_string());
    let user = json!({ "resource": "pods", "name": "train", "uid": "train" });
    assert_eq!(claim["status"]["reservedFor"], json!([user]));
    running.tasks.stop().await;
}

#[tokio::test]
async fn devices_go_to_one_claim_each_and_are_given_again_when_free() {
    let api = TestApi::new();
    add_devices(&api, "a", &json!([{ "name": "gpu-0" }]));
    add_devices(&api, "b", &json!([{ "name": "gpu-0" }]));
    for name in ["one", "two", "three"] {
        add_claim(&api, name);
        add_pod(&api, name, name);
    }
    let running = start(&api, Some(FIRST));
    let message = api.event("FailedScheduling").await;
    assert_eq!(
        message,
        "0/2 nodes are available: 2 cannot allocate all claims. still not schedulable, \
         preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
    );
    api.wait("two bindings", |_| (api.bindings().len() >= 2).then_some(())).await;
    let bound: Vec<String> = api.bindings().into_iter().map(|(name, _)| name).collect();
    let waiting = ["one", "two", "three"].into_iter().find(|name| !bound.contains(&(*name).into()));
    // The pod has ended, and the controller deallocates its claim.
    api.delete_pod(&bound[0]);
    let mut claim = api.until(&claim_path(&bound[0]), |_| true).await;
    claim["status"] = json!({});
    api.put(&claim_path(&bound[0]), claim);
    api.node_of(waiting.expect("one pod waits")).await;
    running.tasks.stop().await;
}

#[tokio::test]
async fn pods_share_a_claim_on_its_node() {
    let api = TestApi::new();
    add_devices(&api, "a", &json!([{ "name": "gpu-0" }]));
    add_devices(&api, "b", &json!([{ "name": "gpu-0" }]));
    add_claim(&api, "shared");
    for name in ["one", "two", "three"] {
        add_pod(&api, name, "shared");
    }
    let running = start(&api, Some(FIRST));
    let node = api.node_of("one").await;
    assert_eq!((api.node_of("two").await, api.node_of("three").await), (node.clone(), node));
    let claim = api.until(&claim_path("shared"), |claim| users(claim).len() == 3).await;
    assert_eq!(users(&claim).len(), 3);
    running.tasks.stop().await;
}

#[tokio::test]
async fn pod_waits_silently_until_its_claim_was_made_from_the_template() {
    let api = TestApi::new();
    add_devices(&api, "only", &json!([{ "name": "gpu-0" }]));
    let mut pod = json!({
        "metadata": { "name": "train", "namespace": "default", "uid": "train" },
        "spec": {
            "schedulerName": "default-scheduler",
            "containers": [{ "name": "c" }],
            "resourceClaims": [{ "name": "gpu", "resourceClaimTemplateName": "gpus" }],
        },
    });
    api.put(&pod_path("train"), pod.clone());
    api.add_pod("other", "1");
    let running = start(&api, Some(FIRST));
    api.node_of("other").await;
    add_claim(&api, "train-gpu-x");
    let mut claim = api.until(&claim_path("train-gpu-x"), |_| true).await;
    claim["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "v1", "kind": "Pod", "name": "train", "uid": "train", "controller": true,
    }]);
    api.put(&claim_path("train-gpu-x"), claim);
    let status = json!([{ "name": "gpu", "resourceClaimName": "train-gpu-x" }]);
    pod["status"] = json!({ "resourceClaimStatuses": status });
    api.put(&pod_path("train"), pod);
    assert_eq!(api.node_of("train").await, "only");
    assert!(!api.has_event("FailedScheduling"));
    running.tasks.stop().await;
}

#[tokio::test]
async fn pod_is_bound_after_drivers_have_prepared_its_devices() {
    let api = TestApi::new();
    let device = json!({ "name": "gpu-0", "bindingConditions": ["attached"] });
    add_devices(&api, "only", &json!([device]));
    add_claim(&api, "one");
    add_pod(&api, "train", "one");
    let running = start(&api, Some(FIRST));
    let message = api.event("BindingConditionsPending").await;
    assert_eq!(message, "waiting for binding conditions for device on node only");
    assert_eq!(api.bindings(), []);
    let mut claim = api.until(&claim_path("one"), |claim| users(claim).len() == 1).await;
    let condition = json!({
        "type": "attached", "status": "True", "reason": "Done", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    claim["status"]["devices"] = json!([{
        "driver": DRIVER, "pool": "only", "device": "gpu-0", "conditions": [condition],
    }]);
    api.put(&claim_path("one"), claim);
    assert_eq!(api.node_of("train").await, "only");
    running.tasks.stop().await;
}

#[tokio::test]
async fn idle_claim_on_a_node_without_room_is_allocated_elsewhere() {
    let api = TestApi::new();
    add_devices(&api, "full", &json!([{ "name": "gpu-0" }]));
    api.add_pod("other", "8");
    let running = start(&api, Some(FIRST));
    api.node_of("other").await;
    add_devices(&api, "free", &json!([{ "name": "gpu-0" }]));
    add_claim(&api, "one");
    let mut claim = api.until(&claim_path("one"), |_| true).await;
    let result = json!({ "request": "gpu", "driver": DRIVER, "pool": "full", "device": "gpu-0" });
    let name = json!({ "key": "metadata.name", "operator": "In", "values": ["full"] });
    let selector = json!({ "nodeSelectorTerms": [{ "matchFields": [name] }] });
    let allocation = json!({ "devices": { "results": [result] }, "nodeSelector": selector });
    claim["status"] = json!({ "allocation": allocation });
    api.put(&claim_path("one"), claim);
    add_pod(&api, "train", "one");
    assert_eq!(api.node_of("train").await, "free");
    let claim = api.until(&claim_path("one"), |_| true).await;
    assert_eq!(claim["status"]["allocation"]["devices"]["results"][0]["pool"], "free");
    running.tasks.stop().await;
}

#[tokio::test]
async fn extended_resource_of_a_device_class_gets_a_claim() {
    let api = TestApi::new();
    add_devices(&api, "only", &json!([{ "name": "gpu-0" }, { "name": "gpu-1" }]));
    let path = format!("{RESOURCES}/deviceclasses/gpu");
    let mut class = api.until(&path, |_| true).await;
    class["spec"]["extendedResourceName"] = json!("example.com/gpu");
    api.put(&path, class);
    let container = |name: &str, count: &str| json!({ "name": name, "resources": { "requests": { "example.com/gpu": count } } });
    let pod = json!({
        "metadata": { "name": "train", "namespace": "default", "uid": "train" },
        "spec": {
            "schedulerName": "default-scheduler",
            "initContainers": [container("check", "2")],
            "containers": [container("one", "1")],
        },
    });
    api.put(&pod_path("train"), pod);
    let running = start(&api, Some(FIRST));
    assert_eq!(api.node_of("train").await, "only");
    let claim = api.until(&claim_path("train-extended-resources-x"), |_| true).await;
    let annotations = json!({ "resource.kubernetes.io/extended-resource-claim": "true" });
    assert_eq!(claim["metadata"]["annotations"], annotations);
    let results = claim["status"]["allocation"]["devices"]["results"].as_array();
    assert_eq!((results.map(Vec::len), users(&claim)), (Some(2), vec!["train"]));
    let mapping = |container: &str, request: &str| {
        json!({
            "containerName": container, "resourceName": "example.com/gpu", "requestName": request,
        })
    };
    let (early, lasting) = ("container-0-request-0", "container-1-request-0");
    let mappings = [mapping("one", lasting), mapping("check", lasting), mapping("check", early)];
    let status = api.until(&pod_path("train"), |_| true).await["status"].clone();
    let expected = json!({
        "resourceClaimName": "train-extended-resources-x", "requestMappings": mappings,
    });
    assert_eq!(status["extendedResourceClaimStatus"], expected);
    running.tasks.stop().await;
}
