//! One simulation run: a queue of events, and how the node, the leaders and the store handle each
//! event.
//!
//! Each round of queries belongs to a different leader. Rounds overlap, and the store accepts the
//! writes of all rounds in any order and without a quorum, which is more than Raft allows.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    Bug, Time,
    scenario::{self, Fault, Kind, MEMBERS},
    servers::{Clock, NODE, Server},
};
use crate::fencing::{BootTime, Collector, Countdown, Promise, Report, judge};

const END: Time = 60_000;
/// How long stopping a pod takes. Together with the fencing guard's period and clock drift, this is
/// just within the margin.
const STOP_TAKES: Time = 2_850;
const GUARD_PERIOD: Time = 100;
const QUICK: Time = 20;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The node wrote to the volume after the pod was deleted.
    pub(super) ran_twice: bool,
    pub(super) replaced_at: Option<Time>,
    /// Whether the pod runs on its original node.
    pub(super) is_running: bool,
    /// How often the fencing guard has stopped the pod.
    pub(super) stops: u32,
}

enum Event {
    Fault(Fault),
    Node(NodeEvent),
    /// An event of a leader, with the id of its round.
    Leader(Time, LeaderEvent),
}

enum NodeEvent {
    Tick,
    Guard,
    Heartbeat {
        member: u64,
        agent: Collector,
        sent: BootTime,
    },
    HeartbeatResponse {
        agent: Collector,
        sent: BootTime,
        promise: Promise,
    },
    /// The store commits the record that the guard is armed.
    Commit {
        nonce: Time,
    },
    Response {
        nonce: Time,
    },
}

enum LeaderEvent {
    Begin,
    Ask { member: u64 },
    ReadRevision,
    Judge,
    Delete { version: u64 },
}

#[derive(Default)]
struct Round {
    before: Vec<Report>,
    revision: Option<u64>,
    after: Vec<Report>,
}

#[derive(Default)]
struct Node {
    agent: Option<Collector>,
    countdown: Countdown,
    /// The nonce under which the guard holds the pod.
    guarded: Option<Time>,
    /// When a pod that is being stopped has made its last write.
    writes_until: Time,
}

struct World {
    rng: StdRng,
    bug: Option<Bug>,
    now: Time,
    events: BTreeMap<Time, Vec<Event>>,
    servers: Vec<Server>,
    rounds: BTreeMap<Time, Round>,
    node: Node,
    clock: Clock,
    reached: BTreeSet<u64>,
    answer_delay: Time,
    question_delay_max: Time,
    commit_delay_max: Time,
    /// The version of the pod, which is the store's only object; 0 until the pod is armed.
    version: u64,
    outcome: Outcome,
}

pub(super) fn run(kind: Kind, seed: u64, bug: Option<Bug>) -> Outcome {
    let mut rng = StdRng::seed_from_u64(seed);
    let faults = scenario::faults(kind, seed, &mut rng);
    let mut delay_max = || if kind != Kind::Loss && rng.random_bool(0.5) { 3_000 } else { QUICK };
    let question_delay_max = delay_max();
    let commit_delay_max = delay_max();
    let is_older = kind == Kind::OlderAgent;
    let mut world = World {
        servers: (0..MEMBERS).map(|member| Server::new(member, bug, &mut rng)).collect(),
        clock: Clock::new(&mut rng),
        rng,
        bug,
        now: 0,
        events: BTreeMap::new(),
        rounds: BTreeMap::new(),
        node: Node { agent: (!is_older).then(Collector::default), ..Node::default() },
        reached: scenario::all(),
        answer_delay: 0,
        question_delay_max,
        commit_delay_max,
        version: 0,
        outcome: Outcome { is_running: is_older, ..Outcome::default() },
    };
    for (time, fault) in faults {
        world.after(time, Event::Fault(fault));
    }
    world.within(500, Event::Node(NodeEvent::Tick));
    world.within(GUARD_PERIOD, Event::Node(NodeEvent::Guard));
    world.within(500, Event::Leader(0, LeaderEvent::Begin));
    while let Some((time, events)) = world.events.pop_first().filter(|(time, _)| *time < END) {
        world.now = time;
        events.into_iter().for_each(|event| world.handle(event));
    }
    world.outcome
}

impl World {
    fn after(&mut self, delay: Time, event: Event) {
        self.events.entry(self.now + delay).or_default().push(event);
    }

    fn within(&mut self, delay_max: Time, event: Event) {
        let delay = self.rng.random_range(0..delay_max);
        self.after(delay, event);
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Fault(fault) => self.inject(fault),
            Event::Node(event) => self.on_node(event),
            Event::Leader(round, event) => self.on_leader(round, &event),
        }
        let writes = self.outcome.is_running || self.now < self.node.writes_until;
        self.outcome.ran_twice |= writes && self.outcome.replaced_at.is_some();
    }

    fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Reach(members) => self.reached = members,
            Fault::DelayAnswers(delay) => self.answer_delay = delay,
            Fault::StopAgent => self.node.agent = None,
            Fault::StartAgent => self.node.agent = Some(Collector::default()),
            Fault::PowerOff => {
                self.node = Node::default();
                self.clock = Clock::new(&mut self.rng);
                self.outcome.is_running = false;
            }
            Fault::StopServer(member) => self.servers[member as usize].stop(),
            Fault::StartServer(member) => self.servers[member as usize].start(&mut self.rng),
            Fault::Append(member, voters) => self.servers[member as usize].append(voters),
        }
    }

    fn on_node(&mut self, event: NodeEvent) {
        let now = self.clock.at(self.now);
        match event {
            NodeEvent::Tick => {
                self.after(500, Event::Node(NodeEvent::Tick));
                let Some(agent) = self.node.agent.clone() else { return };
                for member in self.reached.clone() {
                    let heartbeat =
                        NodeEvent::Heartbeat { member, agent: agent.clone(), sent: now };
                    self.within(QUICK, Event::Node(heartbeat));
                }
            }
            NodeEvent::Heartbeat { member, agent, sent } => {
                if let Some(promise) = self.servers[member as usize].promise(NODE, self.now) {
                    let answer = NodeEvent::HeartbeatResponse { agent, sent, promise };
                    self.after(self.answer_delay, Event::Node(answer));
                }
            }
            NodeEvent::HeartbeatResponse { agent, sent, promise } => {
                agent.record(if self.has(Bug::CountsFromAnswer) { now } else { sent }, promise);
            }
            NodeEvent::Guard => {
                self.after(GUARD_PERIOD, Event::Node(NodeEvent::Guard));
                self.guard(now);
            }
            NodeEvent::Commit { nonce } => {
                if self.outcome.replaced_at.is_none() {
                    self.version += u64::from(self.version == 0 || !self.has(Bug::StartsAfterRead));
                    self.within(self.commit_delay_max, Event::Node(NodeEvent::Response { nonce }));
                }
            }
            NodeEvent::Response { nonce } => {
                self.outcome.is_running |= self.node.guarded == Some(nonce);
            }
        }
    }

    fn guard(&mut self, now: BootTime) {
        let offered = self.node.agent.as_ref().and_then(|agent| *agent.deadlines().borrow());
        if self.node.countdown.advance(now, offered) {
            self.node.guarded = None;
            if std::mem::take(&mut self.outcome.is_running) {
                let excess = if self.has(Bug::SlowGuard) { 500 } else { 0 };
                self.node.writes_until = self.now + STOP_TAKES + excess;
                self.outcome.stops += 1;
            }
        }
        if self.node.guarded.is_none() && self.node.countdown.is_running(now) {
            let nonce = self.now;
            self.node.guarded = Some(nonce);
            self.within(self.commit_delay_max, Event::Node(NodeEvent::Commit { nonce }));
        }
    }

    fn on_leader(&mut self, id: Time, event: &LeaderEvent) {
        match *event {
            LeaderEvent::Begin if self.outcome.replaced_at.is_some() => {}
            LeaderEvent::Begin => {
                self.after(400, Event::Leader(id + 400, LeaderEvent::Begin));
                self.ask(id, LeaderEvent::ReadRevision);
                // Other nodes join and leave, which makes servers forget silent nodes.
                let member = self.rng.random_range(0..self.servers.len());
                self.servers[member].promise(&id.to_string(), self.now);
            }
            LeaderEvent::Ask { member } => {
                let report = self.servers[member as usize].report(self.now);
                let round = self.rounds.entry(id).or_default();
                match round.revision {
                    None => round.before.extend(report),
                    Some(_) => round.after.extend(report),
                }
            }
            LeaderEvent::ReadRevision => {
                let round = self.rounds.entry(id).or_default();
                round.revision = Some(self.version);
                if round.before.iter().any(|report| !report.silent.is_empty()) {
                    self.ask(id, LeaderEvent::Judge);
                }
            }
            LeaderEvent::Judge => self.decide(id),
            LeaderEvent::Delete { version } => {
                if version == self.version || self.has(Bug::DeletesAnyVersion) {
                    self.outcome.replaced_at.get_or_insert(self.now);
                }
            }
        }
    }

    fn ask(&mut self, id: Time, next: LeaderEvent) {
        for member in 0..MEMBERS {
            self.within(self.question_delay_max, Event::Leader(id, LeaderEvent::Ask { member }));
        }
        self.after(self.question_delay_max, Event::Leader(id, next));
    }

    fn decide(&mut self, id: Time) {
        let round = self.rounds.remove(&id).unwrap();
        let after = if self.has(Bug::AsksOnce) { &round.before } else { &round.after };
        let findings = judge(&round.before, round.revision.unwrap(), after);
        let version = self.version;
        let is_armed = version > 0 || self.has(Bug::IgnoresRecord);
        if is_armed && findings.get(NODE).is_some_and(|finding| finding.has_lapsed_since(version)) {
            self.within(self.commit_delay_max, Event::Leader(id, LeaderEvent::Delete { version }));
        }
    }
}
