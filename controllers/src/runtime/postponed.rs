//! Holds the keys whose changes are not urgent, and lets only a few be worked on at a time.
//!
//! Few attempts are enough while writes are fast. When writes become slow, changes pile up here and
//! are merged, instead of making writes slower still.

use std::time::Duration;

use tokio::time::Instant;

use super::deadlines::Deadlines;
use crate::cluster_cache::Key;

const ATTEMPTS_MAX: usize = 2;
/// An attempt stops counting after this time, because it may wait for a webhook or create many pods.
pub(super) const COUNTED_MAX: Duration = Duration::from_secs(1);
/// A key that has been due for this long is worked on in any case.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Postponed {
    pub(super) ordinary: Deadlines,
    pub(super) minor: Deadlines,
    attempts: Deadlines,
}

impl Postponed {
    pub(super) fn remove(&mut self, key: &Key) {
        self.ordinary.remove(key);
        self.minor.remove(key);
    }

    pub(super) fn end_attempt(&mut self, key: &Key) {
        self.attempts.remove(key);
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        let due = self.ordinary.first().into_iter().chain(self.minor.first()).min()?;
        let vacancy = self.attempts.first().filter(|_| self.attempts.len() >= ATTEMPTS_MAX);
        Some(vacancy.map_or(due, |vacancy| vacancy.clamp(due, due + WAIT_MAX)))
    }

    /// Returns a key to work on, and since when it has been due.
    pub(super) fn pop(
        &mut self,
        now: Instant,
        is_worked_on: impl Fn(&Key) -> bool,
    ) -> Option<(Instant, Key)> {
        while self.attempts.pop_due(now).is_some() {}
        let has_vacancy = self.attempts.len() < ATTEMPTS_MAX;
        let due_by = if has_vacancy { now } else { now.checked_sub(WAIT_MAX)? };
        let (due, key) = self.ordinary.pop_due(due_by).or_else(|| self.minor.pop_due(due_by))?;
        if has_vacancy && !is_worked_on(&key) {
            self.attempts.insert(key.clone(), now + COUNTED_MAX);
        }
        Some((due, key))
    }
}
