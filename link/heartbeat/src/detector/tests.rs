//! Three servers and three workers on a simulated network.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use super::*;
use crate::{
    ImpairedNodes, MissingNodes, NodeReachability,
    probe::{Echo, milliseconds},
    wire::WorkStatus,
};

const SERVERS: [u8; 3] = [0, 1, 2];
/// The worker whose verdict the tests look at.
const NODE: u8 = 3;

/// The faults that are active during a phase of a test. Every host runs an agent.
#[derive(Clone, Copy, Default)]
struct Faults {
    off: &'static [u8],
    /// The hosts whose processes are frozen while their kernels still answer probes.
    paused: &'static [u8],
    /// The hosts that cannot reach [`NODE`].
    cut: &'static [u8],
    drops_probes: bool,
    answers_canaries: bool,
}

impl Faults {
    fn runs(self, host: u8) -> bool {
        !self.off.contains(&host) && !self.paused.contains(&host)
    }

    fn reaches(self, from: u8, to: u8) -> bool {
        let is_cut = |host, peer| host == NODE && self.cut.contains(&peer);
        !(self.off.contains(&to) || is_cut(from, to) || is_cut(to, from))
    }
}

fn address(host: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, host])
}

#[derive(Default)]
struct FakeProber(HashMap<IpAddr, (Instant, u32)>);

impl FakeProber {
    fn round(&mut self, from: u8, targets: &[IpAddr], faults: Faults, now: Instant) -> Vec<Echo> {
        let mut echoes = Vec::new();
        for to in (0..6).filter(|host| targets.contains(&address(*host))) {
            let address = address(to);
            if let Some((answered, missed)) = self.0.get_mut(&address) {
                echoes.push(Echo {
                    address,
                    silent_ms: milliseconds(now - *answered),
                    missed: *missed,
                });
                *missed += 1;
            }
            if faults.reaches(from, to) && !faults.drops_probes {
                self.0.insert(address, (now, 0));
            }
        }
        echoes
    }
}

struct Cluster {
    now: Instant,
    ticks: u32,
    servers: [(Observer, FakeProber); 3],
    agents: [(Vec<IpAddr>, FakeProber); 6],
    canary_probers: [FakeProber; 3],
    /// The work that all agents report.
    work: Option<WorkStatus>,
    reports: Vec<Received>,
    verdicts: MissingNodes,
}

impl Cluster {
    fn healthy() -> Cluster {
        let now = Instant::now();
        let mut cluster = Cluster {
            now,
            ticks: 0,
            servers: SERVERS.map(|_| (Observer::new(now), FakeProber::default())),
            agents: Default::default(),
            canary_probers: Default::default(),
            work: None,
            reports: Vec::new(),
            verdicts: MissingNodes::default(),
        };
        assert_eq!(cluster.run(3, Faults::default()), None);
        assert!(cluster.verdicts.is_empty());
        cluster
    }

    /// Simulates `seconds` with these faults, and returns how soon [`NODE`] became unreachable, if
    /// it did.
    fn run(&mut self, seconds: u32, faults: Faults) -> Option<Duration> {
        let mut first = None;
        for tick in 1..=seconds * 4 {
            self.step(faults);
            if self.verdict(NODE).is_some_and(NodeReachability::is_unreachable) {
                first.get_or_insert(TICK * tick);
            }
        }
        first
    }

    fn verdict(&self, host: u8) -> Option<NodeReachability> {
        self.verdicts.get(&host.to_string()).copied()
    }

    fn step(&mut self, faults: Faults) {
        self.now += TICK;
        self.ticks += 1;
        let now = self.now;
        for host in SERVERS.into_iter().filter(|host| faults.runs(*host)) {
            let (observer, prober) = &mut self.servers[usize::from(host)];
            let targets = observer.tick(now);
            observer.record_probes(prober.round(host, &targets, faults, now));
            let targets = observer.canary_targets(&targets);
            let prober = &mut self.canary_probers[usize::from(host)];
            let canary_faults = Faults { drops_probes: !faults.answers_canaries, ..faults };
            observer.record_canaries(&prober.round(host, &targets, canary_faults, now));
            self.reports.retain(|received| received.member != u64::from(host));
            self.reports.push(Received {
                member: host.into(),
                asked: now,
                report: observer.report(),
            });
        }
        self.verdicts = judge(&self.reports, &|members| members.len() >= 2, &self.verdicts, now);
        for host in
            (0..6).filter(|host| faults.runs(*host) && u32::from(*host) % 2 == self.ticks % 2)
        {
            let (targets, prober) = &mut self.agents[usize::from(host)];
            let echoes = prober.round(host, targets, faults, now);
            let sign = HeartbeatContent {
                address: address(host),
                is_server: SERVERS.contains(&host),
                echoes: &echoes,
            };
            for to in SERVERS.into_iter().filter(|to| faults.runs(*to) && faults.reaches(host, *to))
            {
                let (observer, _) = &mut self.servers[usize::from(to)];
                *targets = observer.heartbeat(&host.to_string(), sign, now);
                observer.record_work(&host.to_string(), self.work);
            }
        }
    }
}

const NONE: Faults =
    Faults { off: &[], paused: &[], cut: &[], drops_probes: false, answers_canaries: false };
const OFF: Faults = Faults { off: &[NODE], ..NONE };

#[test]
fn a_lost_machine_is_unreachable_until_it_is_back() {
    for faults in [OFF, Faults { off: &[NODE, 0], ..NONE }, Faults { paused: &[4], ..OFF }] {
        let mut cluster = Cluster::healthy();
        let after = cluster.run(3, faults).unwrap();
        assert!((1250..=2250).contains(&after.as_millis()), "{after:?}");
        let verdict = cluster.verdict(NODE);
        cluster.run(400, faults);
        assert_eq!(cluster.verdict(NODE), verdict);
        cluster.run(1, NONE);
        assert!(cluster.verdicts.is_empty());
    }
}

#[test]
fn a_verdict_tells_the_last_heartbeat_apart_from_the_last_answer() {
    let mut cluster = Cluster::healthy();
    cluster.run(10, Faults { paused: &[NODE], ..NONE });
    cluster.run(3, OFF).unwrap();
    let verdict = cluster.verdict(NODE).unwrap();
    assert!(verdict.since() - verdict.last_sign() > Duration::from_secs(9));
}

#[test]
fn a_lost_server_is_unreachable_too() {
    let mut cluster = Cluster::healthy();
    cluster.run(3, Faults { off: &[0], ..NONE });
    assert!(cluster.verdict(0).unwrap().is_unreachable());
}

#[test]
fn unclear_evidence_makes_no_machine_unreachable() {
    let cases = [
        ("its agent hangs", Faults { paused: &[NODE], ..NONE }, true),
        ("only workers reach it", Faults { cut: &SERVERS, ..NONE }, true),
        ("only one server reaches it", Faults { cut: &[0, 1, 4, 5], ..NONE }, true),
        ("one server misses it", Faults { cut: &[0, 4, 5], ..NONE }, false),
        ("most servers are paused", Faults { paused: &[0, 1], ..OFF }, true),
        ("all servers are paused", Faults { paused: &SERVERS, ..NONE }, false),
        ("everything is paused", Faults { paused: &[0, 1, 2, 3, 4, 5], ..NONE }, false),
    ];
    for (case, faults, is_overdue) in cases {
        for seconds in [5, 20, 45] {
            let mut cluster = Cluster::healthy();
            assert_eq!(cluster.run(seconds, faults), None, "{case}");
            assert_eq!(cluster.verdict(NODE).is_some(), is_overdue, "{case}");
            assert_eq!(cluster.run(3, NONE), None, "{case}");
            assert!(cluster.verdicts.is_empty(), "{case}");
        }
    }
}

#[test]
fn a_machine_that_loses_both_agent_and_rules_is_unreachable_but_never_for_long() {
    let flushed = Faults { answers_canaries: true, ..NONE };
    let stopped = Faults { paused: &[NODE], ..NONE };
    let rebooted = Faults { paused: &[NODE], ..flushed };
    for (case, drops_canaries, before, faults, expected) in [
        ("it reboots", true, NONE, rebooted, true),
        ("a server is off too", true, NONE, Faults { off: &[0], ..rebooted }, true),
        ("one server sees it", true, NONE, Faults { cut: &[0, 1], ..rebooted }, false),
        ("its agent restarts", true, NONE, stopped, false),
        ("its rules are flushed", true, NONE, flushed, false),
        ("a router answers for it", true, flushed, rebooted, false),
        ("its agent has no such rule", false, NONE, rebooted, false),
    ] {
        // The fault begins at each second between two canaries.
        for seconds in 8..14 {
            let mut cluster = Cluster::healthy();
            cluster.work = Some(WorkStatus { drops_canaries, ..WorkStatus::default() });
            cluster.run(seconds, before);
            assert_eq!(cluster.run(3, faults).is_some(), expected, "{case}");
            assert_eq!(cluster.run(10, faults).is_some(), expected, "{case}");
            if expected {
                let age = cluster.now - cluster.verdict(NODE).unwrap().since();
                assert!(age < Duration::from_secs(2), "{case}: pods would be deleted early");
                let silence = cluster.now - cluster.verdict(NODE).unwrap().last_sign();
                assert!(silence > Duration::from_secs(10), "{case}: no Lease could contradict it");
            }
            cluster.run(1, NONE);
            assert_eq!(cluster.run(3, stopped), None, "{case}");
        }
    }
}

#[test]
fn probes_that_a_firewall_drops_do_not_count() {
    let mut cluster = Cluster::healthy();
    let firewall = Faults { drops_probes: true, ..NONE };
    cluster.run(15, firewall);
    assert_eq!(cluster.servers[0].0.unprobed().count(), 6);
    assert_eq!(cluster.run(20, Faults { paused: &[NODE], ..firewall }), None);
}

#[test]
fn a_node_that_only_one_peer_reaches_leaves_service_but_keeps_its_pods() {
    let mut cluster = Cluster::healthy();
    let cut = Faults { cut: &[0, 1, 2, 4], ..NONE };
    assert_eq!(Cluster::healthy().run(20, cut), None, "an agent that reports no work stays");
    cluster.work = Some(WorkStatus::default());
    cluster.run(1, NONE);
    assert_eq!(cluster.run(5, cut), None);
    for faults in [cut, Faults { paused: &[5], ..cut }] {
        cluster.run(45, faults);
        let verdict = cluster.verdict(NODE).unwrap();
        assert!(verdict.is_unreachable() && cluster.now - verdict.since() < Duration::from_secs(2));
    }
}

#[test]
fn a_stall_of_the_servers_begins_the_silence_again() {
    let mut cluster = Cluster::healthy();
    cluster.run(3, OFF);
    cluster.run(20, Faults { paused: &SERVERS, ..OFF });
    let resumed = cluster.now;
    cluster.run(3, OFF).unwrap();
    assert!(cluster.verdict(NODE).unwrap().since() >= resumed);
}

#[test]
fn a_node_without_heartbeats_is_overdue_until_it_is_deleted() {
    let mut cluster = Cluster::healthy();
    let since = cluster.now;
    for (names, expected) in [(["9"], Some(NodeReachability::Overdue { since })), (["3"], None)] {
        for (observer, _) in &mut cluster.servers {
            observer.set_nodes(&names.map(str::to_owned).into(), cluster.now);
        }
        cluster.run(5, NONE);
        assert_eq!(cluster.verdict(9), expected);
    }
}

#[test]
fn the_return_of_a_peer_begins_the_silence_again() {
    let mut cluster = Cluster::healthy();
    cluster.run(10, Faults { off: &[NODE, 4], ..NONE });
    let returned = cluster.now;
    cluster.run(4, OFF);
    assert!(
        matches!(cluster.verdict(NODE), Some(NodeReachability::Unreachable { since, .. }) if since >= returned)
    );
}

#[test]
fn a_delayed_heartbeat_of_a_peer_does_not_hide_a_loss_for_good() {
    let start = Instant::now();
    let mut observer = Observer::new(start);
    let [lost, peer] = [1_u8, 2].map(|last| IpAddr::from([10, 0, 0, last]));
    for round in 0..30_u32 {
        let now = start + Duration::from_millis(500) * round;
        if round <= 4 {
            observer.heartbeat(
                "lost",
                HeartbeatContent { address: lost, is_server: false, echoes: &[] },
                now,
            );
        }
        // The heartbeat of round 5 arrives in round 15.
        if !(5..15).contains(&round) {
            let missed = if round <= 15 { 0 } else { round - 5 };
            let echoes = [Echo { address: lost, silent_ms: 500 * (missed + 1), missed }];
            observer.heartbeat(
                "peer",
                HeartbeatContent { address: peer, is_server: false, echoes: &echoes },
                now,
            );
        }
        observer.tick(now);
    }
    assert!(observer.report().suspects["lost"].lost_by_peer);
}

#[test]
fn reported_work_reaches_the_leader_until_the_node_is_overdue() {
    let starting = WorkStatus { has_unreported_pods: true, ..WorkStatus::default() };
    let silent = |runtime_silent_ms| WorkStatus { runtime_silent_ms, ..WorkStatus::default() };
    let impaired = |cluster: &Cluster| {
        let previous = ImpairedNodes::default();
        judge_work(&cluster.reports, &|members| members.len() >= 2, &previous, cluster.now)
    };
    let paused = Faults { paused: &[NODE], ..NONE };
    for (status, expected) in [
        (None, None),
        (Some(silent(29_000)), None),
        (Some(silent(30_000)), Some([Impairment::SilentRuntime].into())),
        (Some(starting), Some([Impairment::UnreportedPods].into())),
    ] {
        let mut cluster = Cluster::healthy();
        let name = NODE.to_string();
        cluster.servers[1].0.record_work(&name, status);
        cluster.run(3, paused);
        assert!(cluster.verdict(NODE).is_some());
        assert_eq!(impaired(&cluster).get(&name), expected.as_ref(), "{status:?}");
        cluster.run(3, paused);
        assert!(impaired(&cluster).is_empty());
    }
}

#[test]
fn late_nodes_take_turns_in_being_probed_unless_their_machines_are_silent() {
    let started = Instant::now();
    let mut observer = Observer::new(started);
    for host in 0..200 {
        let content = HeartbeatContent { address: address(host), is_server: false, echoes: &[] };
        observer.heartbeat(&host.to_string(), content, started);
    }
    assert_eq!(observer.tick(started).len(), 200);
    observer.record_probes(vec![Echo { address: address(NODE), silent_ms: 0, missed: 1 }]);
    let mut probed = BTreeSet::new();
    for tick in 3..7 {
        let targets = observer.tick(started + TICK * tick);
        assert_eq!(targets.len(), 65);
        assert!(targets.contains(&address(NODE)));
        probed.extend(targets);
    }
    assert_eq!(probed.len(), 200);
}
