//! Tests of how many seconds after a loss a node is tainted and its pod is deleted.

use std::time::Duration;

use kontiki_api::taints::{NOT_READY, UNREACHABLE};
use kontiki_heartbeat::NodeReachability;
use kontiki_json::{Value, json};

use super::timeline::{Timeline, toleration};
use crate::EarlyEviction;

pub(super) const QUICK: &str = "tainted 2, deleted 7";
const LATER: &str = "tainted 2, deleted 35";
pub(super) const UPSTREAM: &str = "tainted 2, NoExecute 50, deleted 350";
const BY_LEASE: &str = "NoExecute 50, deleted 350";

fn cluster() -> Timeline {
    Timeline::new("")
}

fn pod(owner: &str, fields: &Value) -> String {
    format!("pod p node=n0 ready owner={owner} {fields}")
}

fn check(rows: &[(String, &str)]) {
    for (lines, expected) in rows {
        assert_eq!(Timeline::new(lines).power_off(&[0]).outcome(), *expected, "{lines}");
    }
}

#[test]
fn pods_go_by_what_their_deletion_costs() {
    let volume = |volume: Value| pod("web-a", &json!({"spec": {"volumes": [volume]}}));
    let declined = json!({"metadata": {"annotations": {"kontiki.dev/early-eviction": "false"}}});
    let fenced = json!({"metadata": {"annotations": {"kontiki.dev/fencing": "true"}}});
    let pinned = json!({"spec": {"template": {"spec": {"nodeName": "n0"}}}});
    let scratch = json!({"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}});
    let fenced_scratch = json!({"metadata": fenced["metadata"], "spec": scratch["spec"]});
    let host_path = |list: &str, is_read_only: bool| {
        let mounts = json!([{"name": "a", "readOnly": is_read_only}, {"name": "other"}]);
        let volumes = json!([{"name": "a", "hostPath": {"path": "/a"}}]);
        let spec = json!({"volumes": volumes, list: [{"name": "c", "volumeMounts": mounts}]});
        pod("web-a", &json!({"spec": spec}))
    };
    check(&[
        (String::new(), QUICK),
        ("replicaset web-a replicas=1".to_owned(), QUICK),
        (volume(json!({"name": "a", "emptyDir": {"medium": "Memory"}})), QUICK),
        (pod("web-a", &scratch), UPSTREAM),
        (pod("Job/a", &scratch), UPSTREAM),
        (pod("web-a", &fenced_scratch), LATER),
        (host_path("containers", true), LATER),
        (host_path("containers", false), UPSTREAM),
        (host_path("initContainers", false), UPSTREAM),
        (volume(json!({"name": "a", "persistentVolumeClaim": {"claimName": "a"}})), UPSTREAM),
        (volume(json!({"name": "a", "ephemeral": {}})), UPSTREAM),
        (volume(json!({"name": "a", "nfs": {}})), UPSTREAM),
        (pod("web-a", &json!({"spec": {"resourceClaims": [{"name": "a"}]}})), UPSTREAM),
        (pod("web-a", &declined), UPSTREAM),
        (pod("web-a", &fenced), LATER),
        (format!("deployment web {declined}"), UPSTREAM),
        (format!("replicaset web-a replicas=1 {pinned}"), UPSTREAM),
        ("deployment web strategy=Recreate".to_owned(), UPSTREAM),
        (pod("web-a claims=a", &fenced), LATER),
        (pod("StatefulSet/a", &json!({})), UPSTREAM),
        (pod("Job/a", &json!({"spec": {"nodeSelector": {"usb": "yes"}}})), UPSTREAM),
        (pod("Job/a", &json!({})), LATER),
        (pod("Widget/a", &json!({})), LATER),
        (pod("Node/n0", &json!({})), UPSTREAM),
        ("pod p node=n0 ready".to_owned(), UPSTREAM),
    ]);
}

#[test]
fn explicit_tolerations_are_honoured() {
    let spec = |seconds| json!({"spec": {"tolerations": [toleration(UNREACHABLE, seconds)]}});
    let template = json!({"spec": {"template": spec(300)}});
    let own = toleration(UNREACHABLE, 300);
    let admitted = toleration(NOT_READY, 300);
    let always = json!({"spec": {"tolerations": [{"operator": "Exists"}]}});
    check(&[
        (format!("replicaset web-a owner=web replicas=1 {template}"), UPSTREAM),
        (pod("Widget/a", &json!({"spec": {"tolerations": [own, admitted]}})), UPSTREAM),
        (pod("web-a", &spec(20)), "tainted 2, NoExecute 50, deleted 70"),
        (pod("web-a", &always), "tainted 2, NoExecute 50"),
        // This pod has the toleration that release 0.2.0 added on admission.
        (pod("web-a", &spec(5)), "tainted 2, deleted 45"),
        (format!("pod p node=n0 {}", spec(5)), "tainted 2, NoExecute 50, deleted 55"),
    ]);
}

#[test]
fn flags_are_honoured() {
    let mut off = cluster();
    off.options.early_eviction = None;
    assert_eq!(off.power_off(&[0]).outcome(), UPSTREAM);
    let mut patient = cluster();
    let grace = Duration::from_secs(120);
    patient.options.node_monitor_grace_period = grace;
    patient.options.early_eviction =
        Some(EarlyEviction { grace_period: Some(grace), ..EarlyEviction::default() });
    assert_eq!(patient.power_off(&[0]).outcome(), "tainted 2, deleted 120");
}

#[test]
fn the_lease_decides_while_the_machine_answers() {
    assert_eq!(cluster().stop_agents(&[0]).outcome(), BY_LEASE);
    assert_eq!(cluster().stop_agents(&[0]).pass(43).heal(0).outcome(), "");
}

#[test]
fn only_a_sign_of_the_agent_ends_the_taint() {
    assert_eq!(cluster().power_off(&[0]).pass(3).heal(0).outcome(), "tainted 2, healthy 9");
    let mut heartbeats = cluster();
    heartbeats.power_off(&[0]).verdicts.clear();
    assert_eq!(heartbeats.pass(20).heal(0).outcome(), "tainted 2, healthy 6");
    assert_eq!(cluster().power_off(&[0]).stop_agents(&[0]).outcome(), UPSTREAM);
    let mut inherited = cluster();
    inherited.power_off(&[0]).verdicts.clear();
    assert_eq!(inherited.elect().pass(20).heal(0).outcome(), "tainted 2, healthy 5");
}

#[test]
fn only_steady_renewals_end_a_verdict_that_stays_young() {
    for (last_renewal, expected) in [(99, "tainted 1, healthy 42"), (10, "tainted 1, NoExecute 60")]
    {
        let mut timeline = cluster();
        let last_sign = timeline.fake.moment().instant.into();
        for second in 0..61 {
            if second == last_renewal {
                timeline.silent.push(0);
            }
            let since = timeline.fake.moment().instant.into();
            let verdict = NodeReachability::Unreachable { since, last_sign, is_silent: false };
            timeline.verdicts.insert("n0".to_owned(), verdict);
            timeline.pass(1);
        }
        let outcome = timeline.outcome();
        assert!(outcome.starts_with(expected), "{outcome}");
    }
}

#[test]
fn a_shared_outage_goes_on_when_a_returning_peer_confirms_it() {
    let mut timeline = cluster();
    let last_sign = timeline.fake.moment().instant.into();
    timeline.stop_agents(&[0, 1]).pass(18).heal(1);
    let since = (timeline.fake.moment().instant + Duration::from_secs(1)).into();
    timeline.verdicts.insert(
        "n0".to_owned(),
        NodeReachability::Unreachable { since, last_sign, is_silent: false },
    );
    let outcome = timeline.pass(1).power_off(&[0]).outcome();
    assert_eq!(outcome, "tainted 21, NoExecute 50, deleted 350");
}

#[test]
fn a_node_that_had_only_its_lease_is_lost_as_soon_as_any_other() {
    let mut timeline = cluster();
    let last_sign = timeline.fake.moment().instant.into();
    timeline.pass(60).silent.push(0);
    let since = timeline.fake.moment().instant.into();
    let verdict = NodeReachability::Unreachable { since, last_sign, is_silent: true };
    timeline.pass(1).verdicts.insert("n0".to_owned(), verdict);
    assert_eq!(timeline.outcome(), "tainted 62, deleted 67");
}

#[test]
fn nodes_that_were_lost_together_keep_their_pods() {
    assert_eq!(cluster().power_off(&[0, 1]).outcome(), UPSTREAM);
    assert_eq!(cluster().power_off(&[0, 1]).pass(3).heal(1).outcome(), UPSTREAM);
    assert_eq!(cluster().power_off(&[0]).pass(2).stop_agents(&[1]).outcome(), UPSTREAM);
    assert_eq!(cluster().power_off(&[0, 1, 2]).outcome(), "tainted 2, Unknown 50");
}

#[test]
fn other_outages_do_not_stop_early_eviction() {
    let long_dead = cluster().power_off(&[1]).pass(58).power_off(&[0]).outcome();
    assert_eq!(long_dead, "tainted 62, deleted 67");
    let returned = cluster().power_off(&[1]).heal(1).pass(2).power_off(&[0]).outcome();
    assert_eq!(returned, "tainted 6, deleted 11");
    assert_eq!(cluster().power_off(&[0]).stop_agents(&[1]).heal(1).outcome(), QUICK);
    let mut older = cluster();
    let since = (older.fake.moment().instant - Duration::from_secs(10)).into();
    older.verdicts.insert("n1".to_owned(), NodeReachability::Overdue { since });
    assert_eq!(older.power_off(&[0]).outcome(), QUICK);
}

#[test]
fn a_leader_that_did_not_watch_waits_again() {
    assert_eq!(cluster().power_off(&[0]).elect().outcome(), "tainted 2, deleted 8");
    assert_eq!(cluster().power_off(&[0]).pass(4).elect().outcome(), "tainted 2, deleted 51");
    assert_eq!(cluster().power_off(&[0]).stall(10).outcome(), "tainted 2, deleted 58");
    assert_eq!(cluster().pass(1).stall(100).outcome(), "");
}

#[test]
fn a_renewed_verdict_does_not_start_the_times_again() {
    let slow = json!({"spec": {"leaseDurationSeconds": 240}});
    for (owner, expected) in [("Job/a", LATER), ("Node/n0", UPSTREAM)] {
        let mut timeline = Timeline::new(&format!("lease n0 {slow}\n{}", pod(owner, &json!({}))));
        assert_eq!(timeline.power_off(&[0]).pass(20).power_off(&[0]).outcome(), expected);
    }
}

#[test]
fn the_end_of_a_total_loss_begins_a_grace_period() {
    let outcome =
        cluster().stop_agents(&[0]).pass(8).stop_agents(&[1, 2]).pass(57).heal(1).outcome();
    assert_eq!(outcome, "Unknown 50, NoExecute 120, deleted 420");
}

#[test]
fn heartbeats_stand_in_for_renewals_of_a_slow_lease() {
    let slow = |seconds: u32| {
        let fields = json!({"spec": {"leaseDurationSeconds": seconds}});
        let mut timeline = Timeline::new(&format!("lease n0 {fields}"));
        timeline.silent.push(0);
        timeline
    };
    assert_eq!(slow(40).outcome(), BY_LEASE);
    assert_eq!(slow(240).outcome(), "NoExecute 240");
    assert_eq!(slow(240).pass(55).stop_agents(&[0]).outcome(), "NoExecute 105, deleted 405");
    assert_eq!(slow(2_000_000_000).pass(1200).outcome(), "NoExecute 1200");
}

#[test]
fn slow_leases_are_extended_while_many_are_late() {
    let late = |count: usize| {
        let fields = json!({"spec": {"leaseDurationSeconds": 100}});
        let others =
            (1..count).map(|number| format!("node m{number} ready\nlease m{number} {fields}"));
        let mut timeline =
            Timeline::new(&format!("lease n0 {fields}\n{}", Vec::from_iter(others).join("\n")));
        // The threshold is raised, because this many unhealthy nodes would otherwise halt
        // evictions.
        timeline.options.unhealthy_zone_threshold = 1.0;
        timeline.silent.push(0);
        timeline
    };
    assert_eq!(late(9).outcome(), "NoExecute 100, deleted 400");
    assert_eq!(late(10).outcome(), "NoExecute 400");
    // When too few nodes are still late, the node gets one more Lease duration.
    let mut timeline = late(10);
    timeline
        .pass(200)
        .verdicts
        .insert("m1".to_owned(), NodeReachability::Overdue { since: std::time::Instant::now() });
    assert_eq!(timeline.outcome(), "NoExecute 300");
    assert_eq!(late(20).pass(155).stop_agents(&[0]).outcome(), "NoExecute 205");
}
