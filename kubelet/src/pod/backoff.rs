//! CrashLoopBackOff: the delay before a container restarts.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

pub const FIRST: Duration = Duration::from_secs(10);
/// The longest delay, unless the node sets a shorter one.
pub const LIMIT: Duration = Duration::from_secs(300);
/// The back-off resets for a container that ran this long.
const RESET_AFTER: SignedDuration = SignedDuration::from_secs(600);

/// The back-off of one container. The first restart is immediate; each further one waits twice as
/// long, counted from the end of the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashBackoff {
    /// The delay before the next start.
    pub delay: Duration,
    /// When it was started last.
    pub started_at: Timestamp,
}

impl CrashBackoff {
    /// When a container that ended at `finished_at` may restart.
    pub fn retry_at(&self, finished_at: Timestamp) -> Timestamp {
        if finished_at.duration_since(self.started_at) > RESET_AFTER {
            return finished_at;
        }
        finished_at.checked_add(self.delay).unwrap_or(Timestamp::MAX)
    }

    /// The back-off after one more start. `limit` caps every delay, also the first.
    pub fn after_start(
        before: Option<CrashBackoff>,
        finished_at: Timestamp,
        now: Timestamp,
        limit: Duration,
    ) -> CrashBackoff {
        let delay = match before {
            Some(before) if finished_at.duration_since(before.started_at) <= RESET_AFTER => {
                before.delay * 2
            }
            _ => FIRST,
        };
        CrashBackoff { delay: delay.min(limit), started_at: now }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    /// Returns the seconds before each restart of a container that exits at once.
    fn waits(limit: Duration) -> Vec<i64> {
        let mut now = 1000;
        let mut backoff = None::<CrashBackoff>;
        let mut waits = Vec::new();
        for _ in 0..8 {
            let finished = at(now);
            let until = backoff.map_or(finished, |b| b.retry_at(finished));
            waits.push(until.as_second() - now);
            now = until.as_second();
            backoff = Some(CrashBackoff::after_start(backoff, finished, at(now), limit));
        }
        waits
    }

    #[test]
    fn delay_doubles_from_10_seconds_to_the_limit() {
        assert_eq!(waits(LIMIT), [0, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(waits(Duration::from_secs(11)), [0, 10, 11, 11, 11, 11, 11, 11]);
        assert_eq!(waits(Duration::from_secs(2)), [0, 2, 2, 2, 2, 2, 2, 2]);
    }

    #[test]
    fn backoff_resets_after_ten_minutes() {
        let backoff = CrashBackoff { delay: LIMIT, started_at: at(1000) };
        assert_eq!(backoff.retry_at(at(1601)), at(1601));
        assert_eq!(
            CrashBackoff::after_start(Some(backoff), at(1601), at(1601), LIMIT).delay,
            FIRST
        );
        assert_eq!(backoff.retry_at(at(1600)), at(1900));
    }
}
