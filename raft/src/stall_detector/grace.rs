//! Gives the leader time to be heard after this member has stood still.
//!
//! A pause of all members, as of the machine that hosts them, outlasts the leader's lease. But
//! the leader is not lost, and a new one would only restart the controllers.

use std::time::Duration;

use tokio::time::Instant;

/// The length of a grace in leader leases. A leader of release 0.3.0 may withhold its heartbeats for
/// two of them.
const LEASES: u32 = 4;

/// The time after a pause in which a member asks for no votes. Pure.
#[derive(Debug)]
pub(super) struct Grace {
    lease: Duration,
    next_tick: Option<Instant>,
    /// Further pauses use up little of it, because the leader is probably paused too.
    left: Duration,
    /// A leader that was not heard since its last grace gets no other, however many pauses follow.
    is_earned: bool,
}

impl Grace {
    pub(super) fn new(lease: Duration) -> Grace {
        Grace { lease, next_tick: None, left: Duration::ZERO, is_earned: false }
    }

    /// Records that this member runs, and that it will say so again after `interval`.
    pub(super) fn tick(&mut self, now: Instant, interval: Duration) {
        if self.begins(now) {
            self.left = self.lease * LEASES;
            self.is_earned = false;
        } else {
            self.left = self.left.saturating_sub(interval + self.lag(now).min(self.lease));
        }
        self.next_tick = Some(now + interval);
    }

    pub(super) fn lost_leader(&mut self) {
        self.is_earned = false;
        self.left = Duration::ZERO;
    }

    pub(super) fn heard_leader(&mut self) {
        self.is_earned = true;
        // What arrives just after the pause may have been sent before it.
        if self.left <= self.lease * (LEASES - 1) {
            self.left = Duration::ZERO;
        }
    }

    /// Includes a pause that has just ended, because Raft's own timer may fire before the next tick.
    pub(super) fn lasts(&self, now: Instant) -> bool {
        !self.left.is_zero() || self.begins(now)
    }

    /// A part of the lease has passed before the pause, so a short one may use up the rest.
    fn begins(&self, now: Instant) -> bool {
        self.is_earned && self.lag(now) > self.lease / 3
    }

    fn lag(&self, now: Instant) -> Duration {
        self.next_tick.map_or(Duration::ZERO, |tick| now.saturating_duration_since(tick))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    /// Plays a script, and returns the number of ticks before which the grace lasted. The leader is
    /// heard at `h` and found dead at `x`. A tick is in time at `.`, and follows a pause at `p` and `P`.
    fn ticks_of_grace(script: &str) -> usize {
        let mut grace = Grace::new(Duration::from_millis(300));
        let mut now = Instant::now();
        let mut ticks = 0;
        for step in script.chars() {
            let pause = match step {
                'h' => {
                    grace.heard_leader();
                    continue;
                }
                'x' => {
                    grace.lost_leader();
                    continue;
                }
                'p' => Duration::from_millis(150),
                'P' => Duration::from_secs(3),
                _ => Duration::ZERO,
            };
            now += INTERVAL + pause;
            ticks += usize::from(grace.lasts(now));
            grace.tick(now, INTERVAL);
        }
        ticks
    }

    #[test]
    fn a_grace_follows_a_pause_until_the_leader_is_heard_or_four_leases_have_passed() {
        for (case, script, expected) in [
            ("a silent leader without a pause", "h....................", 0),
            ("a pause before any leader", ".P...................", 0),
            ("a leader that is lost in the pause", "h.P..................", 13),
            ("a heartbeat from before the pause", "h.Ph.................", 13),
            ("a leader that goes on", "h.P.....h............", 6),
            ("a lost leader and endless pauses", "h.PPPPPPPPPPPPPPPPPPP", 4),
            ("a pause of half a lease", "h.p..................", 13),
            ("a leader whose process has ended", "h.P..x...P...........", 3),
            ("two pauses of a living leader", "h.P...h...P...h......", 8),
        ] {
            assert_eq!(ticks_of_grace(script), expected, "{case}");
        }
    }
}
