//! Plans for the finalizers that protect storage in use.

use expect_test::{Expect, expect};

use super::{AttributesClassProtection, ClaimProtection, VolumeProtection};
use crate::{
    cluster_cache::{Change, Delta, Key, Kind},
    controller::{Controller, Keys},
    testing::{self, Fake, context, key},
};

const USER: &str = r#"pod p node=n1 {"spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}}"#;
const LEAVING: &str =
    "PersistentVolumeClaim c deleting finalizers=kubernetes.io/pvc-protection,other";

fn check(cache: &str, expected: &Expect) {
    let cache = testing::cache(cache);
    testing::check(&ClaimProtection.plan(&cache, &key("c"), context()), expected);
}

#[test]
fn claims_are_kept_while_a_scheduled_pod_uses_them() {
    check(&format!("{LEAVING}\n{USER}"), &expect!["because used by the pod p"]);
    let elsewhere = USER.replace("node=n1", "");
    let freed = expect!["patch PersistentVolumeClaim c {metadata:{finalizers:[other]}}"];
    check(&format!("{LEAVING}\n{elsewhere}"), &freed);
    check(LEAVING, &freed);
}

#[test]
fn ephemeral_claims_count_only_for_their_pod() {
    let pod = r#"pod p node=n1 {"spec": {"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]}}"#;
    let claim = "PersistentVolumeClaim p-v deleting finalizers=kubernetes.io/pvc-protection";
    let plan = |owner: &str| {
        let cache = testing::cache(&format!("{pod}\n{claim} {owner}"));
        ClaimProtection.plan(&cache, &key("p-v"), context())
    };
    testing::check(&plan("owner=Pod/p"), &expect!["because used by the pod p"]);
    testing::check(
        &plan(""),
        &expect!["patch PersistentVolumeClaim p-v {metadata:{finalizers:[]}}"],
    );
}

#[test]
fn pod_that_is_shut_down_gives_up_only_its_ephemeral_claims() {
    let ephemeral = r#""ephemeral": {"volumeClaimTemplate": {"spec": {}}}"#;
    let named = r#""persistentVolumeClaim": {"claimName": "p-v"}"#;
    for (source, grace, is_freed) in
        [(ephemeral, 0, true), (ephemeral, 30, false), (named, 0, false)]
    {
        let fake = Fake::new(&format!(
            r#"pod p node=n1 deleting {{"metadata": {{"deletionGracePeriodSeconds": {grace}}}, "spec": {{"volumes": [{{"name": "v", {source}}}]}}}}
            PersistentVolumeClaim p-v deleting finalizers=kubernetes.io/pvc-protection owner=Pod/p"#
        ));
        let plan = ClaimProtection.plan(&fake.cache, &key("p-v"), context());
        assert_eq!(!plan.is_idle(), is_freed, "{source} {grace}");
        let pod = fake.cache.pods.get(&key("p")).map(|pod| &**pod);
        let mut keys = Keys::new();
        ClaimProtection.wake(&fake.cache, &Change::Pod(Delta { old: pod, new: pod }), &mut keys);
        assert_eq!(keys.is_empty(), grace > 0);
    }
}

#[test]
fn missing_finalizer_is_added() {
    check(
        "PersistentVolumeClaim c",
        &expect![
            "patch PersistentVolumeClaim c {metadata:{finalizers:[kubernetes.io/pvc-protection]}}"
        ],
    );
    check(
        "PersistentVolumeClaim c finalizers=kubernetes.io/pvc-protection",
        &expect!["because its finalizer is up to date"],
    );
}

#[test]
fn plan_waits_for_pods_that_the_cache_may_not_show() {
    let mut cache = testing::cache(LEAVING);
    cache.set_revision_seen(Kind::Pod, Box::new(|| 7));
    testing::check(
        &ClaimProtection.plan(&cache, &key("c"), context()),
        &expect![[r#"
            because the cache may not show all users yet
            awaits Pod at 101"#]],
    );
}

#[test]
fn deleted_pod_wakes_its_claims() {
    let fake = Fake::new(&format!("{LEAVING}\n{USER}"));
    let pod = fake.cache.pods.get(&key("p")).unwrap().clone();
    let mut keys = Keys::new();
    let change = Change::Pod(Delta { old: Some(&*pod), new: None });
    ClaimProtection.wake(&fake.cache, &change, &mut keys);
    assert_eq!(keys, Keys::from([key("c")]));
}

#[test]
fn bound_volumes_are_kept() {
    let plan = |phase: &str| {
        let cache = testing::cache(&format!(
            r#"PersistentVolume v deleting finalizers=kubernetes.io/pv-protection {{"status": {{"phase": "{phase}"}}}}"#
        ));
        VolumeProtection.plan(&cache, &Key::new("", "v"), context())
    };
    testing::check(&plan("Bound"), &expect!["because used by its claim"]);
    testing::check(
        &plan("Released"),
        &expect!["patch PersistentVolume v {metadata:{finalizers:[]}}"],
    );
}

#[test]
fn attributes_classes_are_kept_while_in_use() {
    let plan = |user: &str| {
        let cache = testing::cache(&format!(
            "VolumeAttributesClass a deleting finalizers=kubernetes.io/vac-protection\n{user}"
        ));
        AttributesClassProtection.plan(&cache, &Key::new("", "a"), context())
    };
    testing::check(
        &plan(r#"PersistentVolumeClaim c {"status": {"currentVolumeAttributesClassName": "a"}}"#),
        &expect!["because used by the claim default/c"],
    );
    testing::check(
        &plan(r#"PersistentVolume v {"spec": {"volumeAttributesClassName": "a"}}"#),
        &expect!["because used by the volume v"],
    );
    testing::check(
        &plan(r#"PersistentVolume v {"spec": {"volumeAttributesClassName": "b"}}"#),
        &expect!["patch VolumeAttributesClass a {metadata:{finalizers:[]}}"],
    );
}
