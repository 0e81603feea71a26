//! When the built-in classes are the default.

use kontiki_json::Value;

use super::*;
use crate::{
    cluster_cache::Kind,
    testing::{Fake, context},
};

/// Runs the controller, and returns the mark of a built-in class and the reasons of the Events.
fn settle(fake: &mut Fake, kind: Kind, name: &str, mark: &str) -> (Value, Vec<&'static str>) {
    let key = Key::new("", name);
    let plan = DefaultClassController.plan(&fake.cache, &key, context());
    let notes = plan.actions().filter_map(|action| action.on_success.as_ref());
    let reasons = notes.map(|note| note.reason).collect();
    fake.apply(plan, |_| {});
    assert!(DefaultClassController.plan(&fake.cache, &key, context()).is_idle());
    (fake.get(kind, &key).unwrap()["metadata"]["annotations"][mark].clone(), reasons)
}

fn settle_storage(fake: &mut Fake) -> (Value, Vec<&'static str>) {
    settle(fake, Kind::StorageClass, local_volumes::STORAGE_CLASS, STORAGE_MARK)
}

fn beside_local_class(other: &str) -> Fake {
    let provisioner = local_volumes::PROVISIONER;
    Fake::new(&format!("class local default age=100 provisioner={provisioner}\n{other}"))
}

#[test]
fn the_local_class_yields_only_to_a_default_that_is_not_older() {
    for (other, expected) in [
        ("class fast default age=10", (json!(null), vec!["DefaultYielded"])),
        ("class longhorn default age=100", (json!(null), vec!["DefaultYielded"])),
        ("class fast default age=101", (json!("true"), vec![])),
        ("class fast age=10", (json!("true"), vec![])),
    ] {
        assert_eq!(settle_storage(&mut beside_local_class(other)), expected, "{other}");
    }
    let mut foreign = Fake::new("class local default age=100\nclass fast default age=10");
    assert_eq!(settle_storage(&mut foreign), (json!("true"), vec![]));
}

#[test]
fn a_mark_that_the_user_sets_after_the_yielding_stays() {
    for [first, decision] in [["false", "true"], ["true", "false"]] {
        let mut fake = beside_local_class("class fast default age=10");
        settle_storage(&mut fake);
        for value in [first, decision] {
            let mut local = fake.get(Kind::StorageClass, &Key::new("", "local")).unwrap().clone();
            local["metadata"]["annotations"][STORAGE_MARK] = json!(value);
            fake.put(Kind::StorageClass, local);
            assert_eq!(settle_storage(&mut fake), (json!(value), vec![]));
        }
        fake.remove(Kind::StorageClass, &Key::new("", "fast"));
        assert_eq!(settle_storage(&mut fake), (json!(decision), vec![]));
        let local = fake.get(Kind::StorageClass, &Key::new("", "local")).unwrap();
        assert_eq!(local["metadata"]["annotations"], json!({STORAGE_MARK: decision}));
    }
}

#[test]
fn the_built_in_ingress_class_is_the_default_again_when_the_other_is_removed() {
    let class = |controller: &str| {
        let annotations = json!({INGRESS_MARK: "true"});
        json!({"metadata": {"annotations": annotations}, "spec": {"controller": controller}})
    };
    let mut fake =
        Fake::new(&format!("IngressClass kontiki age=100 {}", class(ingress::CONTROLLER)));
    let settle = |fake: &mut Fake| settle(fake, Kind::IngressClass, ingress::CLASS, INGRESS_MARK);
    for _ in 0..2 {
        fake.add(&format!(
            "IngressClass traefik age=10 {}",
            class("traefik.io/ingress-controller")
        ));
        assert_eq!(settle(&mut fake), (json!(null), vec!["DefaultYielded"]));
        fake.remove(Kind::IngressClass, &Key::new("", "traefik"));
        assert_eq!(settle(&mut fake), (json!("true"), vec!["DefaultResumed"]));
    }
}
