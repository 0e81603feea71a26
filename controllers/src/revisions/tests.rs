//! Plans for ControllerRevisions.

use expect_test::{Expect, expect};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PodTemplateSpec};
use kontiki_api::Object;
use kontiki_json::json;

use super::{HASH_LABEL, Revisions, pod_template};
use crate::{
    action::Plan,
    cluster_cache::{ClusterCache, Kind},
    testing::{self, Fake, key},
};

const SET: &str = r#"StatefulSet web {"spec": {
    "serviceName": "", "selector": {"matchLabels": {"app": "web"}}, "template": {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "web", "image": "IMAGE"}]}}}}"#;

/// A StatefulSet with an image, on one line.
fn set(image: &str) -> String {
    SET.replace('\n', " ").replace("IMAGE", image)
}

fn owner(cache: &ClusterCache) -> &StatefulSet {
    cache.stateful_sets.get(&key("web")).expect("it exists")
}

/// Plans the revision of the current template.
fn plan(cache: &ClusterCache) -> Plan {
    let owner = owner(cache);
    let selector = &owner.spec.as_ref().expect("a spec").selector;
    let revisions = Revisions::new(cache, owner, selector).expect("readable revisions");
    let mut plan = Plan::default();
    plan.then(revisions.adoptions.clone());
    if plan.is_idle() {
        let current = revisions.current(cache, owner, HASH_LABEL, 0);
        plan.then(current.write);
        plan.because(format!("{} after {} collisions", current.name, current.collision_count));
    }
    plan
}

fn check(fake: &mut Fake, expected: &Expect) {
    let plan = plan(&fake.cache);
    testing::check(&plan, expected);
    fake.apply(plan, |_| {});
}

/// Changes the template as `kubectl set image` does.
fn set_image(fake: &mut Fake, image: &str) {
    let mut owner = fake.get(Kind::StatefulSet, &key("web")).expect("it exists").clone();
    owner["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
    fake.put(Kind::StatefulSet, owner);
}

#[test]
fn each_template_has_one_revision_and_the_current_one_the_highest_number() {
    let mut fake = Fake::new(&set("a"));
    check(
        &mut fake,
        &expect![[r#"
        create ControllerRevision web-74bcfdd6d6
        because web-74bcfdd6d6 after 0 collisions"#]],
    );
    check(&mut fake, &expect!["because web-74bcfdd6d6 after 0 collisions"]);
    set_image(&mut fake, "b");
    check(
        &mut fake,
        &expect![[r#"
        create ControllerRevision web-7f954fc57
        because web-7f954fc57 after 0 collisions"#]],
    );
    set_image(&mut fake, "a");
    check(
        &mut fake,
        &expect![[r#"
        patch ControllerRevision web-74bcfdd6d6 {revision:3}
        because web-74bcfdd6d6 after 0 collisions"#]],
    );
    check(&mut fake, &expect!["because web-74bcfdd6d6 after 0 collisions"]);
}

#[test]
fn revision_restores_the_template() {
    let mut fake = Fake::new(&set("a"));
    let first = plan(&fake.cache);
    fake.apply(first, |_| {});
    let revision = fake.cache.controller_revisions.iter().next().expect("it was created").clone();
    let template = &owner(&fake.cache).spec.as_ref().expect("a spec").template;
    let restored = pod_template(&revision).expect("a template");
    let image = |template: &PodTemplateSpec| {
        template.spec.as_ref().expect("a spec").containers[0].image.clone()
    };
    assert_eq!(image(&restored), image(template));
    let labels = revision.metadata().labels.clone().expect("labels");
    assert_eq!(labels["app"], "web");
    assert_eq!(revision.name(), format!("web-{}", labels[HASH_LABEL]));
}

#[test]
fn revision_without_controller_is_adopted() {
    let mut fake = Fake::new(&set("a"));
    let first = plan(&fake.cache);
    fake.apply(first, |_| {});
    let mut revision = fake.list(Kind::ControllerRevision)[0].clone();
    revision["metadata"]["ownerReferences"] = json!([]);
    fake.put(Kind::ControllerRevision, revision);
    check(
        &mut fake,
        &expect![
            "patch ControllerRevision web-74bcfdd6d6 {metadata:{ownerReferences:[{apiVersion:apps/v1 blockOwnerDeletion:true controller:true kind:StatefulSet name:web uid:StatefulSet/web}]}}"
        ],
    );
    check(&mut fake, &expect!["because web-74bcfdd6d6 after 0 collisions"]);
}

#[test]
fn taken_name_gives_another_one() {
    let mut fake = Fake::new(&set("a"));
    let first = plan(&fake.cache);
    fake.apply(first, |_| {});
    let mut revision = fake.list(Kind::ControllerRevision)[0].clone();
    revision["data"] = json!({"spec": {"template": {}}});
    fake.put(Kind::ControllerRevision, revision);
    check(
        &mut fake,
        &expect![[r#"
        create ControllerRevision web-74bcfdd6d7
        because web-74bcfdd6d7 after 1 collisions"#]],
    );
    check(&mut fake, &expect!["because web-74bcfdd6d7 after 0 collisions"]);
}

#[test]
fn revision_written_by_another_release_is_kept() {
    let mut fake = Fake::new(&set("a"));
    let first = plan(&fake.cache);
    fake.apply(first, |_| {});
    let mut revision = fake.list(Kind::ControllerRevision)[0].clone();
    let template = &mut revision["data"]["spec"]["template"];
    template["metadata"]["creationTimestamp"] = json!(null);
    template["spec"]["hostNetwork"] = json!(false);
    fake.put(Kind::ControllerRevision, revision);
    check(&mut fake, &expect!["because web-74bcfdd6d6 after 0 collisions"]);
}

#[test]
fn highest_revision_number_is_repeated_and_then_left_alone() {
    let mut fake = Fake::new(&set("a"));
    let first = plan(&fake.cache);
    fake.apply(first, |_| {});
    let mut revision = fake.list(Kind::ControllerRevision)[0].clone();
    revision["revision"] = json!(i64::MAX);
    fake.put(Kind::ControllerRevision, revision);
    set_image(&mut fake, "b");
    let second = plan(&fake.cache);
    fake.apply(second, |_| {});
    let revisions = fake.list(Kind::ControllerRevision);
    let numbers = Vec::from_iter(revisions.iter().map(|revision| revision["revision"].as_i64()));
    assert_eq!(numbers, [Some(i64::MAX); 2]);
    check(&mut fake, &expect!["because web-7f954fc57 after 0 collisions"]);
    set_image(&mut fake, "a");
    check(&mut fake, &expect!["because web-74bcfdd6d6 after 0 collisions"]);
}

#[test]
fn taken_name_at_the_highest_collision_count_gives_another_one() {
    let current = |cache: &ClusterCache| {
        let owner = owner(cache);
        let selector = &owner.spec.as_ref().expect("a spec").selector;
        let revisions = Revisions::new(cache, owner, selector).expect("readable revisions");
        revisions.current(cache, owner, HASH_LABEL, i32::MAX)
    };
    let mut fake = Fake::new(&set("a"));
    let first = current(&fake.cache);
    let mut creation = Plan::default();
    creation.then(first.write);
    fake.apply(creation, |_| {});
    let mut revision = fake.list(Kind::ControllerRevision)[0].clone();
    revision["data"] = json!({"spec": {"template": {}}});
    fake.put(Kind::ControllerRevision, revision);
    let second = current(&fake.cache);
    assert_ne!(second.name, first.name);
    assert!(second.write.is_some());
}
