//! The outage that users saw during a fault, and the outage that a scenario expects.

use std::{fmt, ops::Range};

use serde::{Deserialize, Serialize};

use super::{Effect, History, Injected, Objects, Probe, Seconds};

/// A response that is slower than this counts as a failure. A request to a lost pod may succeed
/// when TCP tries again, which is after a second at the earliest.
const PATIENCE: Seconds = 1.0;
/// Failures that are at most this far apart belong to one period, because a node with one wrong
/// endpoint still answers most requests.
const FAILURE_GAP_MAX: Seconds = 3.0;
/// A pause in writes that is shorter than this may be an election, and shows no loss of the quorum.
const ELECTION_MAX: Seconds = 5.0;

impl Probe {
    fn has_failed(&self) -> bool {
        self.error.is_some() || self.ended - self.began >= PATIENCE
    }
}

/// Returns the periods in which requests kept failing, by the times at which they were sent.
pub(crate) fn failure_periods<'a>(probes: impl Iterator<Item = &'a Probe>) -> Vec<Range<Seconds>> {
    let failed = probes.filter(|probe| probe.has_failed());
    let mut times: Vec<Seconds> = failed.map(|probe| probe.began).collect();
    times.sort_by(f64::total_cmp);
    let periods = times.chunk_by(|earlier, later| later - earlier <= FAILURE_GAP_MAX);
    periods.map(|period| period[0]..period[period.len() - 1]).collect()
}

/// The expected reaction of the cluster to a node fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Expect {
    /// Requests and pods move to other nodes within seconds.
    Failover,
    /// The fenced pod moves to another node.
    Takeover,
    /// No pod is deleted.
    PodsStay,
    /// No pod is deleted, and no node is marked as lost before its Lease has run out.
    NoVerdict,
    /// The node is marked as lost when its Lease has run out, and nothing happens sooner.
    Lease,
    /// A partial fault does no more harm than a lost machine, while pods are steadily replaced.
    Contained,
}

/// The timeline of an outage. Times are from the beginning of the fault, and absent if the event
/// did not happen.
#[derive(Debug, Serialize)]
pub(crate) struct Outage {
    fault: String,
    hosts: Vec<String>,
    seconds: Seconds,
    /// The number of requests to hosts that the fault did not hit.
    pub(crate) requests: usize,
    failed_requests: usize,
    /// The total length of the periods in which requests kept failing.
    pub(crate) failing_seconds: Seconds,
    /// When the last failed request was sent.
    pub(crate) last_failure: Option<Seconds>,
    /// When the first node was marked as lost.
    pub(crate) marked: Option<Seconds>,
    /// When the first pod was deleted.
    pub(crate) deleted: Option<Seconds>,
    /// When the Deployment had all its pods ready on other hosts.
    pub(crate) replaced: Option<Seconds>,
    /// When the StatefulSet's pod was ready on another host.
    pub(crate) taken_over: Option<Seconds>,
}

impl Outage {
    pub(crate) fn new(history: &History, fault: &Injected) -> Outage {
        let is_hit = |path: &str| fault.hosts.iter().any(|host| path.ends_with(host.as_str()));
        let paths = history.probes.iter().filter(|(path, _)| !is_hit(path));
        let probes = paths.flat_map(|(_, probes)| probes);
        let probes: Vec<&Probe> =
            probes.filter(|probe| fault.overlaps(probe.began, probe.began)).collect();
        let failed = probes.iter().filter(|probe| probe.has_failed());
        let periods = failure_periods(probes.iter().copied());

        let none = Objects::default();
        let before = history.objects.iter().rfind(|all| all.at < fault.began).unwrap_or(&none);
        let first = |holds: &dyn Fn(&Objects) -> bool| {
            let mut during = history.objects.iter().filter(|all| fault.overlaps(all.at, all.at));
            during.find(|all| holds(all)).map(|all| all.at - fault.began)
        };
        let moved = |app: &str| {
            let elsewhere = |all: &Objects| {
                all.ready(app).filter(|pod| !fault.hosts.contains(&pod.node)).count()
            };
            let wanted = before.ready(app).count();
            first(&|all| elsewhere(all) >= wanted).filter(|_| elsewhere(before) < wanted)
        };
        let is_replaced_by_suite = |uid: &str| {
            fault.expect == Some(Expect::Contained) && history.deleted_pods.contains(uid)
        };
        let lacks_pod = |all: &Objects| {
            let mut pods = before
                .pods
                .iter()
                .filter(|pod| !pod.is_deleting && !is_replaced_by_suite(&pod.uid));
            pods.any(|pod| !all.pods.iter().any(|now| now.uid == pod.uid && !now.is_deleting))
        };
        Outage {
            fault: fault.fault.clone(),
            hosts: fault.hosts.clone(),
            seconds: fault.ended - fault.began,
            requests: probes.len(),
            failed_requests: failed.clone().count(),
            failing_seconds: periods
                .iter()
                .fold(0.0, |sum, period| sum + period.end - period.start),
            last_failure: failed.map(|probe| probe.began - fault.began).reduce(f64::max),
            marked: first(&|all| all.nodes.iter().any(|node| !node.is_ready)),
            deleted: first(&lacks_pod),
            replaced: moved("web"),
            taken_over: moved("journal"),
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outage { fault, hosts, seconds, requests, failed_requests, .. } = self;
        write!(f, "{fault} of {} for {seconds:.0} s: ", hosts.join(", "))?;
        write!(f, "{failed_requests} of {requests} requests to other hosts failed or took 1 s")?;
        for (event, time) in [
            ("the last", self.last_failure),
            ("node marked", self.marked),
            ("pod deleted", self.deleted),
            ("replaced", self.replaced),
            ("fenced pod replaced", self.taken_over),
        ] {
            time.iter().try_for_each(|time| write!(f, ", {event} at {time:.1} s"))?;
        }
        Ok(())
    }
}

impl History {
    /// Returns the steps with `expect: contained`. The two faults of a pair are merged into one.
    pub(crate) fn contained_steps(&self) -> Vec<Injected> {
        let mut steps: Vec<Injected> = Vec::new();
        for fault in self.expecting(&[Expect::Contained]) {
            let Some(step) = steps.last_mut().filter(|step| fault.began < step.settled) else {
                steps.push(fault.clone());
                continue;
            };
            step.fault = format!("{} and {}", step.fault, fault.fault);
            step.hosts.extend_from_slice(&fault.hosts);
            step.effects.extend(&fault.effects);
            step.began = step.began.min(fault.began);
            step.ended = step.ended.max(fault.ended);
        }
        steps
    }

    /// Returns whether a fault was allowed to cost the quorum, and writes did stop.
    pub(crate) fn has_lost_quorum(&self, fault: &Injected) -> bool {
        fault.effects.contains(&Effect::NoQuorum)
            && self.longest_write_pause(fault.began, fault.settled) >= ELECTION_MAX
    }

    /// Returns the faults with one of these expectations.
    pub(crate) fn expecting(&self, wanted: &[Expect]) -> Vec<&Injected> {
        let is_wanted = |fault: &&Injected| {
            fault.expect.is_some_and(|expectation| wanted.contains(&expectation))
        };
        self.faults.iter().filter(is_wanted).collect()
    }
}
