//! What must hold in every run. Each invariant is a pure function of the history.

mod allocations;
mod availability;
mod budgets;
mod capacity;
mod changes;
mod containment;
mod disks;
mod failover;
mod fencing;
mod finalizers;
mod identities;
mod isolation;
mod jobs;
mod leaks;
mod leases;
mod linearizability;
mod liveness;
mod locks;
mod members;
mod owners;
mod pods;
mod processes;
mod requests;
mod staleness;
mod verdicts;
mod volumes;
mod watches;
mod witness;
mod writers;
mod writes;

use serde::Serialize;

use crate::history::{History, Seconds};

pub(crate) const ALL: &[Invariant] = &[
    writes::INVARIANT,
    linearizability::INVARIANT,
    watches::INVARIANT,
    isolation::INVARIANT,
    leases::INVARIANT,
    locks::INVARIANT,
    members::INVARIANT,
    availability::INVARIANT,
    fencing::INVARIANT,
    finalizers::INVARIANT,
    owners::INVARIANT,
    budgets::INVARIANT,
    allocations::INVARIANT,
    capacity::INVARIANT,
    pods::INVARIANT,
    identities::INVARIANT,
    jobs::INVARIANT,
    volumes::INVARIANT,
    requests::INVARIANT,
    failover::INVARIANT,
    verdicts::INVARIANT,
    containment::INVARIANT,
    staleness::INVARIANT,
    writers::INVARIANT,
    witness::INVARIANT,
    liveness::INVARIANT,
    processes::INVARIANT,
    disks::INVARIANT,
    leaks::INVARIANT,
];

/// A property of histories.
pub(crate) struct Invariant {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    /// How many observations it has to judge by.
    pub(crate) observations: fn(&History) -> usize,
    pub(crate) check: fn(&History) -> Vec<Violation>,
}

/// A place where an invariant does not hold.
#[derive(Debug, Serialize)]
pub(crate) struct Violation {
    pub(crate) at: Seconds,
    pub(crate) message: String,
    /// The observations that contradict each other.
    pub(crate) evidence: Vec<String>,
}

impl Violation {
    fn new(at: Seconds, message: String) -> Violation {
        Violation { at, message, evidence: Vec::new() }
    }

    fn with(mut self, evidence: impl IntoIterator<Item = impl ToString>) -> Violation {
        self.evidence.extend(evidence.into_iter().map(|line| line.to_string()));
        self
    }
}

/// Asserts that the first violation contains `expected`, or that there is none if it is empty.
#[cfg(test)]
#[track_caller]
fn assert_finds(invariant: &Invariant, history: &History, expected: &str) {
    let found = (invariant.check)(history);
    let is_right = match found.first() {
        Some(first) => !expected.is_empty() && first.message.contains(expected),
        None => expected.is_empty(),
    };
    assert!(is_right, "expected {expected:?}, found {found:#?} in {history:?}");
}
