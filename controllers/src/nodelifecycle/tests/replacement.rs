//! Tests that a pod of a lost node is deleted early only if it can run elsewhere.

use kontiki_api::Object;
use kontiki_heartbeat::Impairment::UnreportedPods;
use kontiki_json::json;

use super::{
    timeline::Timeline,
    verdicts::{QUICK, UPSTREAM},
};
use crate::{cluster_cache::Kind, pods, testing::key};

fn full_cluster() -> Timeline {
    let mut timeline = Timeline::new("");
    timeline.unschedulable = Some("2 Insufficient cpu");
    timeline
}

fn active_pods(timeline: &Timeline) -> Vec<String> {
    let active = timeline.fake.cache.pods.iter().filter(|pod| pods::is_active(pod));
    active.map(|pod| pod.name().to_owned()).collect()
}

#[test]
fn a_pod_stays_until_its_replacement_has_a_node() {
    assert_eq!(full_cluster().power_off(&[0]).outcome(), UPSTREAM);
    let mut timeline = full_cluster();
    let waiting = active_pods(timeline.power_off(&[0]).pass(5));
    assert_eq!(waiting.len(), 2);
    assert_eq!(active_pods(timeline.elect().pass(91)), waiting);
    timeline.unschedulable = None;
    assert!(timeline.outcome().ends_with("deleted 100"));
}

#[test]
fn a_node_that_returns_keeps_its_pod_and_the_replacement_goes() {
    let mut timeline = full_cluster();
    assert_eq!(active_pods(timeline.power_off(&[0]).pass(10).heal(0).pass(3)), ["p"]);
    let pod = timeline.fake.cache.pods.get(&key("p")).unwrap();
    assert_eq!(pod.replacement, None);
    assert_eq!(pod.replacement_cause, None);
}

#[test]
fn a_bound_replacement_stays_until_the_returned_node_is_in_service() {
    let mut timeline = Timeline::new("");
    timeline.power_off(&[0]).pass(2).power_off(&[0]).pass(1).heal(0);
    assert_eq!(active_pods(timeline.pass(3)).len(), 2);
    assert_eq!(active_pods(timeline.pass(1)), ["p"]);
    assert_eq!(timeline.outcome(), "tainted 2, healthy 11");
}

#[test]
fn the_replacement_stays_until_the_returned_node_has_reported_its_pods() {
    let mut timeline = full_cluster();
    timeline.power_off(&[0]).pass(10).heal(0).pass(1).impair(&[UnreportedPods]);
    assert_eq!(active_pods(timeline.pass(90)).len(), 2);
    assert_eq!(active_pods(timeline.impair(&[]).pass(1)), ["p"]);
}

fn with_empty_dir() -> Timeline {
    let spec = json!({"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}});
    Timeline::new(&format!("pod p node=n0 ready owner=web-a {spec}"))
}

/// Reports all pods as running, and all as ready but possibly `p`.
fn report(timeline: &mut Timeline, is_original_ready: bool) -> &mut Timeline {
    for mut pod in timeline.fake.list(Kind::Pod) {
        let is_ready = is_original_ready || pod["metadata"]["name"] != "p";
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
        pod["status"] = json!({"phase": "Running", "conditions": [ready]});
        timeline.fake.put(Kind::Pod, pod);
    }
    timeline
}

#[test]
fn a_pod_with_an_empty_dir_is_replaced_as_early_as_others_and_kept() {
    let mut timeline = with_empty_dir();
    assert_eq!(active_pods(timeline.power_off(&[0]).pass(4)), ["p"]);
    let both = active_pods(timeline.pass(1));
    assert_eq!(both.len(), 2);
    assert_eq!(active_pods(timeline.pass(100).elect().pass(200)), both);
    assert_eq!(timeline.outcome(), UPSTREAM);
    assert_eq!(active_pods(timeline.pass(5)), both[1..]);
}

#[test]
fn the_replacement_of_a_kept_pod_ends_once_that_is_ready_again() {
    for outage in [20, 120] {
        let mut timeline = with_empty_dir();
        timeline.power_off(&[0]).pass(outage);
        let both = active_pods(report(&mut timeline, false).heal(0));
        assert_eq!(both.len(), 2);
        assert_eq!(active_pods(timeline.pass(200)), both, "{outage}");
        assert_eq!(active_pods(report(&mut timeline, true).pass(2)), ["p"], "{outage}");
        assert_eq!(timeline.fake.cache.pods.get(&key("p")).unwrap().replacement_cause, None);
    }
}

#[test]
fn a_kept_pod_outlasts_a_request_that_has_expired() {
    let mut timeline = with_empty_dir();
    timeline.power_off(&[0]).pass(20);
    report(&mut timeline, false).stall(90).heal(0);
    assert!(active_pods(timeline.pass(30)).contains(&"p".to_owned()));
}

#[test]
fn a_pod_with_an_empty_dir_never_makes_room_for_its_replacement() {
    let mut timeline = with_empty_dir();
    timeline.refusal = Some("exceeded quota: q");
    assert_eq!(timeline.power_off(&[0]).outcome(), UPSTREAM);
    let mut timeline = with_empty_dir();
    timeline.unschedulable = Some("2 Insufficient cpu");
    assert_eq!(active_pods(timeline.power_off(&[0]).pass(10).heal(0).pass(3)), ["p"]);
}

#[test]
fn a_stalled_server_puts_off_the_deletion_but_not_the_replacement() {
    let mut timeline = Timeline::new("");
    timeline.power_off(&[0]).pass(2).power_off(&[0]).pass(1);
    assert_eq!(active_pods(&timeline).len(), 2);
    assert_eq!(timeline.outcome(), "tainted 2, deleted 11");
}

#[test]
fn a_pod_that_uses_up_the_quota_goes_first() {
    let tied = r#"pod p node=n0 ready owner=web-a {"spec": {"nodeSelector": {"usb": "yes"}}}"#;
    for (lines, refusal, expected) in [
        ("", "exceeded quota: q", QUICK),
        (tied, "exceeded quota: q", UPSTREAM),
        ("", "denied by a webhook", UPSTREAM),
    ] {
        let mut timeline = Timeline::new(lines);
        timeline.refusal = Some(refusal);
        assert_eq!(timeline.power_off(&[0]).outcome(), expected, "{lines} {refusal}");
        let is_gone = timeline.fake.cache.pods.get(&key("p")).is_none();
        assert_eq!(is_gone, expected == QUICK, "{lines} {refusal}");
    }
}

#[test]
fn a_pod_stays_while_a_quota_of_its_own_is_overdrawn_whatever_the_refusal_said() {
    for (name, scopes, resource, used, expected) in [
        ("q", json!([]), "pods", "2", QUICK),
        ("q", json!([]), "pods", "3", UPSTREAM),
        ("q", json!([]), "secrets", "3", QUICK),
        ("q", json!([]), "requests.example.com/gpu", "3", QUICK),
        ("q", json!(["NotBestEffort"]), "cpu", "3", UPSTREAM),
        ("other", json!([]), "count/pods", "3", UPSTREAM),
        ("other", json!(["Terminating"]), "pods", "3", QUICK),
    ] {
        let status = json!({"hard": {resource: "2"}, "used": {resource: used}});
        let quota = json!({"spec": {"scopes": scopes}, "status": status});
        let mut timeline = Timeline::new(&format!("ResourceQuota {name} {quota}"));
        timeline.refusal = Some("exceeded quota: q, used: pods=3, limited: pods=2");
        assert_eq!(timeline.power_off(&[0]).outcome(), expected, "{name} {quota}");
    }
}

#[test]
fn a_pod_goes_first_if_that_frees_its_domain_for_another_node() {
    let mut term = json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}});
    let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    let exclusive = json!({"affinity": {"podAntiAffinity": rules}});
    term["maxSkew"] = json!(1);
    term["whenUnsatisfiable"] = json!("DoNotSchedule");
    let spread = json!({"topologySpreadConstraints": [term]});
    for (spec, zone, message, expected) in [
        (&exclusive, "a", "1 node(s) didn't match pod anti-affinity rules", QUICK),
        (&exclusive, "b", "1 node(s) didn't match pod anti-affinity rules", UPSTREAM),
        (&exclusive, "a", "Insufficient cpu", UPSTREAM),
        (&spread, "a", "1 node(s) didn't match pod topology spread constraints", QUICK),
        (&spread, "b", "1 node(s) didn't match pod topology spread constraints", UPSTREAM),
    ] {
        let fields = json!({"spec": {"template": {"spec": spec}}});
        let mut timeline = Timeline::new(&format!(
            "node n0 ready labels=zone:a\nnode n1 ready labels=zone:{zone}
            replicaset web-a owner=web replicas=1 {fields}"
        ));
        timeline.unschedulable = Some(message);
        assert_eq!(timeline.power_off(&[0]).outcome(), expected, "{zone} {message}");
    }
}

#[test]
fn a_pod_goes_first_only_if_another_node_has_room_for_it() {
    let containers = json!([{"name": "c", "resources": {"requests": {"x.io/gpu": "1"}}}]);
    let pod = json!({"spec": {"containers": containers}});
    for (allocatable, priority, expected) in [
        (json!({}), 0, UPSTREAM),
        (json!({"x.io/gpu": "1"}), 0, UPSTREAM),
        (json!({"x.io/gpu": "1"}), -1, QUICK),
        (json!({"x.io/gpu": "2"}), 0, QUICK),
        (json!({"x.io/gpu": "2", "pods": "1"}), 0, UPSTREAM),
    ] {
        let node = json!({"status": {"allocatable": allocatable}});
        let neighbour = json!({"spec": {"containers": containers, "priority": priority}});
        let mut timeline = Timeline::new(&format!(
            "node n1 ready {node}\npod p node=n0 ready owner=web-a {pod}
            pod neighbour node=n1 ready labels=app:other {neighbour}"
        ));
        timeline.refusal = Some("exceeded quota: q");
        assert_eq!(timeline.power_off(&[0]).outcome(), expected, "{node} {priority}");
    }
}

#[test]
fn two_pods_of_a_lost_node_do_not_count_the_same_room() {
    let requesting = |gpus: &str| {
        let resources = json!({"requests": {"x.io/gpu": gpus}});
        json!({"spec": {"containers": [{"name": "c", "resources": resources}]}})
    };
    let pod = requesting("1");
    for (free, rival, gpus, expected) in [
        // This rival is deleted at once, and no replacement comes to take its room.
        ("1", "neighbour owner=web-a", "1", "tainted 2, NoExecute 50, deleted 307"),
        ("2", "neighbour owner=web-a", "1", QUICK),
        // The replacement of this one is neither created nor refused.
        ("1", "neighbour owner=other labels=app:other", "1", "tainted 2, deleted 9"),
        // These have a later turn, fit nowhere, or would not be replaced.
        ("1", "neighbour owner=Job/a labels=app:other", "1", QUICK),
        ("1", "q owner=web-a", "1", QUICK),
        ("1", "neighbour owner=web-a", "2", QUICK),
        ("1", "neighbour labels=app:other", "1", QUICK),
    ] {
        let node = json!({"status": {"allocatable": {"x.io/gpu": free}}});
        let mut timeline = Timeline::new(&format!(
            "node n1 ready {node}\nreplicaset web-a owner=web replicas=2\nreplicaset other replicas=1
            pod p node=n0 ready owner=web-a {pod}\npod {rival} node=n0 ready {}",
            requesting(gpus)
        ));
        timeline.refusal = Some("exceeded quota: q");
        assert_eq!(timeline.power_off(&[0]).outcome(), expected, "{free} {rival} {gpus}");
    }
}
