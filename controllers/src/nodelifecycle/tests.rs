//! Plans for nodes that stop reporting, and for their pods.

mod replacement;
mod timeline;
mod verdicts;
mod work;

use std::time::Duration;

use expect_test::{Expect, expect};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{TaintEvictionController, conditions, eviction, plan};
use crate::{
    Options,
    cluster_cache::{Key, Kind},
    controller::Controller,
    testing::{self, Fake, context, key},
};

fn check(cache: &str, expected: &Expect) {
    let plan = plan(&Options::default(), &testing::cache(cache), &Key::new("", "n1"), context());
    testing::check(&plan, expected);
}

#[test]
fn reporting_node_is_not_changed() {
    check(
        "
        node n1 ready
        lease n1 renewed=10
        ",
        &expect!["recheck after 40 s"],
    );
}

#[test]
fn imported_node_and_its_pods_are_left_alone_until_it_is_taken_over() {
    let text = "
        node n1 ready taints=kontiki.dev/awaiting-takeover:NoSchedule,maintenance:NoExecute@600
        lease n1 renewed=600
        pod web node=n1
    ";
    check(text, &expect!["because it has not been taken over from the old cluster"]);
    testing::check(
        &eviction::plan(None, &testing::cache(text), &key("web"), context()),
        &expect!["because its node has not been taken over from the old cluster"],
    );
}

#[test]
fn unreachable_node_becomes_unknown_and_its_pods_not_ready() {
    check(
        "
        node n1 ready
        lease n1 renewed=51
        node n2 ready
        lease n2 renewed=5
        pod web-1 node=n1 ready
        pod web-2 node=n2 ready
        ",
        &expect![[r#"
            status Node n1 {status:{conditions:[{lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:Ready}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:MemoryPressure}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:DiskPressure}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:PIDPressure}]}}
              NodeNotReady: Node n1 status is now: NodeNotReady
            status Pod web-1 {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z status:False type:Ready}]}}
              NodeNotReady: Node is not ready"#]],
    );
}

#[test]
fn new_leader_waits_for_a_full_grace_period() {
    let mut cache = testing::cache(
        "
        node n1 ready
        lease n1 renewed=900
        ",
    );
    cache.leading_since = Some(context().instant);
    let plan = plan(&Options::default(), &cache, &Key::new("", "n1"), context());
    testing::check(&plan, &expect!["recheck after 50 s"]);
}

#[test]
fn new_node_has_the_startup_grace_period() {
    check(
        "node n1 age=59",
        &expect![[r#"
        patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/not-ready timeAdded:2033-05-18T03:33:20Z}]}}
        recheck after 1 s"#]],
    );
    check(
        "node n1 age=61",
        &expect![[r#"
        status Node n1 {status:{conditions:[{lastHeartbeatTime:2033-05-18T03:32:19Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet never posted node status. reason:NodeStatusNeverUpdated status:Unknown type:Ready}, {lastHeartbeatTime:2033-05-18T03:32:19Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet never posted node status. reason:NodeStatusNeverUpdated status:Unknown type:MemoryPressure}, {lastHeartbeatTime:2033-05-18T03:32:19Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet never posted node status. reason:NodeStatusNeverUpdated status:Unknown type:DiskPressure}, {lastHeartbeatTime:2033-05-18T03:32:19Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet never posted node status. reason:NodeStatusNeverUpdated status:Unknown type:PIDPressure}]}}
          NodeNotReady: Node n1 status is now: NodeNotReady"#]],
    );
}

#[test]
fn unknown_node_is_tainted_and_ready_node_is_not() {
    check(
        "
        node n1 ready=Unknown
        lease n1 renewed=51
        node n2 ready
        lease n2 renewed=5
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/unreachable timeAdded:2033-05-18T03:33:20Z}, {effect:NoExecute key:node.kubernetes.io/unreachable timeAdded:2033-05-18T03:33:20Z}]}}
            recheck after 5 s"#]],
    );
    check(
        "
        node n1 ready taints=node.kubernetes.io/unreachable:NoExecute@9,node.kubernetes.io/unreachable:NoSchedule@9,mine:NoSchedule@9
        lease n1 renewed=1
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:mine timeAdded:2033-05-18T03:33:11Z}]}}
              NodeReachable: Node n1 answers again
            recheck after 49 s"#]],
    );
}

#[test]
fn not_ready_node_is_tainted_not_ready() {
    check(
        "
        node n1 ready=False
        lease n1 renewed=1
        node n2 ready
        lease n2 renewed=5
        pod web-1 node=n1 ready
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/not-ready timeAdded:2033-05-18T03:33:20Z}, {effect:NoExecute key:node.kubernetes.io/not-ready timeAdded:2033-05-18T03:33:20Z}]}}
            recheck after 5 s"#]],
    );
}

#[test]
fn cordoned_node_is_tainted_unschedulable() {
    check(
        "
        node n1 ready unschedulable
        lease n1 renewed=1
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/unschedulable timeAdded:2033-05-18T03:33:20Z}]}}
            recheck after 49 s"#]],
    );
}

#[test]
fn no_eviction_if_all_nodes_are_unreachable() {
    check(
        "
        node n1 ready
        lease n1 renewed=51
        node n2 ready
        lease n2 renewed=55
        pod web-1 node=n1 ready
        ",
        &expect![[r#"
            status Node n1 {status:{conditions:[{lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:Ready}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:MemoryPressure}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:DiskPressure}, {lastHeartbeatTime:2033-05-18T03:28:20Z lastTransitionTime:2033-05-18T03:33:20Z message:Kubelet stopped posting node status. reason:NodeStatusUnknown status:Unknown type:PIDPressure}]}}
              NodeNotReady: Node n1 status is now: NodeNotReady
            because all nodes are unreachable, so this server may be disconnected"#]],
    );
    check(
        "
        node n1 ready=Unknown
        lease n1 renewed=51
        node n2 ready=Unknown
        lease n2 renewed=55
        pod web-1 node=n1 ready
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/unreachable timeAdded:2033-05-18T03:33:20Z}]}}
            because all nodes are unreachable, so this server may be disconnected
            because too many nodes are unhealthy to evict pods
            recheck after 5 s"#]],
    );
}

#[test]
fn nodes_of_a_zone_are_evicted_at_the_configured_rate() {
    check(
        "
        node n1 ready=Unknown
        lease n1 renewed=60
        node n2 ready=Unknown taints=node.kubernetes.io/unreachable:NoExecute@4
        lease n2 renewed=60
        node n3 ready
        lease n3 renewed=1
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/unreachable timeAdded:2033-05-18T03:33:20Z}]}}
            because other nodes of the zone are being evicted
            recheck after 5 s"#]],
    );
}

#[test]
fn no_eviction_if_most_of_a_small_zone_is_unhealthy() {
    check(
        "
        node n1 ready=Unknown
        lease n1 renewed=60
        node n2 ready=Unknown
        lease n2 renewed=60
        node n3 ready=Unknown
        lease n3 renewed=60
        node n4 ready
        lease n4 renewed=1
        ",
        &expect![[r#"
            patch Node n1 {spec:{taints:[{effect:NoSchedule key:node.kubernetes.io/unreachable timeAdded:2033-05-18T03:33:20Z}]}}
            because too many nodes are unhealthy to evict pods
            recheck after 5 s"#]],
    );
}

#[test]
fn rates_and_thresholds_decide_about_the_next_node_of_a_zone() {
    let cache = testing::cache(
        "
        node n1 ready=Unknown
        lease n1 renewed=60
        node n2 ready=Unknown taints=node.kubernetes.io/unreachable:NoExecute@4
        lease n2 renewed=60
        node n3 ready=Unknown
        lease n3 renewed=60
        node n4 ready
        lease n4 renewed=1
        ",
    );
    let large = || Options { large_cluster_size_threshold: 3, ..Options::default() };
    let healthy = || Options { unhealthy_zone_threshold: 0.8, ..Options::default() };
    let waits = "other nodes of the zone are being evicted";
    let evicted = "effect:NoExecute";
    for (options, expected) in [
        (Options { node_eviction_rate: 1.0, ..large() }, waits),
        (Options { secondary_node_eviction_rate: 1.0, ..large() }, evicted),
        (Options { secondary_node_eviction_rate: 1.0, ..healthy() }, waits),
        (Options { node_eviction_rate: 1.0, ..healthy() }, evicted),
    ] {
        let plan = testing::render(&plan(&options, &cache, &Key::new("", "n1"), context()));
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
}

#[test]
fn early_eviction_does_not_exceed_the_eviction_rate() {
    for (rate, expected) in [(0.05, [false, true]), (0.01, [true, true]), (0.0, [false, false])] {
        let mut timeline = timeline::Timeline::new("");
        timeline.options.node_eviction_rate = rate;
        let outcome = timeline.power_off(&[0]).outcome();
        let reached = ["NoExecute", "deleted"].map(|state| outcome.contains(state));
        assert_eq!(reached, expected, "{rate}: {outcome}");
    }
}

#[test]
fn pods_are_deleted_when_their_toleration_expires() {
    let check = |attributes: &str, expected: &Expect| {
        let cache = testing::cache(&format!(
            "
            node n1 ready=Unknown taints=node.kubernetes.io/unreachable:NoExecute@3
            pod web node=n1 {attributes}
            "
        ));
        testing::check(&eviction::plan(None, &cache, &key("web"), context()), expected);
    };
    check(
        "",
        &expect![[r#"
        status Pod web {status:{conditions:[{lastTransitionTime:2033-05-18T03:25:00Z status:False type:Ready}, {lastTransitionTime:2033-05-18T03:33:20Z message:Taint manager: deleting due to NoExecute taint reason:DeletionByTaintManager status:True type:DisruptionTarget}]}}
        delete Pod web
          TaintManagerEviction: Marking for deletion Pod default/web"#]],
    );
    check(
        "tolerates=node.kubernetes.io/unreachable:5",
        &expect![[r#"
        because its toleration has not expired
        recheck after 2 s"#]],
    );
    check(
        "tolerates=node.kubernetes.io/unreachable:2",
        &expect![[r#"
        status Pod web {status:{conditions:[{lastTransitionTime:2033-05-18T03:25:00Z status:False type:Ready}, {lastTransitionTime:2033-05-18T03:33:20Z message:Taint manager: deleting due to NoExecute taint reason:DeletionByTaintManager status:True type:DisruptionTarget}]}}
        delete Pod web
          TaintManagerEviction: Marking for deletion Pod default/web"#]],
    );
    check(
        "tolerates=node.kubernetes.io/unreachable",
        &expect!["because it tolerates its node's taints"],
    );
    check(
        "tolerates=other:1",
        &expect![[r#"
        status Pod web {status:{conditions:[{lastTransitionTime:2033-05-18T03:25:00Z status:False type:Ready}, {lastTransitionTime:2033-05-18T03:33:20Z message:Taint manager: deleting due to NoExecute taint reason:DeletionByTaintManager status:True type:DisruptionTarget}]}}
        delete Pod web
          TaintManagerEviction: Marking for deletion Pod default/web"#]],
    );
    check("deleting", &expect!["because it is being deleted"]);
}

#[test]
fn taint_without_time_added_counts_from_when_it_was_seen() {
    let mut fake = Fake::new(
        "
        node n1 ready
        pod web node=n1 ready tolerates=mine:5
        ",
    );
    let mut node = fake.get(Kind::Node, &Key::new("", "n1")).expect("a node").clone();
    node["spec"]["taints"] = kontiki_json::json!([{"key": "mine", "effect": "NoExecute"}]);
    fake.put(Kind::Node, node);
    testing::check(
        &eviction::plan(None, &fake.cache, &key("web"), context()),
        &expect![[r#"
        because its toleration has not expired
        recheck after 5 s"#]],
    );
}

/// From the missed report to the eviction, plan by plan, and back.
#[test]
fn unreachable_node_is_evicted_and_recovers() {
    let mut fake = Fake::new(
        "
        node n1 ready
        lease n1 renewed=50
        node n2 ready
        lease n2 renewed=5
        pod web-1 node=n1 ready tolerates=node.kubernetes.io/unreachable:0
        pod web-2 node=n2 ready
        ",
    );
    for _ in 0..5 {
        for name in ["n1", "n2"] {
            let key = Key::new("", name);
            let plan = plan(&Options::default(), &fake.cache, &key, context());
            fake.apply(plan, |_| {});
        }
        for name in ["web-1", "web-2"] {
            let plan = TaintEvictionController::new(&Options::default()).plan(
                &fake.cache,
                &key(name),
                context(),
            );
            fake.apply(plan, |_| {});
        }
    }
    let pod = fake.get(Kind::Pod, &key("web-1")).unwrap();
    assert_eq!(pod["status"]["conditions"][0]["status"], "False");
    assert!(pod["metadata"]["deletionTimestamp"].is_string());
    let other = fake.get(Kind::Pod, &key("web-2")).unwrap();
    assert!(other["metadata"]["deletionTimestamp"].is_null());
    let mut node = fake.get(Kind::Node, &Key::new("", "n1")).expect("a node").clone();
    node["status"]["conditions"][0]["status"] = "True".into();
    node["status"]["conditions"][0]["lastHeartbeatTime"] = testing::now().to_string().into();
    fake.put(Kind::Node, node);
    let plan = plan(&Options::default(), &fake.cache, &Key::new("", "n1"), context());
    fake.apply(plan, |_| {});
    let node = fake.cache.nodes.get(&Key::new("", "n1")).unwrap();
    assert_eq!(conditions::readiness(node), Some("True"));
    assert_eq!(node.spec.as_ref().unwrap().taints, None);
}

/// Nodes stop and resume reporting at random. No plan taints the last healthy nodes NoExecute, and
/// when all nodes report again their taints are removed.
#[test]
fn any_sequence_of_outages_recovers() {
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(1..6);
        let mut text = String::new();
        for number in 0..count {
            text.push_str(&format!("node n{number} ready\nlease n{number} renewed=0\n"));
            text.push_str(&format!("pod web-{number} node=n{number} ready\n"));
        }
        let mut fake = Fake::new(&text);
        for step in 0..60 {
            fake.now += Duration::from_secs(5);
            let healing = step >= 40;
            for number in 0..count {
                if healing || random.random_bool(0.15) {
                    speak(&mut fake, number);
                }
            }
            for _ in 0..3 {
                run_until_stable(&mut fake, count);
            }
        }
        for node in fake.list(Kind::Node) {
            assert!(node["spec"]["taints"].is_null(), "seed {seed}: {node}");
            assert_eq!(node["status"]["conditions"][0]["status"], "True", "seed {seed}");
        }
    }
}

fn speak(fake: &mut Fake, number: usize) {
    let name = format!("n{number}");
    let mut lease =
        fake.get(Kind::Lease, &Key::new("kube-node-lease", name.as_str())).unwrap().clone();
    lease["spec"]["renewTime"] = fake.now.to_string().replace('Z', ".000000Z").into();
    fake.put(Kind::Lease, lease);
    let mut node = fake.get(Kind::Node, &Key::new("", name.as_str())).unwrap().clone();
    let conditions = node["status"]["conditions"].as_array_mut().unwrap();
    for condition in conditions {
        let ready = condition["type"] == "Ready";
        condition["status"] = if ready { "True" } else { "False" }.into();
        condition["lastHeartbeatTime"] = fake.now.to_string().into();
    }
    fake.put(Kind::Node, node);
}

fn run_until_stable(fake: &mut Fake, count: usize) {
    for number in 0..count {
        let now = testing::context_at(fake.moment());
        let plan = plan(&Options::default(), &fake.cache, &Key::new("", format!("n{number}")), now);
        fake.apply(plan, |fake| {
            let nodes = fake.list(Kind::Node);
            let evicting = nodes.iter().filter(|node| {
                let taints = node["spec"]["taints"].as_array();
                taints.into_iter().flatten().any(|taint| taint["effect"] == "NoExecute")
            });
            assert!(evicting.count() < count, "evicted pods need a healthy node");
        });
    }
}

/// The wall clock jumps by hours in either direction after a heartbeat.
#[test]
fn clock_step_does_not_change_node_liveness() {
    for hours in [-3, 3] {
        for (seconds, unreachable) in [(10, false), (51, true)] {
            let mut fake = Fake::new(&format!("node n1 ready\nlease n1 renewed={seconds}"));
            fake.cache.leading_since = Some(fake.moment().instant - Duration::from_secs(900));
            fake.clock_step = jiff::SignedDuration::from_hours(hours);
            let now = testing::context_at(fake.moment());
            let plan = plan(&Options::default(), &fake.cache, &Key::new("", "n1"), now);
            let text = testing::render(&plan);
            assert_eq!(text.contains("NodeNotReady"), unreachable, "a step of {hours} h: {text}");
        }
    }
}

#[test]
fn clock_step_does_not_change_evictions() {
    for hours in [-3, 3] {
        for (tolerated, stays) in [(5, true), (2, false)] {
            let mut fake = Fake::new(&format!(
                "
                node n1 ready=Unknown taints=node.kubernetes.io/unreachable:NoExecute@3
                pod web node=n1 tolerates=node.kubernetes.io/unreachable:{tolerated}
                "
            ));
            fake.clock_step = jiff::SignedDuration::from_hours(hours);
            let plan =
                eviction::plan(None, &fake.cache, &key("web"), testing::context_at(fake.moment()));
            assert_eq!(plan.is_idle(), stays, "a step of {hours} h: {plan:?}");
        }
    }
}

#[test]
fn clock_set_back_does_not_delay_the_next_eviction_of_a_zone() {
    let mut fake = Fake::new(
        "
        node n1 ready=Unknown
        lease n1 renewed=60
        node n2 ready=Unknown taints=node.kubernetes.io/unreachable:NoExecute@11
        lease n2 renewed=60
        node n3 ready
        lease n3 renewed=1
        ",
    );
    fake.clock_step = jiff::SignedDuration::from_hours(-3);
    let now = testing::context_at(fake.moment());
    let plan = plan(&Options::default(), &fake.cache, &Key::new("", "n1"), now);
    assert!(testing::render(&plan).contains("effect:NoExecute"), "{plan:?}");
}
