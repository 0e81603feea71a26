//! Everything that was observed in a run. Invariants and the report are pure functions of it.

mod control_plane;
mod keys;
mod objects;
mod outage;
#[cfg(test)]
pub(crate) mod text;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    control_plane::{Budget, LeaderLeases, Owners},
    keys::{Api, Delivery, Item, Items, Operation, Outcome, Request, Revision, Watch},
    objects::{Node, Objects, Pod, Service},
    outage::{Expect, Outage, failure_periods},
    usage::{Resource, Usage},
};

/// Time since the start of the run.
pub(crate) type Seconds = f64;

/// By how much a restore or a recovery raises the revision.
pub(crate) const RESTORE_INCREMENT: Revision = 1_000_000_000;

/// The number of restores and recoveries so far. Each may undo what was seen before it.
pub(crate) type Generation = u64;

/// The generation in which a revision was written.
pub(crate) fn generation(revision: Revision) -> Generation {
    revision / RESTORE_INCREMENT
}

/// The workloads that use the cluster during a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Workloads {
    /// Clients of all APIs, and work for controllers and kubelets.
    #[default]
    All,
    /// Steady requests to a Deployment, and a few writes to the store.
    Requests,
    /// Like `Requests`, plus a fenced StatefulSet on a shared volume.
    Fenced,
}

/// The observations of a run. Each list is in the order in which they were complete.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) servers: Vec<String>,
    /// All nodes, including nodes that are servers.
    pub(crate) workers: Vec<String>,
    /// Whether the cluster has a witness. The witness is not listed in `servers`.
    pub(crate) has_witness: bool,
    pub(crate) workloads: Workloads,
    /// Whether the run has a pool of addresses and samples the health of nodes.
    pub(crate) has_partial_faults: bool,
    /// When the workloads were first healthy, and when they stopped.
    pub(crate) began: Seconds,
    pub(crate) ended: Seconds,
    pub(crate) faults: Vec<Injected>,
    pub(crate) operations: Vec<Operation>,
    pub(crate) watches: Vec<Watch>,
    /// Revisions that the cluster was set back to. Writes after them are lost on purpose.
    pub(crate) restores: Vec<Revision>,
    pub(crate) leases: Vec<Lease>,
    pub(crate) locks: Vec<Lock>,
    pub(crate) members: Vec<Member>,
    /// Hashes of the state, by revision and server.
    pub(crate) hashes: BTreeMap<Revision, BTreeMap<String, u32>>,
    pub(crate) objects: Vec<Objects>,
    pub(crate) leader_leases: Vec<LeaderLeases>,
    pub(crate) budgets: Vec<Budget>,
    pub(crate) owners: Vec<Owners>,
    /// When the operator first asked to remove its finalizer, by UID.
    pub(crate) finalized: BTreeMap<String, Seconds>,
    /// The containers that ran on all workers.
    pub(crate) containers: Vec<(Seconds, Vec<Container>)>,
    /// The largest size of each server's data directory in megabytes, and the time of that peak.
    pub(crate) disks: BTreeMap<String, (Seconds, u64)>,
    /// Requests to the Service, by the path that they took.
    pub(crate) probes: BTreeMap<String, Vec<Probe>>,
    pub(crate) node_health: Vec<NodeHealth>,
    /// The usage before each step and after the last, if the scenario checks for leaks.
    pub(crate) usage: Vec<Usage>,
    /// The UIDs of the pods that the light workloads have asked to delete.
    pub(crate) deleted_pods: BTreeSet<String>,
    /// How many records the StatefulSet had on its volume.
    pub(crate) records: Vec<(Seconds, u64)>,
    /// Short periods in which a node wrote to the shared volume.
    pub(crate) volume_writes: Vec<(Seconds, Seconds, String)>,
    /// Processes that ended without being asked to.
    pub(crate) exits: Vec<Exit>,
    /// What did not happen within the limit for recovery.
    pub(crate) timeouts: Vec<(Seconds, String)>,
    pub(crate) hosts: BTreeMap<String, HostSummary>,
}

impl History {
    /// Whether a fault with this effect was present at some time of the period.
    pub(crate) fn allows(&self, effect: Effect, from: Seconds, to: Seconds) -> bool {
        self.faults.iter().any(|fault| fault.effects.contains(&effect) && fault.overlaps(from, to))
    }

    /// The longest part of a period in which no write was acknowledged.
    pub(crate) fn longest_write_pause(&self, from: Seconds, to: Seconds) -> Seconds {
        let writes = self.operations.iter().filter(|operation| operation.written().is_some());
        let times = writes.map(|write| write.ended).filter(|time| (from..to).contains(time));
        let mut times: Vec<Seconds> = times.chain([from, to]).collect();
        times.sort_by(f64::total_cmp);
        times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
    }
}

/// What a fault may cause without that being a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// The process on its host exits.
    Exits,
    /// No write succeeds.
    NoQuorum,
    /// Pods are restarted or replaced.
    PodsReplaced,
    /// Requests to Services fail.
    RequestsFail,
    /// The member on its host returns to an earlier state.
    MemberSetBack,
}

/// A fault as it happened.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Injected {
    pub(crate) fault: String,
    pub(crate) hosts: Vec<String>,
    /// What the seed chose: a file, a rate, an offset.
    pub(crate) details: Vec<String>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) expect: Option<Expect>,
    pub(crate) began: Seconds,
    pub(crate) ended: Seconds,
    /// Time from the end of its step until everything worked again.
    pub(crate) recovery: Option<Seconds>,
    /// When the suite stopped waiting for the recovery.
    pub(crate) settled: Seconds,
}

impl Injected {
    /// Whether the fault, or the recovery from it, overlaps a period.
    pub(crate) fn overlaps(&self, from: Seconds, to: Seconds) -> bool {
        self.began <= to && from <= self.settled
    }
}

/// A lease of the store that has expired.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) ttl: Seconds,
    /// When the last successful renewal was sent.
    pub(crate) renewed: Seconds,
    /// When its key was first found missing.
    pub(crate) gone: Seconds,
}

/// A period in which a client could rely on having the lock.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) server: String,
    pub(crate) generation: Generation,
    /// When the response came.
    pub(crate) acquired: Seconds,
    /// When it asked to unlock, or its lease may have expired.
    pub(crate) released: Seconds,
}

/// The first process of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    pub(crate) pod: String,
    pub(crate) worker: String,
    pub(crate) pid: u32,
}

/// What a member said about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) at: Seconds,
    pub(crate) server: String,
    pub(crate) id: u64,
    pub(crate) is_leader: bool,
    /// The id of the leader, or 0 if the member knows none.
    pub(crate) leader: u64,
    pub(crate) is_learner: bool,
    pub(crate) term: u64,
    pub(crate) revision: Revision,
}

impl Member {
    /// Orders leaders. Terms begin again after a restore.
    pub(crate) fn leadership(&self) -> (Generation, u64, u64) {
        (generation(self.revision), self.term, self.leader)
    }
}

/// A request to the Service.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) began: Seconds,
    pub(crate) ended: Seconds,
    pub(crate) error: Option<String>,
}

/// What a load balancer outside the cluster sees of a node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeHealth {
    /// When the health check ended.
    pub(crate) at: Seconds,
    pub(crate) node: String,
    /// Whether `/healthz` on port 10256 succeeded.
    pub(crate) is_healthy: bool,
    /// Whether clients resolve the address of the pool to this node.
    pub(crate) holds_address: bool,
}

/// The end of a server or an agent.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Exit {
    pub(crate) at: Seconds,
    pub(crate) host: String,
    pub(crate) status: String,
    pub(crate) last_lines: Vec<String>,
}

/// A server or an agent at the end of the run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct HostSummary {
    /// Lines of its log.
    pub(crate) panics: Vec<String>,
    pub(crate) peak_memory_megabytes: u64,
}
