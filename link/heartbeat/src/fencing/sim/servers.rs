//! The simulated servers, and the clock that each machine has.

use std::{collections::BTreeSet, time::Duration};

use rand::{RngExt, rngs::StdRng};

use super::{Bug, Time, scenario::first_voters};
use crate::fencing::{BootTime, Promise, Promises, Report, Voters};

pub(super) const NODE: &str = "node";

/// A machine's clock, which has its own origin and runs up to 0.1% too fast or too slow.
pub(super) struct Clock {
    origin: Time,
    micros_per_milli: u64,
}

impl Clock {
    pub(super) fn new(rng: &mut StdRng) -> Clock {
        Clock {
            origin: rng.random_range(0..100_000),
            micros_per_milli: rng.random_range(999..=1001),
        }
    }

    pub(super) fn at(&self, now: Time) -> BootTime {
        BootTime(Duration::from_micros((self.origin + now) * self.micros_per_milli))
    }
}

pub(super) struct Server {
    member: u64,
    bug: Option<Bug>,
    clock: Clock,
    /// The voters, as stored on the server's disk.
    voters: Voters,
    /// The promises in the server's memory, or `None` while the server is down.
    promises: Option<Promises>,
}

impl Server {
    pub(super) fn new(member: u64, bug: Option<Bug>, rng: &mut StdRng) -> Server {
        let promises = Some(Promises::new(member));
        Server { member, bug, clock: Clock::new(rng), voters: first_voters(), promises }
    }

    pub(super) fn stop(&mut self) {
        self.promises = None;
    }

    pub(super) fn start(&mut self, rng: &mut StdRng) {
        self.clock = Clock::new(rng);
        self.promises = Some(Promises::new(self.member));
        if self.bug == Some(Bug::RestartForgetsPromises) {
            self.report(0);
        }
    }

    pub(super) fn append(&mut self, mut voters: Voters) {
        if self.bug == Some(Bug::IgnoresFormerVoters) && voters.sets.len() > 1 {
            voters.sets.remove(0);
        }
        if voters.index > self.voters.index {
            self.voters = voters;
        }
    }

    pub(super) fn promise(&mut self, node: &str, now: Time) -> Option<Promise> {
        let voters = self.noticed_voters();
        let mut promise = self.promises.as_mut()?.promise(node, voters, self.clock.at(now));
        match self.bug {
            Some(Bug::IgnoresChangeOfVoters) => promise.voters = self.voters.clone(),
            Some(Bug::NodeKeepsFirstVoters) => promise.voters = first_voters(),
            Some(Bug::OnePromiseSuffices) => promise.voters.sets = vec![[self.member].into()],
            _ => {}
        }
        Some(promise)
    }

    pub(super) fn report(&mut self, now: Time) -> Option<Report> {
        let nodes = BTreeSet::from([NODE.to_owned()]);
        let voters = self.noticed_voters();
        let mut report = self.promises.as_mut()?.report(&nodes, voters, self.clock.at(now));
        if self.bug == Some(Bug::IgnoresChangeOfVoters) {
            report.voters = self.voters.clone();
        }
        Some(report)
    }

    fn noticed_voters(&self) -> Voters {
        match self.bug {
            Some(Bug::IgnoresChangeOfVoters) => first_voters(),
            _ => self.voters.clone(),
        }
    }
}
