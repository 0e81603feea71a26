//! Tests in which the pod `p` on n1 has replaced a pod of n0, and `q` is its fellow replica.

use kontiki_json::Value;

use super::*;
use crate::{
    cluster_cache::Kind,
    replicaset::ReplicaSetController,
    testing::{self, Fake, key},
};

const LOST: &str =
    r#"{"spec": {"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]}}"#;
const CORDONED: &str = r#"{"spec": {"unschedulable": true}}"#;

fn annotated(name: &str, value: &str) -> Value {
    let mut fields = json!({});
    fields["metadata"]["annotations"][format!("kontiki.dev/{name}").as_str()] = json!(value);
    fields
}

fn ago(seconds: u64) -> Timestamp {
    testing::now() - Duration::from_secs(seconds)
}

fn displaced(name: &str, mut fields: Value) -> String {
    fields["metadata"]["annotations"][DISPLACED_FROM] = json!("n0");
    format!("pod {name} node=n1 ready owner=web-a {fields}")
}

fn returned(losses: u32, seconds: u64) -> String {
    format!("node n0 ready {}", annotated("losses", &format!("{losses} {}", ago(seconds))))
}

fn budget(healthy: u32, allowed: u32) -> String {
    let status = json!({"observedGeneration": 1, "desiredHealthy": 2, "currentHealthy": healthy,
        "disruptionsAllowed": allowed});
    format!("PodDisruptionBudget web {}", json!({"spec": {"selector": {}}, "status": status}))
}

fn cluster(lines: &str) -> Fake {
    Fake::new(&format!(
        "node n0 ready\nnode n1 ready\nnode n2 ready\ndeployment web replicas=2 status=2/2/2/2
        replicaset web-a owner=web replicas=2\npod q node=n1 ready owner=web-a\n{}\n{lines}",
        displaced("p", json!({}))
    ))
}

fn plan(fake: &Fake, delay: u64, is_allowed: bool) -> Plan {
    let gate = VersionGate::new(move || is_allowed);
    let controller = RespreadController { delay: Duration::from_secs(delay), gate };
    controller.plan(&fake.cache, &key("cluster"), testing::context_at(fake.moment()))
}

fn step(fake: &mut Fake) {
    let plan = plan(fake, 300, true);
    fake.apply(plan, |_| {});
}

fn names(fake: &Fake, filter: impl Fn(&CachedPod) -> bool) -> String {
    let matching = all_pods(&fake.cache).filter(|pod| pods::is_active(pod) && filter(pod));
    matching.map(Object::name).collect::<Vec<_>>().join(" ")
}

#[test]
fn one_pod_moves_when_nothing_speaks_against_it() {
    let volume = |volume: Value| displaced("p", json!({"spec": {"volumes": [volume]}}));
    let declined = annotated("respread", "false");
    for (lines, expected) in [
        (returned(1, 299), "waits"),
        (returned(1, 300), "starts"),
        (returned(3, 1199), "waits"),
        (returned(3, 1200), "starts"),
        (displaced("q", json!({})), "starts"),
        (format!("node n0 ready {LOST}"), "waits"),
        (format!("node n0 ready {CORDONED}"), "waits"),
        (format!("node n2 ready {CORDONED}"), "starts"),
        (format!("node n2 ready {CORDONED}\npod r node=n2 after-exit=20"), "waits"),
        ("replicaset web-b owner=web replicas=1".to_owned(), "waits"),
        ("pod q node=n1 owner=web-a".to_owned(), "waits"),
        (format!("node n2 ready {CORDONED}\npod r node=n2 deleting"), "starts"),
        ("replicaset web-a owner=web replicas=1".to_owned(), "stays"),
        (displaced("p", json!({"spec": {"priority": 1}})), "stays"),
        (displaced("p", json!({"spec": {"priority": 1, "preemptionPolicy": "Never"}})), "starts"),
        (budget(1, 0), "waits"),
        (budget(2, 0), "starts"),
        (volume(json!({"name": "a", "emptyDir": {}})), "stays"),
        (volume(json!({"name": "a", "hostPath": {}})), "stays"),
        (volume(json!({"name": "a", "nfs": {}})), "stays"),
        (format!("deployment web {declined}"), "stays"),
        (displaced("p", declined), "stays"),
    ] {
        let mut fake = cluster(&lines);
        step(&mut fake);
        step(&mut fake);
        let outcome = match names(&fake, |pod| pod.replacement_cause.is_some()).as_str() {
            "p" => "starts",
            "" if names(&fake, |pod| pod.displaced_from.is_some()) == "p" => "waits",
            "" => "stays",
            _ => "others start",
        };
        assert_eq!(outcome, expected, "{lines}");
    }
}

#[test]
fn nothing_is_marked_while_the_setting_or_the_cluster_version_forbids_it() {
    let mut fake = cluster(&format!("node n2 ready {LOST}\n{}", returned(1, 10)));
    assert!(plan(&fake, 300, false).is_idle());
    fake.apply(plan(&fake, 0, true), |_| {});
    assert_eq!(names(&fake, |pod| pod.displaced_from.is_some()), "");
    assert!(!losses::concerns(node(&fake.cache, "n0").unwrap()));
    assert!(plan(&fake, 0, true).is_idle());
}

#[test]
fn the_old_pod_goes_only_for_an_available_replacement_on_the_returned_node() {
    for (replacement, lines, seconds, expected) in [
        ("node=n0 ready", String::new(), 5, "new q"),
        ("node=n0 ready", budget(3, 1), 5, "new q"),
        ("node=n0 ready", budget(2, 0), 5, "new p q"),
        ("node=n2 ready", String::new(), 5, "p q"),
        ("node=n0", String::new(), 590, "new p q"),
        ("node=n0", String::new(), 610, "p q"),
        ("phase=Pending", String::new(), 20, "p q"),
    ] {
        let mut fake = cluster(&lines);
        step(&mut fake);
        fake.add(&format!("pod new owner=web-a age=0 {replacement}"));
        for _ in 0..seconds {
            fake.now += Duration::from_secs(1);
            step(&mut fake);
            let context = testing::context_at(fake.moment());
            fake.apply(ReplicaSetController.plan(&fake.cache, &key("web-a"), context), |_| {});
        }
        assert_eq!(names(&fake, |_| true), expected, "{replacement} {lines}");
        let annotated =
            names(&fake, |pod| pod.displaced_from.is_some() || pod.replacement_cause.is_some());
        assert_eq!(annotated.is_empty(), expected != "new p q", "{replacement} {lines}");
        if let Some(budget) = fake.get(Kind::PodDisruptionBudget, &key("web")) {
            assert_eq!(budget["status"]["disruptionsAllowed"].as_i64(), Some(0));
        }
    }
}

#[test]
fn one_replacement_is_marked_for_each_evicted_pod() {
    let cause = annotated("replace-cause", &format!("unreachable n2 {}", ago(9)));
    let mut fake = cluster(&format!(
        "node n2 ready {LOST}\npod old node=n2 owner=web-a deleting {cause}
        pod new node=n1 owner=web-a age=9\npod later node=n1 owner=web-a age=2"
    ));
    step(&mut fake);
    step(&mut fake);
    assert_eq!(names(&fake, |pod| pod.displaced_from.as_deref() == Some("n2")), "new");
}

#[test]
fn losses_are_counted_and_forgotten() {
    let back = |seconds| format!("1 {}", ago(seconds));
    for (before, is_lost, expected) in [
        (String::new(), true, "1 lost".to_owned()),
        ("1 lost".to_owned(), true, "1 lost".to_owned()),
        ("1 lost".to_owned(), false, back(0)),
        (back(900), false, back(900)),
        (back(900), true, "2 lost".to_owned()),
        (back(90_000), false, String::new()),
    ] {
        let mut fields = Value::parse(if is_lost { LOST } else { "{}" }.as_bytes()).unwrap();
        fields["metadata"] = annotated("losses", &before)["metadata"].clone();
        let mut fake = Fake::new(&format!("node n0 ready {fields}"));
        step(&mut fake);
        let node = fake.get(Kind::Node, &Key::new("", "n0")).unwrap();
        let after = kontiki_api::meta::annotation(node, "kontiki.dev/losses");
        assert_eq!(after.unwrap_or_default(), expected, "{before}");
    }
}
