//! How far the log is durable on this member's disk.
//!
//! The state machine waits for this before it applies an entry: its files may be flushed at any
//! time, and must never contain the effect of an entry that the local log could still lose.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

/// The durable index, shared. A truncation invalidates appends that were queued before it.
#[derive(Clone)]
pub(crate) struct Durable {
    mark: Arc<watch::Sender<u64>>,
    generation: Arc<Mutex<u64>>,
    backlog: Arc<Mutex<Backlog>>,
}

/// The appends that wait for the disk.
#[derive(Default)]
struct Backlog {
    count: usize,
    /// When the first of them was queued or, if that is later, the last one before them completed.
    since: Option<Instant>,
}

/// What a queued append will make durable.
pub(super) struct Ticket {
    generation: u64,
    next: Option<u64>,
}

impl Default for Durable {
    fn default() -> Durable {
        Durable {
            mark: Arc::new(watch::Sender::new(0)),
            generation: Arc::default(),
            backlog: Arc::default(),
        }
    }
}

impl Durable {
    /// Everything counts as durable, for a state machine without a log.
    #[cfg(test)]
    pub(crate) fn unlimited() -> Durable {
        let durable = Durable::default();
        durable.mark.send_replace(u64::MAX);
        durable
    }

    /// Everything that was read from disk at the start is durable.
    pub(super) fn start_at(&self, last: Option<u64>) {
        self.mark.send_replace(last.map_or(0, |index| index + 1));
    }

    /// Marks the entries up to `index` as durable, because a durable snapshot contains them.
    pub(super) fn raise(&self, index: u64) {
        self.mark.send_if_modified(|next| {
            let raised = (*next).max(index + 1);
            std::mem::replace(next, raised) != raised
        });
    }

    /// For an append whose last entry is `last`.
    pub(super) fn ticket(&self, last: Option<u64>) -> Ticket {
        let mut backlog = self.backlog.lock();
        backlog.count += 1;
        backlog.since.get_or_insert_with(Instant::now);
        drop(backlog);
        Ticket { generation: *self.generation.lock(), next: last.map(|index| index + 1) }
    }

    /// The append has been flushed.
    pub(super) fn completed(&self, ticket: &Ticket) {
        let mut backlog = self.backlog.lock();
        backlog.count -= 1;
        backlog.since = (backlog.count > 0).then(Instant::now);
        drop(backlog);
        let generation = self.generation.lock();
        if *generation == ticket.generation
            && let Some(next) = ticket.next
        {
            self.mark.send_replace(next);
        }
    }

    /// Entries after `last` are gone.
    pub(super) fn truncate(&self, last: Option<u64>) {
        let mut generation = self.generation.lock();
        *generation += 1;
        let kept = last.map_or(0, |index| index + 1);
        self.mark.send_if_modified(|next| {
            let lowered = (*next).min(kept);
            std::mem::replace(next, lowered) != lowered
        });
    }

    /// For how long appends have waited while none was completed.
    pub(crate) fn silence(&self) -> Duration {
        self.backlog.lock().since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The index of the last durable entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.mark.borrow().saturating_sub(1)
    }

    /// Waits until the entry at `index` is durable. `false` if the log is gone.
    pub(crate) async fn wait_for(&self, index: u64) -> bool {
        let mut mark = self.mark.subscribe();
        mark.wait_for(|next| *next > index).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_of_truncated_entries_does_not_advance_durability() {
        let durable = Durable::default();
        let early = durable.ticket(Some(10));
        durable.truncate(Some(5));
        durable.completed(&early);
        assert_eq!(*durable.mark.borrow(), 0);
        let late = durable.ticket(Some(6));
        durable.completed(&late);
        assert_eq!(*durable.mark.borrow(), 7);
    }
}
