//! Decides how many changes of pods a server accepts in a second. Does no I/O.
//!
//! The allowed rate is the recent rate, doubled if there is no delay, and halved if the delay is twice
//! the target. So it settles at what the cluster completes, without knowing what a pod costs.

use std::time::Duration;

use tokio::time::Instant;

use super::{BUSY, TARGET};

/// The time over which the recent rate is averaged. It is several times as long as a change takes to
/// show in the delay, or the rate would swing.
const MEMORY_SECONDS: f64 = 10.0;
/// Clients keep this rate, whatever else overloads the cluster. It doubles with each second in
/// which the server is not busy, so that a short stall is soon forgotten.
const RATE_MIN: f64 = 2.0;
/// Unused turns are kept for this long, because a busy server's timers are late.
const BURST_SECONDS: f64 = 0.5;
/// Pacing ends when the server has not been busy for this long.
const CALM: Duration = Duration::from_secs(10);

pub(super) struct Pace {
    recent_rate: f64,
    unused_turns: f64,
    updated: Instant,
    paced_until: Instant,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Pace {
        Pace { recent_rate: 0.0, unused_turns: 0.0, updated: now, paced_until: now }
    }

    pub(super) fn applies(&mut self, delay: Duration, now: Instant) -> bool {
        if delay >= if now < self.paced_until { BUSY } else { TARGET } {
            self.paced_until = now + CALM;
        }
        now < self.paced_until
    }

    /// Accepts a change, or returns the time until the next turn.
    pub(super) fn take_turn(&mut self, delay: Duration, now: Instant) -> Result<(), Duration> {
        let seconds = (now - std::mem::replace(&mut self.updated, now)).as_secs_f64();
        self.recent_rate *= (-seconds / MEMORY_SECONDS).exp();
        if self.applies(delay, now) {
            let factor = (1.0 - delay.div_duration_f64(TARGET)).exp2();
            let calm = CALM.saturating_sub(self.paced_until - now);
            let rate = (self.recent_rate * factor).max(RATE_MIN * calm.as_secs_f64().exp2());
            self.unused_turns = (self.unused_turns + rate * seconds).min(rate * BURST_SECONDS);
            if self.unused_turns < 1.0 {
                return Err(Duration::from_secs_f64((1.0 - self.unused_turns) / rate));
            }
            self.unused_turns -= 1.0;
        }
        self.recent_rate += 1.0 / MEMORY_SECONDS;
        Ok(())
    }
}
