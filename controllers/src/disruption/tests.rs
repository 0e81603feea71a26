//! Plans for PodDisruptionBudgets.

use expect_test::{Expect, expect};

use super::{DisruptionController, plan};
use crate::{
    cluster_cache::{CachedPod, Change, Delta, Kind},
    controller::{Controller, Keys},
    documents::Responses,
    testing::{self, Fake, key, now},
};

/// Compares the status and the Events after the plan was executed.
fn check(cache: &str, expected: &Expect) {
    let mut fake = Fake::new(cache);
    let first = plan(&fake.cache, &key("web"), now(), &Responses::new());
    let events: Vec<String> = first
        .actions()
        .filter_map(|action| action.on_success.as_ref())
        .chain(&first.notes)
        .map(|note| format!("\n{}: {}", note.reason, note.message))
        .collect();
    fake.apply(first, |_| {});
    let status = fake.get(Kind::PodDisruptionBudget, &key("web")).unwrap()["status"].clone();
    let condition = &status["conditions"][0];
    expected.assert_eq(&format!(
        "allowed {} healthy {} desired {} expected {} observed {}; {} {}{}",
        status["disruptionsAllowed"],
        status["currentHealthy"],
        status["desiredHealthy"],
        status["expectedPods"],
        status["observedGeneration"],
        condition["status"].as_str().unwrap(),
        condition["reason"].as_str().unwrap(),
        events.concat(),
    ));
    let again = plan(&fake.cache, &key("web"), now(), &Responses::new());
    assert!(again.is_idle(), "a second plan changes nothing: {}", testing::render(&again));
}

const PODS: &str = "
    deployment web replicas=4
    replicaset web-a owner=web replicas=4
    pod p1 owner=web-a ready
    pod p2 owner=web-a ready
    pod p3 owner=web-a ready
    pod p4 owner=web-a
";

fn with_pods(budget: &str) -> String {
    format!(
        "{PODS}\nPodDisruptionBudget web generation=3 {{\"spec\": {{\"selector\": \
         {{\"matchLabels\": {{\"app\": \"web\"}}}}, {budget}}}}}"
    )
}

#[test]
fn allowed_disruptions_are_healthy_pods_beyond_the_desired() {
    check(
        &with_pods(r#""minAvailable": 2"#),
        &expect!["allowed 1 healthy 3 desired 2 expected 4 observed 3; True SufficientPods"],
    );
    check(
        &with_pods(r#""minAvailable": "51%""#),
        &expect!["allowed 0 healthy 3 desired 3 expected 4 observed 3; False InsufficientPods"],
    );
    check(
        &with_pods(r#""maxUnavailable": 3"#),
        &expect!["allowed 2 healthy 3 desired 1 expected 4 observed 3; True SufficientPods"],
    );
    check(
        &with_pods(r#""maxUnavailable": "30%""#),
        &expect!["allowed 1 healthy 3 desired 2 expected 4 observed 3; True SufficientPods"],
    );
}

#[test]
fn budget_without_pods_allows_nothing_and_records_an_event() {
    check(
        r#"PodDisruptionBudget web {"spec": {"minAvailable": 0, "selector": {"matchLabels": {"app": "no"}}}}"#,
        &expect![[r#"
            allowed 0 healthy 0 desired 0 expected 0 observed 1; False InsufficientPods
            NoPods: No matching pods found"#]],
    );
}

#[test]
fn unknown_scale_allows_no_disruption() {
    for (owner, message) in [
        ("Job/j", "jobs.batch does not implement the scale subresource"),
        ("web-b", "found no controllers for pod \"p1\""),
    ] {
        let mut fake = Fake::new(&format!(
            r#"
            pod p1 owner={owner} ready labels=app:web
            PodDisruptionBudget web {{"spec": {{"maxUnavailable": 1, "selector": {{"matchLabels": {{"app": "web"}}}}}}, "status": {{"disruptionsAllowed": 1}}}}
            "#
        ));
        let mut pod = fake.get(Kind::Pod, &key("p1")).unwrap().clone();
        pod["metadata"]["labels"]["app"] = "web".into();
        fake.put(Kind::Pod, pod);
        let first = plan(&fake.cache, &key("web"), now(), &Responses::new());
        fake.apply(first, |_| {});
        let status = &fake.get(Kind::PodDisruptionBudget, &key("web")).unwrap()["status"];
        assert_eq!(status["disruptionsAllowed"], 0);
        assert_eq!(status["conditions"][0]["reason"], "SyncFailed");
        assert_eq!(status["conditions"][0]["message"], message);
    }
}

#[test]
fn disrupted_pod_counts_as_unhealthy_until_the_deletion_timeout() {
    let evicted = |seconds: i64| {
        let at = testing::age(seconds);
        format!(
            r#"{PODS}
            PodDisruptionBudget web {{"spec": {{"minAvailable": 1, "selector": {{"matchLabels": {{"app": "web"}}}}}}, "status": {{"disruptedPods": {{"p1": {at}, "gone": {at}}}}}}}"#
        )
    };
    check(
        &evicted(30),
        &expect!["allowed 1 healthy 2 desired 1 expected 4 observed 1; True SufficientPods"],
    );
    let plan_now = plan(&testing::cache(&evicted(30)), &key("web"), now(), &Responses::new());
    assert_eq!(plan_now.recheck_after, Some(std::time::Duration::from_secs(90)));
    check(
        &evicted(121),
        &expect![[r#"
            allowed 2 healthy 3 desired 1 expected 4 observed 1; True SufficientPods
            NotDeleted: Pod was expected by PDB default/web to be deleted but it wasn't"#]],
    );
}

#[test]
fn pod_change_wakes_budgets_only_if_counts_may_change() {
    let fake = Fake::new(&with_pods(r#""minAvailable": 2"#));
    let woken = |change: fn(&mut CachedPod)| {
        let old = fake.cache.pods.get(&key("p1")).unwrap().clone();
        let mut new = (*old).clone();
        change(&mut new);
        let mut keys = Keys::new();
        let change = Change::Pod(Delta { old: Some(&old), new: Some(&new) });
        DisruptionController.wake(&fake.cache, &change, &mut keys);
        keys.len()
    };
    assert_eq!(woken(|_| {}), 0);
    assert_eq!(woken(|pod| pod.status.conditions = None), 1);
    assert_eq!(woken(|pod| pod.labels = Default::default()), 1);
    assert_eq!(woken(|pod| pod.status.pod_ip = Some("x".to_owned())), 0);
}
