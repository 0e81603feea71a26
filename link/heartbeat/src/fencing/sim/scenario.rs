//! The faults of a run, drawn from its seed.

use std::collections::BTreeSet;

use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};

use super::{SEEDS, Time};
use crate::fencing::Voters;

/// The number of members. The first three start as voters, and the others as learners.
pub(super) const MEMBERS: u64 = 6;
/// The time of the fault. It is late enough that the promise which a server assumes for every node
/// at its start has expired.
pub(super) const FAULT_AT: Time = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    ChangeOfVoters,
    Healing,
    /// The node does not return.
    Loss,
    OlderAgent,
    Random,
    /// All voters are lost, and one member goes on alone.
    Recovery,
    RestartedServer,
    /// Each process restarts in turn, while the voters change.
    Upgrade,
}

pub(super) enum Fault {
    /// From now on the node reaches only these servers.
    Reach(BTreeSet<u64>),
    DelayAnswers(Time),
    StopAgent,
    StartAgent,
    PowerOff,
    StopServer(u64),
    StartServer(u64),
    /// A membership entry arrives in a member's log.
    Append(u64, Voters),
}

pub(super) fn first_voters() -> Voters {
    Voters { index: 1, sets: vec![(0..3).collect()] }
}

pub(super) fn all() -> BTreeSet<u64> {
    (0..MEMBERS).collect()
}

/// Returns `count` random members with ids below `of`.
fn some(count: usize, of: u64, rng: &mut StdRng) -> BTreeSet<u64> {
    (0..of).sample(rng, count).into_iter().collect()
}

pub(super) fn faults(kind: Kind, seed: u64, rng: &mut StdRng) -> Vec<(Time, Fault)> {
    let cut = (FAULT_AT, Fault::Reach(BTreeSet::new()));
    let heal = |after: Time| (FAULT_AT + after, Fault::Reach(all()));
    match kind {
        // The factor has no divisor in common with SEEDS, so it only shuffles the moments.
        Kind::Healing => vec![cut, heal(14_000 + seed * 101 % SEEDS * 20)],
        Kind::OlderAgent => vec![cut],
        Kind::Loss => match seed % 5 {
            0 => vec![cut],
            1 => vec![(FAULT_AT, Fault::Reach(some(1, 3, rng)))],
            2 => vec![(FAULT_AT, Fault::StopAgent)],
            3 => vec![(FAULT_AT, Fault::PowerOff), (FAULT_AT, Fault::StopServer(0))],
            _ => vec![(10_000, Fault::DelayAnswers(rng.random_range(0..12_000))), cut],
        },
        Kind::RestartedServer => vec![
            (0, Fault::Reach(some(2, 3, rng))),
            cut,
            (
                FAULT_AT + rng.random_range(0..18_000_u64),
                Fault::StartServer(rng.random_range(0..3)),
            ),
            heal(rng.random_range(10_000..40_000)),
        ],
        Kind::ChangeOfVoters => {
            let reached = some(2, 3, rng);
            let lagging = reached.iter().copied().filter(|_| rng.random_bool(0.5)).collect();
            let mut faults = changes_of_voters(&lagging, rng);
            faults.push((0, Fault::Reach(reached)));
            faults
        }
        Kind::Recovery => {
            let alone = Voters { index: 2, sets: vec![BTreeSet::from([3])] };
            vec![
                (0, Fault::Reach((0..3).collect())),
                (FAULT_AT, Fault::StopServer(0)),
                (FAULT_AT, Fault::StopServer(1)),
                (FAULT_AT, Fault::StartServer(3)),
                (FAULT_AT, Fault::Append(3, alone)),
                heal(rng.random_range(10_000..30_000)),
            ]
        }
        Kind::Upgrade => {
            let mut faults = changes_of_voters(&BTreeSet::new(), rng);
            for member in 0..MEMBERS {
                faults.push((5_000 + member * 6_000, Fault::StopServer(member)));
                faults.push((10_000 + member * 6_000, Fault::StartServer(member)));
            }
            faults.push((42_000, Fault::StopAgent));
            faults.push((42_000 + rng.random_range(1..13_000_u64), Fault::StartAgent));
            faults
        }
        Kind::Random => {
            let mut faults = changes_of_voters(&some(1, MEMBERS, rng), rng);
            faults.extend((0..10).map(|_| (rng.random_range(0..55_000), any_fault(rng))));
            faults
        }
    }
}

fn any_fault(rng: &mut StdRng) -> Fault {
    let member = rng.random_range(0..MEMBERS);
    let count = rng.random_range(0..5_usize);
    match rng.random_range(0..12_u32) {
        0..3 => Fault::Reach(some(count, MEMBERS, rng)),
        3 => Fault::Reach(all()),
        4 => Fault::DelayAnswers(rng.random_range(0..16_000)),
        5 => Fault::StopAgent,
        6 => Fault::PowerOff,
        7..10 => Fault::StartAgent,
        10 => Fault::StopServer(member),
        _ => Fault::StartServer(member),
    }
}

/// Returns up to three changes of voters by joint consensus: an entry with both sets, then an entry
/// with the new set. Like Raft, it leaves out the first if all majorities of the two sets overlap. Each
/// entry waits until the previous entry is committed.
fn changes_of_voters(lagging: &BTreeSet<u64>, rng: &mut StdRng) -> Vec<(Time, Fault)> {
    let mut faults = Vec::new();
    let mut voters = first_voters();
    let mut now = FAULT_AT;
    for _ in 0..rng.random_range(1..=3_u32) {
        let count = rng.random_range(1..=5_usize);
        let old = voters.sets[0].clone();
        let new = some(count, MEMBERS, rng);
        let always_overlap = old.len() / 2 + new.len() / 2 + 2 > old.union(&new).count();
        // Earlier releases write both entries in any case.
        let is_joint = !always_overlap || rng.random_bool(0.5);
        let joint = is_joint.then(|| vec![old, new.clone()]);
        for sets in joint.into_iter().chain([vec![new]]) {
            voters = Voters { index: voters.index + 1, sets };
            let mut arrivals: Vec<Time> = Vec::new();
            for member in 0..MEMBERS {
                let lag: Time = if lagging.contains(&member) { 25_000 } else { 0 };
                let time = now + lag + rng.random_range(1..300_u64);
                faults.push((time, Fault::Append(member, voters.clone())));
                arrivals.push(time);
            }
            let is_committed =
                |time: &Time| voters.has_majority(|member| arrivals[member as usize] <= *time);
            now = arrivals.iter().copied().filter(is_committed).min().unwrap();
        }
    }
    faults
}
