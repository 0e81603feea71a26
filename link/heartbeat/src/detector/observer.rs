//! Tracks the heartbeats and probe results that one server has for each node.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    time::{Duration, Instant},
};

use super::{
    Report, Suspect, TARGETS_MAX,
    canary::Canaries,
    interval, peers,
    work::{NodeWork, RuleComparison},
};
use crate::{
    probe::{Echo, milliseconds},
    wire::WorkStatus,
};

/// A gap between ticks longer than this means that this server was stalled.
const STALL: Duration = Duration::from_secs(1);
/// The interval between probes of a machine whose heartbeats arrive on time. These probes establish
/// that the machine replies to ICMP at all.
const BASELINE: Duration = Duration::from_secs(5);
/// If probe replies stopped more than this long before the last heartbeat, a firewall is assumed,
/// and the missed probes do not count as a failure.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(12);
/// An agent that is silent for this long is replaced as a prober.
const PROBER_SILENCE_MAX: Duration = Duration::from_secs(15);
/// The probes of one tick for late nodes whose machines are not known to have fallen silent. If all
/// nodes are late, this server is the likely cause, and must not get more work.
const LATE_PROBES_MAX: usize = 64;
const MISSED_BY_SERVER: u32 = 3;
const MISSED_BY_PEER: u32 = 2;
/// How long to remember a silent agent that has no known Node object. On a witness, which has no
/// list of Nodes, this applies to all agents.
const MEMORY: Duration = Duration::from_secs(3600);

/// The content of a heartbeat.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatContent<'a> {
    pub address: IpAddr,
    /// Whether the agent runs in a server's process.
    pub is_server: bool,
    /// The results of the agent's probes.
    pub echoes: &'a [Echo],
}

#[derive(Clone, Copy)]
struct Probed {
    address: IpAddr,
    answered: Instant,
    missed: u32,
}

impl Probed {
    fn new(echo: &Echo, now: Instant) -> Option<Probed> {
        let answered = now.checked_sub(Duration::from_millis(echo.silent_ms.into()))?;
        Some(Probed { address: echo.address, answered, missed: echo.missed })
    }
}

struct Node {
    /// The time of the last heartbeat. It starts at the entry's creation, and is also reset after a
    /// stall of this server unless the node was already late.
    heard: Instant,
    /// When the current uninterrupted series of heartbeats began.
    in_contact_since: Instant,
    /// When the machine last replied to each peer, including peers that no longer probe it.
    reached: BTreeMap<String, Instant>,
    /// The machine's address from the latest heartbeat, or `None` before the first heartbeat.
    address: Option<IpAddr>,
    is_server: bool,
    is_listed: bool,
    next_probe: Instant,
    by_server: Option<Probed>,
    probers: Vec<String>,
    /// The machines that this node's agent has to probe.
    targets: Vec<IpAddr>,
    findings: Vec<Probed>,
    work: NodeWork,
    canaries: Canaries,
}

impl Node {
    fn new(now: Instant) -> Node {
        Node {
            heard: now,
            reached: BTreeMap::new(),
            in_contact_since: now,
            address: None,
            is_server: false,
            is_listed: false,
            next_probe: now,
            by_server: None,
            probers: Vec::new(),
            targets: Vec::new(),
            findings: Vec::new(),
            work: NodeWork::default(),
            canaries: Canaries::default(),
        }
    }

    fn is_late(&self, interval: Duration, now: Instant) -> bool {
        now - self.heard >= interval * 3 / 2
    }

    fn is_lost_by(&self, probed: &Probed, missed: u32) -> bool {
        probed.missed >= missed && self.heard - probed.answered <= ANSWER_AGE_MAX
    }
}

pub struct Observer {
    nodes: BTreeMap<String, Node>,
    ticked: Instant,
    assigned: Instant,
    /// The start of this server, or the end of its last stall.
    watching_since: Instant,
    rules: RuleComparison,
}

impl Observer {
    pub fn new(now: Instant) -> Observer {
        Observer {
            nodes: BTreeMap::new(),
            ticked: now,
            assigned: now,
            watching_since: now,
            rules: RuleComparison::default(),
        }
    }

    /// Returns the heartbeat interval that this server requests from agents.
    pub fn interval(&self) -> Duration {
        interval(self.nodes.len())
    }

    /// Returns how long a node may be silent before it counts as missing.
    fn limit(&self) -> Duration {
        self.interval() * 7 / 2
    }

    /// Updates the list of Nodes: forgets deleted Nodes, and starts tracking new Nodes so that they
    /// become overdue even if they never send a heartbeat.
    pub fn set_nodes(&mut self, names: &BTreeSet<String>, now: Instant) {
        self.nodes.retain(|name, node| !node.is_listed || names.contains(name));
        for name in names {
            self.nodes.entry(name.clone()).or_insert_with(|| Node::new(now)).is_listed = true;
        }
    }

    /// Records a heartbeat, and returns the machines that its agent is to probe.
    pub fn heartbeat(
        &mut self,
        name: &str,
        sign: HeartbeatContent<'_>,
        now: Instant,
    ) -> Vec<IpAddr> {
        let limit = self.limit();
        let node = self.nodes.entry(name.to_owned()).or_insert_with(|| Node::new(now));
        if node.address.replace(sign.address) != Some(sign.address) {
            node.by_server = None;
            node.canaries = Canaries::default();
            node.next_probe = now;
        }
        if now - node.heard >= limit {
            node.in_contact_since = now;
        }
        node.heard = now;
        node.is_server = sign.is_server;
        let asked = sign.echoes.iter().filter(|echo| node.targets.contains(&echo.address));
        node.findings = asked.filter_map(|echo| Probed::new(echo, now)).take(TARGETS_MAX).collect();
        node.targets.clone()
    }

    /// Records the work that a node has reported in its latest [heartbeat](Observer::heartbeat).
    pub fn record_work(&mut self, name: &str, status: Option<WorkStatus>) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.work.record(status);
            let drops_canaries = status.is_some_and(|status| status.drops_canaries);
            node.canaries.record_claim(drops_canaries, node.heard);
        }
    }

    /// Decides which nodes have stale rules. Call this after each tick.
    pub fn compare_rules(&mut self, has_quorum: bool) {
        let now = self.ticked;
        let lifetime = self.work_lifetime();
        let in_contact = self.nodes.values_mut().filter(|node| now - node.heard < lifetime);
        self.rules.mark(in_contact.map(|node| &mut node.work).collect(), has_quorum, now);
    }

    pub fn has_stale_rules(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| node.work.has_stale_rules)
    }

    /// Returns how long reported work counts. A node that falls silent is overdue before that, so
    /// it never looks healthy in between.
    fn work_lifetime(&self) -> Duration {
        self.limit() * 3
    }

    /// Detects stalls of this server, reassigns probers, and returns the machines to probe. Call
    /// this every [`TICK`](super::TICK).
    pub fn tick(&mut self, now: Instant) -> Vec<IpAddr> {
        let interval = self.interval();
        if now - self.ticked > STALL {
            // This server was stalled, and unread heartbeats may be waiting in its sockets. So the
            // timers restart for all nodes that were on time.
            self.watching_since = now;
            self.rules = RuleComparison::default();
            for node in self.nodes.values_mut().filter(|node| !node.is_late(interval, self.ticked))
            {
                node.heard = now;
            }
        }
        self.ticked = now;
        if now - self.assigned >= interval {
            self.nodes.retain(|_, node| node.is_listed || now - node.heard < MEMORY);
            self.assign_probers(now);
        }
        self.due_probes(interval, now)
    }

    fn due_probes(&mut self, interval: Duration, now: Instant) -> Vec<IpAddr> {
        let known = self.nodes.values_mut().filter(|node| node.address.is_some());
        let candidates = known.filter(|node| now >= node.next_probe || node.is_late(interval, now));
        let (certain, mut late): (Vec<_>, Vec<_>) = candidates.partition(|node| {
            now >= node.next_probe || node.by_server.is_some_and(|probed| probed.missed > 0)
        });
        late.sort_by_key(|node| node.next_probe);
        late.truncate(LATE_PROBES_MAX);
        let mut due = Vec::new();
        for node in certain.into_iter().chain(late) {
            node.next_probe = now + BASELINE;
            due.extend(node.address);
        }
        due.sort_unstable();
        due.dedup();
        due
    }

    /// Records the results of the probes of the last tick.
    pub fn record_probes(&mut self, echoes: Vec<Echo>) {
        let echoes: HashMap<IpAddr, Echo> =
            echoes.into_iter().map(|echo| (echo.address, echo)).collect();
        for node in self.nodes.values_mut() {
            if let Some(echo) = node.address.and_then(|address| echoes.get(&address)) {
                node.by_server = Probed::new(echo, self.ticked);
            }
        }
    }

    /// Returns the machines that also get a canary, among those that the last tick has returned.
    pub fn canary_targets(&self, due: &[IpAddr]) -> Vec<IpAddr> {
        let nodes = self.nodes.values().filter(|node| node.canaries.are_wanted());
        let addresses = nodes.filter_map(|node| node.address);
        addresses.filter(|address| due.binary_search(address).is_ok()).collect()
    }

    /// Records the results of the canaries of the last tick.
    pub fn record_canaries(&mut self, echoes: &[Echo]) {
        let results = echoes.iter().filter_map(|echo| Probed::new(echo, self.ticked));
        let answers: HashMap<IpAddr, Instant> =
            results.map(|probed| (probed.address, probed.answered)).collect();
        for node in self.nodes.values_mut() {
            if let Some(answered) = node.address.and_then(|address| answers.get(&address)) {
                node.canaries.record_answer(*answered, node.heard);
            }
        }
    }

    fn assign_probers(&mut self, now: Instant) {
        self.assigned = now;
        let live = |is_server: bool| -> Vec<&str> {
            let nodes = self.nodes.iter().filter(|(_, node)| {
                node.address.is_some()
                    && node.is_server == is_server
                    && now - node.heard < PROBER_SILENCE_MAX
            });
            nodes.map(|(name, _)| name.as_str()).collect()
        };
        let workers = live(false);
        let servers = live(true);
        let mut targets: HashMap<String, Vec<IpAddr>> = HashMap::new();
        let mut all = Vec::new();
        for (name, node) in &self.nodes {
            let probers: Vec<String> =
                peers::probers(name, &workers, &servers).into_iter().map(str::to_owned).collect();
            for prober in &probers {
                targets.entry(prober.clone()).or_default().extend(node.address);
            }
            all.push((probers, self.reached(node)));
        }
        for ((name, node), (probers, reached)) in self.nodes.iter_mut().zip(all) {
            node.probers = probers;
            node.reached = reached;
            node.targets = targets.remove(name).unwrap_or_default();
            node.targets.truncate(TARGETS_MAX);
        }
    }

    /// Returns the nodes whose machines did not reply to this server's probes even while they were
    /// sending heartbeats. Such a machine never counts as lost by this server.
    pub fn unprobed(&self) -> impl Iterator<Item = &str> {
        let nodes = self.nodes.iter().filter(|(_, node)| {
            node.address.is_some()
                && !node.by_server.is_some_and(|probed| node.is_lost_by(&probed, 0))
        });
        nodes.map(|(name, _)| name.as_str())
    }

    /// Returns a report of the nodes that are late or impaired. Times are measured up to the last
    /// tick, so that a stall of this server adds no suspects.
    pub fn report(&self) -> Report {
        let late = self.nodes.iter().filter(|(_, node)| node.is_late(self.interval(), self.ticked));
        let suspects = late.map(|(name, node)| (name.clone(), self.suspect(node))).collect();
        let impaired = self.nodes.iter().filter_map(|(name, node)| {
            let impairments = node.work.impairments();
            let is_recent = self.ticked - node.heard < self.work_lifetime();
            (is_recent && !impairments.is_empty()).then(|| (name.clone(), impairments))
        });
        Report { suspects, impaired: impaired.collect() }
    }

    /// Returns the report, extended by the leader's suspects that this server has never heard of.
    /// If they were left out, they would count as alive.
    pub fn report_on(&self, suspects: Vec<String>) -> Report {
        let mut report = self.report();
        let unheard = self.suspect(&Node::new(self.watching_since));
        let unknown = suspects.into_iter().filter(|name| !self.nodes.contains_key(name));
        report.suspects.extend(unknown.map(|name| (name, unheard)));
        report
    }

    /// Returns each prober of a node with its probe result.
    fn findings<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = (&'a Node, &'a Probed)> {
        node.probers.iter().filter_map(|name| self.finding(name, node))
    }

    fn finding(&self, prober: &str, node: &Node) -> Option<(&Node, &Probed)> {
        let peer = self.nodes.get(prober)?;
        Some((peer, peer.findings.iter().find(|probed| Some(probed.address) == node.address)?))
    }

    /// Returns when each peer last reached the node. A peer's latest result replaces its earlier
    /// results, because a delayed heartbeat makes a reply seem more recent than it was.
    fn reached(&self, node: &Node) -> BTreeMap<String, Instant> {
        let mut reached = node.reached.clone();
        reached.retain(|_, answered| node.heard - *answered <= ANSWER_AGE_MAX);
        for name in &node.probers {
            if let Some((_, probed)) = self.finding(name, node) {
                reached.insert(name.clone(), probed.answered);
            }
        }
        reached
    }

    fn suspect(&self, node: &Node) -> Suspect {
        let now = self.ticked;
        let limit = self.limit();
        let reached = self.reached(node).into_values().max().unwrap_or(node.heard);
        // A peer's missed probes do not count if another peer reached the machine much later. Then
        // only one network path has failed.
        let lost_by_peer = self.findings(node).any(|(peer, probed)| {
            now - peer.heard < limit
                && reached - probed.answered < limit
                && node.is_lost_by(probed, MISSED_BY_PEER)
        });
        let cut_off_peers = self.findings(node).filter(|(peer, probed)| {
            now - peer.heard < limit && node.is_lost_by(probed, MISSED_BY_PEER)
        });
        // An agent of release 0.3.0 reports no work, and is judged as it was there.
        let lost_by_most_peers =
            node.work.is_reported() && cut_off_peers.count() * 2 > node.probers.len();
        // The silence counts only from when the probers were last back in contact, because a
        // disconnected prober cannot have observed the machine.
        let contacts = self.findings(node).map(|(peer, _)| peer.in_contact_since);
        let mut last_sign =
            contacts.fold(node.heard.max(self.watching_since).max(reached), Instant::max);
        last_sign = node.by_server.map_or(last_sign, |probed| last_sign.max(probed.answered));
        Suspect {
            overdue_ms: milliseconds(now - node.heard),
            silent_ms: milliseconds(now - last_sign),
            limit_ms: milliseconds(limit),
            lost_by_server: node
                .by_server
                .is_some_and(|probed| node.is_lost_by(&probed, MISSED_BY_SERVER)),
            lost_by_peer,
            lost_by_most_peers,
            has_lost_rules: node.canaries.show_lost_rules(node.heard, now),
        }
    }
}
