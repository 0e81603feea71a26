//! Group commit: one thread makes all queued appends durable with one flush.

use std::{io, sync::Arc};

use openraft::storage::IOFlushed;
use tokio::time::Instant;

use super::{
    disk::LogDisk,
    durable::{Durable, Ticket},
};
use crate::{
    disk::FsyncLatencies,
    failpoints::{Step, pass},
    metrics,
    raft_types::TypeConfig,
    runtime::Worker,
};

/// Appends that may wait for the disk; each is a batch of entries. The queue is allocated at the
/// start.
const QUEUE_MAX: usize = 4_096;

/// What waits for a flush.
pub(super) enum Item {
    /// An append that is written but not durable.
    Append(Ticket, IOFlushed<TypeConfig>),
    /// A purge that is not durable yet. The files of its entries are deleted only once it is:
    /// otherwise a crash could leave a log that refers to missing entries.
    Purged { first_kept: u64 },
}

/// The thread that makes appends durable.
pub(super) type Flusher = Worker<Item>;

/// Starts the flusher. It must be stopped before the disk is closed.
pub(super) fn start(
    disk: Arc<dyn LogDisk>,
    durable: Durable,
    latencies: Arc<FsyncLatencies>,
) -> io::Result<Flusher> {
    let work = move |items: &mut Vec<Item>| commit(&*disk, &durable, &latencies, items);
    Worker::start("raft-log-flush", QUEUE_MAX, work)
}

/// Flushes once for all items.
fn commit(
    disk: &dyn LogDisk,
    durable: &Durable,
    latencies: &FsyncLatencies,
    items: &mut Vec<Item>,
) {
    let outcome = timed_sync(disk, latencies).map_err(|error| error.to_string());
    if outcome.is_ok() {
        for item in &*items {
            if let Item::Append(ticket, _) = item {
                durable.completed(ticket);
            }
        }
    }
    // Deleting tables takes an fsync of its own, for which no durable append should wait.
    let mut purged_below = None;
    for item in items.drain(..) {
        match item {
            Item::Append(_, callback) => {
                callback.io_completed(outcome.clone().map_err(io::Error::other));
            }
            Item::Purged { first_kept } => purged_below = Some(first_kept),
        }
    }
    if let Some(first_kept) = purged_below.filter(|_| outcome.is_ok())
        && let Err(error) = disk.reclaim(first_kept)
    {
        tracing::error!("failed to free the space of purged log entries: {error}");
    }
}

/// Makes everything written so far durable.
pub(super) fn timed_sync(disk: &dyn LogDisk, latencies: &FsyncLatencies) -> io::Result<()> {
    let start = Instant::now();
    latencies.begin(start);
    let outcome =
        pass(Step::LogFlush).and_then(|()| disk.sync()).and_then(|()| pass(Step::LogFlushed));
    latencies.end(Instant::now());
    metrics::store().wal_fsync_seconds.observe(start.elapsed().as_secs_f64());
    outcome
}
