//! Plans for the ResourceClaims of pods.

use expect_test::{Expect, expect};
use kontiki_json::Value;

use super::{ClaimReservations, PodClaims};
use crate::{
    cluster_cache::Kind,
    controller::Controller,
    testing::{Fake, cache, context, key, render},
};

const POD: &str = r#"pod web {"spec": {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one"}]}}"#;
const TEMPLATE: &str = r#"ResourceClaimTemplate one {"spec": {"metadata": {"labels": {"a": "b"}}, "spec": {"devices": {"requests": [{"name": "r"}]}}}}"#;
const PROTECTION: &str = "finalizers=resource.kubernetes.io/delete-protection";

fn plan(controller: &dyn Controller, fake: &Fake, name: &str) -> String {
    render(&controller.plan(&fake.cache, &key(name), context()))
}

/// What a claim's plan is, given other objects.
fn check_claim(claim: &str, others: &str, expected: &Expect) {
    let plan =
        ClaimReservations.plan(&cache(&format!("{claim}\n{others}")), &key("gpu"), context());
    expected.assert_eq(&render(&plan));
}

fn reserved(attributes: &str, pods: &[&str]) -> String {
    let consumers = pods.iter().map(
        |pod| kontiki_json::json!({"resource": "pods", "name": pod, "uid": format!("Pod/{pod}")}),
    );
    let consumers: Vec<Value> = consumers.collect();
    let status = kontiki_json::json!({"allocation": {"devices": {}}, "reservedFor": consumers});
    format!("ResourceClaim gpu {attributes} {}", kontiki_json::json!({ "status": status }))
}

#[test]
fn claim_is_made_from_its_template_and_named_in_the_pods_status() {
    let mut fake = Fake::new(&format!("{POD}\n{TEMPLATE}"));
    let first = PodClaims.plan(&fake.cache, &key("web"), context());
    expect!["create ResourceClaim web-gpu-"].assert_eq(&render(&first));
    fake.apply(first, |_| {});
    let claim = fake.list(Kind::ResourceClaim).remove(0);
    expect![[r#"{"annotations":{"resource.kubernetes.io/pod-claim-name":"gpu"},"labels":{"a":"b"},"ownerReferences":[{"apiVersion":"v1","controller":true,"kind":"Pod","name":"web","uid":"Pod/web"}]} {"devices":{"requests":[{"name":"r"}]}}"#]]
    .assert_eq(&format!(
        "{} {}",
        kontiki_json::json!({
            "annotations": claim["metadata"]["annotations"],
            "labels": claim["metadata"]["labels"],
            "ownerReferences": claim["metadata"]["ownerReferences"],
        }),
        claim["spec"]
    ));
    let second = PodClaims.plan(&fake.cache, &key("web"), context());
    expect![
        "status Pod web {status:{resourceClaimStatuses:[{name:gpu resourceClaimName:web-gpu-102}]}}"
    ]
    .assert_eq(&render(&second));
    fake.apply(second, |_| {});
    expect!["because all its claims exist"].assert_eq(&plan(&PodClaims, &fake, "web"));
}

#[test]
fn missing_template_is_reported_and_its_creation_wakes_the_pod() {
    let mut fake = Fake::new(POD);
    expect![[r#"
        FailedResourceClaimCreation: PodResourceClaim gpu: resource claim template "one": resourceclaimtemplate.resource.k8s.io "one" not found
        because resource claim template "one": resourceclaimtemplate.resource.k8s.io "one" not found"#]].assert_eq(&plan(&PodClaims, &fake, "web"));
    fake.add(TEMPLATE);
    let index = &fake.cache.resource_claim_index;
    assert_eq!(index.pods_of_template(&key("one")).collect::<Vec<_>>(), [&key("web")]);
}

#[test]
fn long_names_lose_the_same_share() {
    let name = super::pod_claims::generate_name(&"p".repeat(80), &"c".repeat(20));
    assert_eq!(name, format!("{}-{}", "p".repeat(44), "c".repeat(11)));
}

#[test]
fn pod_that_was_bound_without_the_scheduler_reserves_its_claim() {
    let pod = r#"pod web node=n1 {"spec": {"resourceClaims": [{"name": "x", "resourceClaimName": "gpu"}]}}"#;
    let fake = Fake::new(&format!("{pod}\n{}", reserved("", &["other"])));
    expect!["status ResourceClaim gpu {status:{reservedFor:[{resource:pods name:other uid:Pod/other}, {resource:pods name:web uid:Pod/web}]}}"].assert_eq(&plan(&PodClaims, &fake, "web"));
}

#[test]
fn devices_are_free_after_the_last_pod() {
    check_claim(
        &reserved(PROTECTION, &["a", "b"]),
        "pod a",
        &expect![
            "status ResourceClaim gpu {status:{reservedFor:[{resource:pods name:a uid:Pod/a}]}}"
        ],
    );
    check_claim(
        &reserved(PROTECTION, &["a"]),
        "pod a phase=Succeeded",
        &expect![[r#"
        status ResourceClaim gpu {status:{allocation:null reservedFor:null}}
        patch ResourceClaim gpu {metadata:{finalizers:[]}}"#]],
    );
    check_claim(
        &reserved("", &["a"]),
        "",
        &expect!["status ResourceClaim gpu {status:{reservedFor:null}}"],
    );
    check_claim(
        &reserved(PROTECTION, &["a"]),
        "pod a",
        &expect!["because reserved for 1 consumers"],
    );
    let mut fake = Fake::new(&reserved(PROTECTION, &["a"]));
    fake.apply(ClaimReservations.plan(&fake.cache, &key("gpu"), context()), |_| {});
    let claim = fake.get(Kind::ResourceClaim, &key("gpu")).unwrap();
    assert_eq!(claim["metadata"]["finalizers"], kontiki_json::json!([]));
    assert!(claim["status"]["allocation"].is_null(), "{claim}");
}

#[test]
fn claim_that_was_made_for_a_pod_ends_with_it() {
    let claim = "ResourceClaim gpu owner=Pod/web";
    check_claim(claim, "pod web", &expect!["because no pod has ended with it"]);
    check_claim(claim, "pod web phase=Failed", &expect!["delete ResourceClaim gpu"]);
    check_claim(claim, "pod web uid=new", &expect!["delete ResourceClaim gpu"]);
    // The garbage collector deletes it.
    check_claim(claim, "", &expect!["because no pod has ended with it"]);
}

#[test]
fn deleted_claim_is_released_when_unused() {
    let attributes = format!("{PROTECTION} deleting");
    check_claim(
        &reserved(&attributes, &["a"]),
        "pod a",
        &expect!["because reserved for 1 consumers"],
    );
    check_claim(
        &reserved(&attributes, &[]),
        "",
        &expect![[r#"
        status ResourceClaim gpu {status:{allocation:null reservedFor:null}}
        patch ResourceClaim gpu {metadata:{finalizers:[]}}"#]],
    );
}
