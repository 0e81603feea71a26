//! Keys in the order of the times at which they are due.

use std::collections::{BTreeSet, HashMap};

use tokio::time::Instant;

use crate::cluster_cache::Key;

#[derive(Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Instant, Key)>,
    by_key: HashMap<Key, Instant>,
}

impl Deadlines {
    /// Sets a key's deadline, unless it has an earlier one.
    pub(super) fn insert(&mut self, key: Key, due: Instant) {
        if self.by_key.get(&key).is_none_or(|known| due < *known) {
            self.remove(&key);
            self.by_time.insert((due, key.clone()));
            self.by_key.insert(key, due);
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some((key, due)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(due, key));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn first(&self) -> Option<Instant> {
        self.by_time.first().map(|(due, _)| *due)
    }

    pub(super) fn pop_due(&mut self, now: Instant) -> Option<(Instant, Key)> {
        self.first().filter(|due| *due <= now)?;
        let (due, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some((due, key))
    }
}
