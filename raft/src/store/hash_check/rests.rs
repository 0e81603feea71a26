//! Spreads the work of hashing over time. Does no I/O.
//!
//! All members hash at once, and a low priority is not enough: the thread would still use up a CPU
//! quota, and the whole server would then be throttled.

use std::time::Duration;

use tokio::time::Instant;

/// The bytes that are hashed between two rests.
const STEP_BYTES: usize = 1 << 20;
/// A rest is this many times as long as the step before it.
const REST_FACTOR: u32 = 12;
/// A step takes long if it waits for the disk or for a core, which costs others no CPU.
const REST_MAX: Duration = Duration::from_millis(100);
/// A very large state is finished without rests, so that the leader still waits for its hash.
const TOTAL_MAX: Duration = Duration::from_secs(120);

pub(super) struct Rests {
    step_began: Instant,
    step_bytes: usize,
    total: Duration,
}

impl Rests {
    pub(super) fn new(now: Instant) -> Rests {
        Rests { step_began: now, step_bytes: 0, total: Duration::ZERO }
    }

    /// Counts hashed bytes, and returns how long to rest if they end a step.
    pub(super) fn after(&mut self, bytes: usize, now: impl Fn() -> Instant) -> Option<Duration> {
        self.step_bytes += bytes;
        if self.step_bytes < STEP_BYTES {
            return None;
        }
        let now = now();
        let step = now.saturating_duration_since(self.step_began);
        let rest = (step * REST_FACTOR).min(REST_MAX).min(TOTAL_MAX - self.total);
        *self = Rests { step_began: now + rest, step_bytes: 0, total: self.total + rest };
        Some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_follow_the_work_and_end_before_the_leader_gives_up() {
        let mut now = Instant::now();
        let mut rests = Rests::new(now);
        assert_eq!(rests.after(STEP_BYTES - 1, || now), None);
        let mut step = |millis| {
            now += Duration::from_millis(millis);
            let rest = rests.after(STEP_BYTES, || now).unwrap();
            now += rest;
            rest
        };
        assert_eq!([1, 2, 500].map(|millis| step(millis).as_millis()), [12, 24, 100]);
        let later: Duration = (0..10_000).map(|_| step(5)).sum();
        assert_eq!(later + Duration::from_millis(136), TOTAL_MAX);
    }
}
