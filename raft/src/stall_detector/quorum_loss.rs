//! Decides when a leader without a quorum withholds its heartbeats. They would renew the leases of the
//! followers that they still reach, and those would refuse every election.
//!
//! Openraft has the same rule, but counts the time in which the leader stands still. After a pause of
//! all members it would withhold the very heartbeats that the leader needs to take writes again.

use std::time::Duration;

/// In leader leases: one for a follower's lease to expire, and one for an election.
const PHASE_LEASES: u32 = 2;

/// Pure. `A` identifies the last acknowledgement of a quorum.
#[derive(Debug)]
pub(crate) struct QuorumLoss<A> {
    lease: Duration,
    acknowledged: Option<A>,
    /// How long the leader has run since then.
    silence: Duration,
}

impl<A: PartialEq> QuorumLoss<A> {
    pub(crate) fn new(lease: Duration) -> QuorumLoss<A> {
        QuorumLoss { lease, acknowledged: None, silence: Duration::ZERO }
    }

    /// Takes a tick that was due after `interval`, and returns whether heartbeats are withheld.
    /// `acknowledged` is `None` on a member that needs no heartbeats to be answered.
    pub(crate) fn tick(
        &mut self,
        acknowledged: Option<A>,
        interval: Duration,
        timeout_factor: u32,
    ) -> bool {
        if acknowledged.is_none() || acknowledged != self.acknowledged {
            self.acknowledged = acknowledged;
            self.silence = Duration::ZERO;
        }
        self.silence += interval;
        // Phases with heartbeats find a quorum that has returned and elected nobody.
        let is_first_phase = |lost: Duration| {
            (lost.as_nanos() / (self.lease * PHASE_LEASES).as_nanos()).is_multiple_of(2)
        };
        let lost = self.silence.checked_sub(self.lease * timeout_factor);
        self.acknowledged.is_some() && lost.is_some_and(is_first_phase)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays ticks of a third of a lease. Each is the number of the last acknowledgement, or `-` on a
    /// follower. Returns `w` for each tick at which heartbeats are withheld.
    fn withheld(ticks: &str, timeout_factor: u32) -> String {
        let interval = Duration::from_millis(100);
        let mut loss = QuorumLoss::new(3 * interval);
        let withholds = |tick: char| loss.tick(tick.to_digit(10), interval, timeout_factor);
        ticks.chars().map(withholds).map(|withholds| if withholds { 'w' } else { '.' }).collect()
    }

    #[test]
    fn a_leader_without_a_quorum_withholds_heartbeats_half_of_the_time() {
        for (case, ticks, timeout_factor, expected) in [
            ("a follower", "----------", 1, ".........."),
            ("a quorum answers", "1122334455", 1, ".........."),
            ("no quorum answers", "1111111111111111", 1, "..wwwwww......ww"),
            ("entries are acknowledged", "1111222", 1, "..ww..w"),
            ("the leader steps down", "1111-11", 1, "..ww..."),
            ("timeouts are widened", "1111111111111", 2, ".....wwwwww.."),
        ] {
            assert_eq!(withheld(ticks, timeout_factor), expected, "{case}");
        }
    }
}
