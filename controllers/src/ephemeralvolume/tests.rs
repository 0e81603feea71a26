//! Plans for the claims of ephemeral volumes.

use expect_test::{Expect, expect};

use super::EphemeralVolumeController;
use crate::{
    cluster_cache::Kind,
    controller::Controller,
    testing::{Fake, cache, context, key, render},
};

const POD: &str = r#"pod web {"spec": {"volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": {"accessModes": ["ReadWriteOnce"]}}}}]}}"#;

fn check(text: &str, expected: &Expect) {
    let plan = EphemeralVolumeController.plan(&cache(text), &key("web"), context());
    expected.assert_eq(&render(&plan));
}

#[test]
fn claim_of_an_ephemeral_volume_belongs_to_the_pod() {
    let mut fake = Fake::new(POD);
    let plan = EphemeralVolumeController.plan(&fake.cache, &key("web"), context());
    expect!["create PersistentVolumeClaim web-scratch"].assert_eq(&render(&plan));
    fake.apply(plan, |_| {});
    let claim = fake.list(Kind::PersistentVolumeClaim).remove(0);
    let metadata = &claim["metadata"];
    expect![[r#"[{"apiVersion":"v1","blockOwnerDeletion":true,"controller":true,"kind":"Pod","name":"web","uid":"Pod/web"}]"#]].assert_eq(&metadata["ownerReferences"].to_string());
    expect![[r#"{"a":"b"} {"accessModes":["ReadWriteOnce"]}"#]]
        .assert_eq(&format!("{} {}", metadata["labels"], claim["spec"]));
    let plan = EphemeralVolumeController.plan(&fake.cache, &key("web"), context());
    expect!["because the claim web-scratch exists"].assert_eq(&render(&plan));
}

#[test]
fn claim_of_someone_else_is_not_used() {
    check(
        &format!("{POD}\nclaim web-scratch"),
        &expect![[r#"
        FailedBinding: ephemeral volume scratch: PVC default/web-scratch was not created for pod default/web (pod is not owner)
        because PVC default/web-scratch was not created for pod default/web (pod is not owner)"#]],
    );
}

#[test]
fn deleted_pods_get_no_claims() {
    check(
        &POD.replace("pod web", "pod web deleting"),
        &expect!["because no pod with ephemeral volumes has this name"],
    );
}
