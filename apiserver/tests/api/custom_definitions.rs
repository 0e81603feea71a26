//! Tests that a CustomResourceDefinition affects its objects as it does in Kubernetes.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use kontiki_json::{Value, json};

use crate::{
    custom_resources::{
        DEFINITIONS, SHIRTS, definition, establish, establish_definition, shirt, until,
    },
    support::Cluster,
};

/// Returns the Shirt CRD with the given schema for `spec`.
fn with_spec(spec: &Value) -> Value {
    let mut definition = definition();
    for version in definition["spec"]["versions"].as_array_mut().unwrap() {
        version["schema"]["openAPIV3Schema"]["properties"]["spec"] = spec.clone();
    }
    definition
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definition_in_deletion_takes_no_objects_and_can_be_released() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    establish(&admin).await;
    let free = shirt(&json!({"size": "M"}));
    let mut held = shirt(&json!({"size": "M"}));
    held["metadata"] = json!({"name": "held", "finalizers": ["example.com/f"]});
    admin.create(SHIRTS, &free).await.ok();
    let revision = admin.create(SHIRTS, &held).await.revision;
    let mut watch = admin.watch(&format!("{SHIRTS}?watch=true&resourceVersion={revision}")).await;
    let uri = format!("{DEFINITIONS}/shirts.example.com");
    admin.delete(&uri).await.ok();
    assert!(watch.event().await.starts_with("DELETED a "));
    assert!(watch.event().await.starts_with("MODIFIED held "));
    assert_eq!(
        admin.create(SHIRTS, &free).await.refusal(),
        "403 Forbidden: shirts.example.com \"a\" is forbidden: create not allowed while custom \
         resource definition is terminating"
    );
    admin.merge(&uri, &json!({"metadata": {"finalizers": []}})).await.ok();
    until(&admin, &uri, |code, _| code == 404).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_see_nulls_sets_keys_and_days_as_upstream() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let rules = [
        "!has(self.empty)",
        "self.set + ['b', 'c'] == ['a', 'b', 'c']",
        "(self.ports + self.ports).size() == 1",
        "self.time == duration('26h')",
    ];
    let port = json!({"type": "object", "required": ["port"], "properties": {"port": {"type": "integer"}}});
    let spec = json!({
        "type": "object",
        "x-kubernetes-validations": rules.map(|rule| json!({"rule": rule})).to_vec(),
        "properties": {
            "empty": {"type": "string", "nullable": true},
            "time": {"type": "string", "format": "duration"},
            "set": {"type": "array", "maxItems": 9, "x-kubernetes-list-type": "set",
                "items": {"type": "string", "maxLength": 9}},
            "ports": {"type": "array", "maxItems": 9, "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["port"], "items": port},
        },
    });
    establish_definition(&admin, &with_spec(&spec)).await;
    let spec = json!({"empty": null, "time": "1d2h", "set": ["a", "b"], "ports": [{"port": 1}]});
    admin.create(SHIRTS, &shirt(&spec)).await.ok();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_definition_needs_patterns_that_go_takes() {
    let cluster = Cluster::start().await;
    let definition = with_spec(&json!({"type": "string", "pattern": "a{1001}"}));
    let refusal = cluster.admin().create(DEFINITIONS, &definition).await.refusal();
    assert!(refusal.starts_with("422") && refusal.contains("invalid repeat count"), "{refusal}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_keeps_an_emptied_object() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let budget = json!({"type": "object", "properties": {"min": {"type": "integer"}}});
    let spec = json!({"type": "object", "required": ["budget"], "properties": {"budget": budget}});
    establish_definition(&admin, &with_spec(&spec)).await;
    for spec in [json!({"budget": {"min": 1}}), json!({"budget": {}})] {
        let uri = format!("{SHIRTS}/a?fieldManager=m");
        let body = shirt(&spec).to_string();
        let applied = admin.call(Method::PATCH, &uri, "application/apply-patch+yaml", body).await;
        assert_eq!(applied.ok()["spec"], spec);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_refuses_a_null_without_a_default() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let fields = json!({"plain": {"type": "string"}, "size": {"type": "integer", "default": 1}});
    establish_definition(&admin, &with_spec(&json!({"type": "object", "properties": fields})))
        .await;
    let apply = async |spec: Value| {
        let uri = format!("{SHIRTS}/a?fieldManager=m");
        let body = shirt(&spec).to_string();
        admin.call(Method::PATCH, &uri, "application/apply-patch+yaml", body).await
    };
    // The first round creates the object, and the second one updates it.
    for _ in 0..2 {
        let refusal = apply(json!({"plain": null})).await.refusal();
        assert!(
            refusal.contains("spec.plain in body must be of type string: \"null\""),
            "{refusal}"
        );
        assert_eq!(apply(json!({"size": null})).await.ok()["spec"], json!({"size": 1}));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deprecated_version_names_its_successor() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let mut definition = definition();
    definition["spec"]["versions"][1]["deprecated"] = true.into();
    establish_definition(&admin, &definition).await;
    let request = Request::get(SHIRTS.replace("/v1/", "/v1beta1/")).body(Full::new(Bytes::new()));
    assert_eq!(
        admin.send(request.unwrap()).await.headers()["warning"],
        "299 - \"example.com/v1beta1 Shirt is deprecated; use example.com/v1 Shirt\""
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_is_checked_against_a_custom_type() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    establish(&admin).await;
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
    let rule = json!({
        "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["shirts"],
        "operations": ["CREATE"],
    });
    let expressions = ["has(object.metadata.labels)", "object.spec.replicas > '1'"];
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": expressions.map(|expression| json!({"expression": expression})).to_vec(),
    }});
    admin.create(policies, &policy).await.ok();
    let is_checked = |_, policy: &Value| policy["status"]["observedGeneration"] == 1;
    let checked = until(&admin, &format!("{policies}/p"), is_checked).await;
    let warnings = checked["status"]["typeChecking"]["expressionWarnings"].as_array().unwrap();
    let fields: Vec<_> = warnings.iter().map(|warning| warning["fieldRef"].as_str()).collect();
    assert_eq!(fields, [Some("spec.validations[1].expression")]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_object_is_judged_before_its_resource_version() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    establish(&admin).await;
    let mut invalid = shirt(&json!({}));
    invalid["metadata"]["resourceVersion"] = "7".into();
    assert_eq!(admin.create(SHIRTS, &invalid).await.code, 422);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observed_generations_that_a_client_writes_are_kept() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    establish(&admin).await;
    let uri = format!("{DEFINITIONS}/shirts.example.com");
    let mut status = admin.get(&uri).await.ok()["status"].take();
    status["observedGeneration"] = json!(123);
    for condition in status["conditions"].as_array_mut().unwrap() {
        condition["observedGeneration"] = json!(123);
    }
    admin.merge(&format!("{uri}/status"), &json!({"status": status})).await.ok();
    // A new name makes the server write the status again.
    admin.merge(&uri, &json!({"spec": {"names": {"shortNames": ["tee"]}}})).await.ok();
    let renamed =
        until(&admin, &uri, |_, found| found["status"]["acceptedNames"]["shortNames"][0] == "tee")
            .await;
    assert_eq!(renamed["status"]["observedGeneration"], json!(123));
    assert_eq!(renamed["status"]["conditions"], status["conditions"]);
    cluster.stop().await;
}
