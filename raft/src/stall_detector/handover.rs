//! Keeps a leader that hands over from campaigning against its successor.
//!
//! openraft would campaign again after one election timeout, and so defeat a successor whose disk is
//! slow. One that dies before its first append looks the same, and is waited for too.

use parking_lot::Mutex;
use tokio::time::Instant;

/// Until when the last transfer of the leadership may take.
#[derive(Default)]
pub(crate) struct Handover(Mutex<Option<Instant>>);

impl Handover {
    pub(crate) fn begin(&self, deadline: Instant) {
        *self.0.lock() = Some(deadline);
    }

    /// Returns whether elections are held back. That ends for good once this member follows another.
    pub(crate) fn tick(&self, follows: bool, now: Instant) -> bool {
        let mut deadline = self.0.lock();
        *deadline = deadline.filter(|deadline| !follows && now < *deadline);
        deadline.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn elections_are_held_until_the_deadline_or_the_first_successor() {
        let now = Instant::now();
        let deadline = now + Duration::from_secs(2);
        let handover = Handover::default();
        assert!(!handover.tick(false, now));
        handover.begin(deadline);
        assert!(handover.tick(false, now));
        assert!(!handover.tick(false, deadline));
        handover.begin(deadline);
        assert!(!handover.tick(true, now));
        assert!(!handover.tick(false, now), "the successor is lost again");
    }
}
