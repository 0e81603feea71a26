//! Hands applied changes to watches.
//!
//! ```text
//! apply ─▶ queue ─▶ dispatcher: index ─▶ mailbox per reader (one wake-up per batch)
//!                              └──────▶ recent changes (for watches that are slightly behind)
//! ```
//!
//! Applying an entry only queues its changes. The dispatcher matches them and wakes readers, on the
//! runtime of the readers, so that many watches never delay Raft. With few watches, changes are
//! dispatched where they are applied, because that costs less than waking the dispatcher.
//!
//! As in etcd, a watch is synced while it gets changes from here, and unsynced while it has to read
//! them from disk. Invariants: a mailbox gets changes in the order of their revisions, each once; a
//! watch misses nothing between [`Delivery::Synced`] and [`Delivery::Unsynced`]; everything up to the
//! revision of a [`Delivery::Progress`] is before it in the mailbox, for watches that are synced.

pub(crate) mod event;
mod inbox;
mod index;
mod mailbox;
mod registry;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kontiki_base::CancellationToken;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

pub(crate) use self::{
    event::{PublishedBatch, Selection},
    inbox::{Inbox, ProgressHandle, Subscription},
    index::Index,
    mailbox::{Closed, Delivery},
};
use self::{mailbox::Mailbox, registry::Registry};
use crate::{
    memory, metrics,
    types::{KeyRange, Revision, WatchBatch, WatchEventKind},
};

/// What is held in memory at most; beyond it, watches read from disk.
#[derive(Clone, Copy)]
struct Capacity {
    /// Changes are dispatched on the publishing thread if the number of changes times the number of
    /// watches is at most this.
    inline_matches: usize,
    /// Bytes that may wait for the dispatcher.
    queue_bytes: usize,
    /// Deliveries that may wait in a mailbox: seconds of churn in a large cluster.
    deliveries: usize,
    /// Bytes of the changes that these deliveries refer to.
    delivery_bytes: usize,
    /// Revisions that are kept for watches that are slightly behind.
    recent: usize,
    recent_bytes: usize,
}

const CAPACITY: Capacity = Capacity {
    inline_matches: 128,
    queue_bytes: 32 << 20,
    deliveries: 16_384,
    delivery_bytes: 16 << 20,
    recent: 1_024,
    recent_bytes: 4 << 20,
};

/// The changes that a watch asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchFilter {
    pub(crate) range: KeyRange,
    pub(crate) puts: bool,
    pub(crate) deletes: bool,
}

impl WatchFilter {
    /// Whether it lets events of this kind pass.
    pub(crate) fn accepts(&self, kind: WatchEventKind) -> bool {
        match kind {
            WatchEventKind::Put => self.puts,
            WatchEventKind::Delete => self.deletes,
        }
    }

    /// The events of a batch that pass; `None` if there are none.
    fn select(&self, batch: &PublishedBatch) -> Option<Selection> {
        let accepted = |(_, shared): &(usize, &event::SharedEvent)| {
            self.accepts(shared.event.kind) && self.range.contains(&shared.event.kv.key)
        };
        let accepted = batch.events.iter().enumerate().filter(accepted);
        let positions: Vec<u32> =
            accepted.map(|(at, _)| u32::try_from(at).expect("changes count in u32")).collect();
        (!positions.is_empty()).then(|| Selection::new(positions, batch.events.len()))
    }
}

/// All synced watches, and the changes on their way to them.
#[derive(Clone)]
pub(crate) struct WatchHub(Arc<Inner>);

struct Inner {
    capacity: Capacity,
    queue: Mutex<Queue>,
    queued: Notify,
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Queue {
    items: Vec<Item>,
    bytes: usize,
}

enum Item {
    Changes(Vec<PublishedBatch>, Revision),
    /// A snapshot replaced the state, or the dispatcher was too slow: changes up to this revision
    /// have to be read from disk.
    Resync(Revision),
}

impl WatchHub {
    /// For a state at `revision`.
    pub(crate) fn new(revision: Revision) -> WatchHub {
        let recent_bytes = memory::buffer(CAPACITY.recent_bytes);
        WatchHub::with_capacity(revision, Capacity { recent_bytes, ..CAPACITY })
    }

    fn with_capacity(revision: Revision, capacity: Capacity) -> WatchHub {
        WatchHub(Arc::new(Inner {
            capacity,
            queue: Mutex::default(),
            queued: Notify::new(),
            registry: Mutex::new(Registry::new(revision, capacity)),
        }))
    }

    /// Queues changes for the watches. Called in the order of revisions, once they can be read.
    pub(crate) fn publish(&self, batches: Vec<WatchBatch>, revision: Revision) {
        if batches.is_empty() {
            return;
        }
        let batches: Vec<PublishedBatch> = batches.into_iter().map(PublishedBatch::from).collect();
        let bytes: usize = batches.iter().map(|batch| batch.bytes).sum();
        let changes = batches.len();
        {
            let mut queue = self.0.queue.lock();
            queue.bytes = queue.bytes.saturating_add(bytes);
            if queue.bytes > self.0.capacity.queue_bytes && !queue.items.is_empty() {
                *queue = Queue { items: vec![Item::Resync(revision)], bytes: 0 };
            } else {
                queue.items.push(Item::Changes(batches, revision));
            }
        }
        match self.0.registry.try_lock() {
            Some(registry)
                if registry.watcher_count() * changes <= self.0.capacity.inline_matches =>
            {
                self.dispatch_to(registry);
            }
            _ => self.0.queued.notify_one(),
        }
    }

    /// Makes all watches read from disk: a snapshot replaced the state.
    pub(crate) fn resync(&self, revision: Revision) {
        *self.0.queue.lock() = Queue { items: vec![Item::Resync(revision)], bytes: 0 };
        self.0.queued.notify_one();
    }

    /// Dispatches what is queued until `shutdown`, or until the hub is closed.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        loop {
            tokio::select! { biased;
                () = shutdown.cancelled() => return,
                () = self.0.queued.notified() => {}
            }
            if !self.dispatch() {
                return;
            }
        }
    }

    /// Dispatches what is queued; `false` once the hub is closed.
    pub(crate) fn dispatch(&self) -> bool {
        loop {
            let registry = self.0.registry.lock();
            if registry.is_closed() {
                return false;
            }
            if !self.dispatch_to(registry) {
                return true;
            }
        }
    }

    /// Dispatches what is queued; `false` if there is nothing.
    fn dispatch_to(&self, mut registry: MutexGuard<'_, Registry>) -> bool {
        // Taken under the registry's lock, so that concurrent dispatchers keep the order.
        let items = std::mem::take(&mut *self.0.queue.lock()).items;
        if items.is_empty() || registry.is_closed() {
            return false;
        }
        let mut wake = Vec::new();
        for item in items {
            match item {
                Item::Changes(batches, revision) => {
                    registry.dispatch(batches, revision, &mut wake);
                }
                Item::Resync(revision) => registry.unsync_all(revision, &mut wake),
            }
        }
        registry.notify_progress_waiters(&mut wake);
        // The caller locks again at once, which would starve those who open or drop a watch.
        MutexGuard::unlock_fair(registry);
        for mailbox in wake {
            mailbox.wake();
        }
        true
    }

    /// Ends all watches for good, after what has been published.
    pub(crate) fn close(&self) {
        self.dispatch();
        self.0.registry.lock().close();
        self.0.queued.notify_one();
    }

    /// A mailbox for the watches of one reader.
    pub(crate) fn inbox(&self) -> Inbox {
        let Capacity { deliveries, delivery_bytes, .. } = self.0.capacity;
        let mailbox = Arc::new(Mailbox::new(deliveries, delivery_bytes));
        let id = self.0.registry.lock().add_mailbox(&mailbox);
        Inbox::new(self.clone(), id, mailbox)
    }

    /// Syncs a watch: changes from revision `next` on that pass its filter go to the inbox, under
    /// `tag`. `None` if some of them are only on disk by now: replay those first.
    pub(crate) fn subscribe(
        &self,
        inbox: &Inbox,
        tag: u64,
        filter: &WatchFilter,
        next: Revision,
    ) -> Result<Option<Subscription>, Closed> {
        let watcher = self.0.registry.lock().subscribe(inbox.mailbox(), tag, filter, next)?;
        Ok(watcher.map(|watcher| Subscription::new(self.clone(), watcher)))
    }
}

/// Counts the watches that are synced.
fn count_watchers(added: i64) {
    metrics::store().watchers.add(added);
}
