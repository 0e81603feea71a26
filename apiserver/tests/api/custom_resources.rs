//! Custom resources, from their definition to its deletion.

use kontiki_json::{Value, json};
use kontiki_raft::types::{KeyRange, RangeRequest};
use kontiki_testkit::Wait;

use crate::support::{APPLY_MAX, Caller, Cluster};

pub(crate) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const SHIRTS: &str = "/apis/example.com/v1/namespaces/default/shirts";

pub(crate) fn definition() -> Value {
    let spec = json!({"type": "object", "required": ["size"], "properties": {
        "size": {"type": "string"}, "replicas": {"type": "integer", "default": 1, "maximum": 9},
    }});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let version = |name: &str, storage: bool| {
        json!({"name": name, "served": true, "storage": storage,
        "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}})
    };
    json!({
        "metadata": {"name": "shirts.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "shirts", "kind": "Shirt", "shortNames": ["sh"]},
            "versions": [version("v1", true), version("v1beta1", false)]},
    })
}

pub(crate) fn shirt(spec: &Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Shirt", "metadata": {"name": "a"}, "spec": spec})
}

/// Repeats a request until its answer fulfils a condition.
pub(crate) async fn until(
    client: &Caller,
    uri: &str,
    is_done: impl Fn(u16, &Value) -> bool,
) -> Value {
    let wait = Wait::new(uri, APPLY_MAX);
    loop {
        let answer = client.get(uri).await;
        if is_done(answer.code.as_u16(), &answer.value) {
            return answer.value;
        }
        wait.again(&answer.value).await.unwrap();
    }
}

/// Creates the CustomResourceDefinition of shirts.
pub(crate) async fn establish(client: &Caller) {
    establish_definition(client, &definition()).await;
}

/// Creates a definition and waits until it is served.
pub(crate) async fn establish_definition(client: &Caller, definition: &Value) {
    client.create(DEFINITIONS, definition).await.ok();
    let uri = format!("{DEFINITIONS}/{}", definition["metadata"]["name"].as_str().unwrap());
    until(client, &uri, |_, value| {
        let conditions = value["status"]["conditions"].as_array().into_iter().flatten();
        let mut established = conditions.filter(|condition| condition["type"] == "Established");
        established.any(|condition| condition["status"] == "True")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn established_definition_is_served_like_a_builtin_kind_on_all_servers() {
    let cluster = Cluster::start().await;
    let (admin, other) = (cluster.admin(), cluster.another().await);
    assert_eq!(admin.get(SHIRTS).await.code, 404);
    establish(&admin).await;
    // As soon as one server has established the kind, the other server serves it too.
    assert_eq!(other.get(SHIRTS).await.ok()["kind"], "ShirtList");
    let group = other.get("/apis/example.com").await.ok();
    assert_eq!(group["preferredVersion"]["version"], "v1");

    let made = admin.create(SHIRTS, &shirt(&json!({"size": "M", "color": "red"}))).await.ok();
    assert_eq!(made["spec"], json!({"replicas": 1, "size": "M"}));
    let refused = admin.create(SHIRTS, &shirt(&json!({"replicas": 10}))).await;
    assert_eq!(refused.code, 422, "{}", refused.value);
    assert_eq!(admin.get("/apis/example.com/v1/shirts/a").await.code, 404);
    assert_eq!(admin.create("/apis/example.com/v1/shirts", &made).await.code, 404);
    let version = made["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch = other.watch(&format!("{SHIRTS}?watch=true&resourceVersion={version}")).await;
    let one = format!("{SHIRTS}/a");
    let patched = admin.merge(&one, &json!({"spec": {"size": "L"}, "status": {"x": 1}})).await;
    assert_eq!(watch.event().await, format!("MODIFIED a @{}", patched.revision));
    assert_eq!(
        (&patched.value["metadata"]["generation"], patched.value.get("status")),
        (&json!(2), None)
    );
    let beta = other.get(&one.replace("/v1/", "/v1beta1/")).await.ok();
    assert_eq!(
        (&beta["apiVersion"], &beta["spec"]["size"]),
        (&json!("example.com/v1beta1"), &json!("L"))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_definition_takes_its_objects_along() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let uri = format!("{DEFINITIONS}/shirts.example.com");
    for is_served in [true, false] {
        // A definition of the same name starts without objects.
        establish(&admin).await;
        assert_eq!(admin.get(SHIRTS).await.ok()["items"], json!([]));
        admin.create(SHIRTS, &shirt(&json!({"size": "M"}))).await.ok();
        let mut versions = definition()["spec"]["versions"].clone();
        for version in versions.as_array_mut().unwrap() {
            version["served"] = is_served.into();
        }
        admin.merge(&uri, &json!({"spec": {"versions": versions}})).await.ok();
        admin.delete(&uri).await.ok();
        until(&admin, &uri, |code, _| code == 404).await;
        assert_eq!(admin.get(SHIRTS).await.code, 404);
    }
    establish(&admin).await;
    assert_eq!(admin.get(SHIRTS).await.ok()["items"], json!([]));
    cluster.stop().await;
}

/// A definition without objects costs its row, and the little that the store and the caches keep.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_definition_is_kept_compressed_and_has_no_readers() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let mut large = definition();
    let field = json!({"type": "string", "maxLength": 64, "description": "A setting."});
    for version in large["spec"]["versions"].as_array_mut().unwrap() {
        let spec = &mut version["schema"]["openAPIV3Schema"]["properties"]["spec"];
        for number in 0..300 {
            spec["properties"][format!("field{number}")] = field.clone();
        }
    }
    establish_definition(&admin, &large).await;
    let uri = format!("{DEFINITIONS}/shirts.example.com");
    let read = admin.get(&uri).await.ok();
    assert_eq!(read["spec"]["versions"][0]["schema"], large["spec"]["versions"][0]["schema"]);
    let key = "/registry/customresourcedefinitions/shirts.example.com";
    let stored = cluster.store.range(RangeRequest::new(KeyRange::key(key))).await.unwrap();
    let (stored, json) = (stored.kvs[0].value.len(), read.to_string().len());
    assert!(stored * 10 < json, "{stored} bytes are stored for {json} of JSON");

    let mut used = cluster.server.used_definitions();
    assert!(used.borrow_and_update().is_empty());
    admin.create(SHIRTS, &shirt(&json!({"size": "M"}))).await.ok();
    used.changed().await.unwrap();
    assert!(used.borrow().contains("shirts.example.com"));
    cluster.stop().await;
}
