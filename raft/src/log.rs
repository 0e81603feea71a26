//! The Raft log on disk: vote, committed index and entries, in their own RocksDB.
//!
//! ```text
//! RaftCore: append ─▶ memtable + un-synced WAL ─▶ (readable at once, from the tail in memory)
//!                        └▶ flusher thread: one synced flush for all queued ─▶ durable, in order
//! ```
//!
//! One flusher makes appends durable in order: while it waits for the disk, more appends queue up,
//! and the next flush covers them all. Vote and entries share one write-ahead log, so their order
//! on disk is the order of the calls. The state machine applies no entry that is not [`Durable`].

mod disk;
mod durable;
mod flusher;
mod log_size;
mod meta;
mod power_cut;
mod preallocation;
mod rocks;
mod sync_mark;
mod tail;
mod vote_sync;

use std::{
    fmt::Debug,
    io,
    ops::{Bound, ControlFlow, RangeBounds},
    path::Path,
    sync::Arc,
};

use futures::{Stream, StreamExt, stream};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

#[cfg(test)]
pub(crate) use self::disk::VisitEntry;
pub(crate) use self::{
    disk::{LogDisk, LogWrite},
    durable::Durable,
    meta::MetaKey,
};
use self::{
    flusher::{Flusher, Item},
    log_size::LogSize,
    rocks::RocksLog,
    tail::Tail,
    vote_sync::VoteSync,
};
use crate::{
    codec,
    disk::{CorruptionSignal, FsyncLatencies},
    failpoints::{Step, pass},
    memory, metrics,
    mutations::Mutation,
    raft_types::{Entry, LogId, TypeConfig, Vote},
    runtime::block_in_place,
};

const VOTE: MetaKey<Vote> = MetaKey::new("vote");
const COMMITTED: MetaKey<Option<LogId>> = MetaKey::new("committed");
const PURGED: MetaKey<LogId> = MetaKey::new("purged");

/// Entries, and their bytes, in one message to a follower.
const MESSAGE_ENTRIES_MAX: u64 = 1_024;
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// How many bytes of entries a process with small buffers reads at once for applying.
const SMALL_PART_BYTES: usize = 512 << 10;

/// The log of one member. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    on_append: Option<Arc<OnAppend>>,
    last_at_start: Option<u64>,
}

type OnAppend = dyn Fn(&[Entry]) + Send + Sync;

struct Shared {
    disk: Arc<dyn LogDisk>,
    tail: Mutex<Tail>,
    /// The committed index, buffered until it is stored with the next log write.
    unwritten_committed: Mutex<Option<LogId>>,
    log_size: Mutex<LogSize>,
    durable: Durable,
    flusher: Flusher,
    latencies: Arc<FsyncLatencies>,
    vote_sync: VoteSync,
    alarm: CorruptionSignal,
}

impl LogStore {
    /// Opens or creates the log in `path`.
    pub(crate) fn open(path: &Path) -> io::Result<LogStore> {
        LogStore::on(Arc::new(RocksLog::open(path)?))
    }

    /// Opens the log on a disk.
    pub(crate) fn on(disk: Arc<dyn LogDisk>) -> io::Result<LogStore> {
        let durable = Durable::default();
        let latencies = Arc::new(FsyncLatencies::default());
        let flusher = flusher::start(disk.clone(), durable.clone(), latencies.clone())?;
        let (tail, log_size, unwritten_committed, alarm) = Default::default();
        let shared = Shared {
            disk,
            tail,
            unwritten_committed,
            log_size,
            durable,
            flusher,
            latencies,
            vote_sync: VoteSync::default(),
            alarm,
        };
        let log = LogStore { shared: Arc::new(shared), on_append: None, last_at_start: None };
        if Mutation::LoseLogTail.is_on()
            && let Some(first_lost) =
                log.state()?.last_log_id.and_then(|id| id.index.checked_sub(20))
        {
            log.write_meta(COMMITTED, &None)?;
            log.shared.disk.write(vec![LogWrite::Remove(first_lost..u64::MAX)])?;
        }
        let state = log.state()?;
        let last_at_start = state.last_log_id.map(|id| id.index);
        log.shared.durable.start_at(last_at_start);
        Ok(LogStore { last_at_start, ..log })
    }

    /// The same log, which shows appended entries to `observer` once their flush is queued.
    pub(crate) fn on_append(self, observer: impl Fn(&[Entry]) + Send + Sync + 'static) -> LogStore {
        LogStore { on_append: Some(Arc::new(observer)), ..self }
    }

    /// How far the log is durable.
    pub(crate) fn durable(&self) -> Durable {
        self.shared.durable.clone()
    }

    /// Approximate bytes of the entries after `index` that were appended since the start.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        self.shared.log_size.lock().bytes_after(index)
    }

    /// The last entry to purge so that the rest has at most `bytes`.
    pub(crate) fn last_beyond(&self, bytes: u64) -> Option<u64> {
        self.shared.log_size.lock().last_beyond(bytes)
    }

    /// The last entry whose size is not known, because it was appended before the start.
    pub(crate) fn last_at_start(&self) -> Option<u64> {
        self.last_at_start
    }

    /// Frees the space of entries that are stored twice. Blocks the thread.
    pub(crate) fn drop_duplicates(&self) -> io::Result<()> {
        self.shared.disk.drop_duplicates()
    }

    /// Frees the space of all purged entries at once. Blocks the thread.
    pub(crate) fn shrink(&self) -> io::Result<()> {
        let Some(purged) = self.purged()? else { return Ok(()) };
        // The purge must be durable before its entries are gone.
        self.shared.disk.sync()?;
        self.shared.disk.shrink(purged + 1)
    }

    /// Returns the signal that reports corrupt data in the log.
    pub(crate) fn alarm(&self) -> CorruptionSignal {
        self.shared.alarm.clone()
    }

    /// The durations of fsyncs.
    pub(crate) fn fsync_latencies(&self) -> &FsyncLatencies {
        &self.shared.latencies
    }

    /// Returns whether the election of the last vote may still be waiting for disks.
    pub(crate) fn is_election_under_way(&self) -> bool {
        self.shared.vote_sync.is_election_under_way()
    }

    /// The index of the last purged entry.
    pub(crate) fn purged(&self) -> io::Result<Option<u64>> {
        Ok(self.read_meta(PURGED)?.map(|id| id.index))
    }

    /// Stops the flusher once its queue is empty. Later appends fail.
    pub(crate) fn close(&self) {
        if let Err(error) = self.write(Vec::new()) {
            tracing::warn!("failed to write the committed index: {error}");
        }
        self.shared.flusher.stop();
    }

    /// Reads a value that is stored next to the entries.
    pub(crate) fn read_meta<T: DeserializeOwned>(&self, key: MetaKey<T>) -> io::Result<Option<T>> {
        let bytes = self.shared.disk.meta(key.name())?;
        Ok(bytes.map(|bytes| codec::unseal("log metadata", &bytes)).transpose()?)
    }

    /// Writes a value next to the entries; durable on return.
    pub(crate) fn write_meta_durably<T: Serialize>(
        &self,
        key: MetaKey<T>,
        value: &T,
    ) -> io::Result<()> {
        pass(Step::OwnWrite)?;
        self.write_meta(key, value)?;
        self.shared.disk.sync()?;
        pass(Step::OwnWritten)
    }

    fn write_meta<T: Serialize>(&self, key: MetaKey<T>, value: &T) -> io::Result<()> {
        self.write(vec![key.write(value)])
    }

    /// Writes without a sync, together with the committed index.
    fn write(&self, mut writes: Vec<LogWrite>) -> io::Result<()> {
        // Held during the write, so that an older index cannot overwrite a newer one.
        let mut committed = self.shared.unwritten_committed.lock();
        writes.extend(committed.take().map(|id| COMMITTED.write(&Some(id))));
        if writes.is_empty() {
            return Ok(());
        }
        self.shared.disk.write(writes).inspect_err(|error| self.shared.alarm.note(error))
    }

    fn last_stored(&self) -> io::Result<Option<LogId>> {
        let bytes = self.shared.disk.last()?;
        bytes.map(|bytes| Ok(decode_entry(&bytes)?.log_id)).transpose()
    }

    fn state(&self) -> io::Result<LogState<TypeConfig>> {
        let purged = self.read_meta(PURGED)?;
        let is_kept = |id: &LogId| purged.is_none_or(|purged| id.index > purged.index);
        let last = self.last_stored()?.filter(is_kept).or(purged);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    /// Reads a range of entries. Reading from the disk stops after `bytes_max` bytes.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.shared.tail.lock().read(start, end) {
            return Ok(entries);
        }
        let purged = self.read_meta(PURGED)?;
        let start = start.max(purged.map_or(0, |id| id.index + 1));
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes_read = 0;
        let walked = self.shared.disk.walk(start, &mut |index, bytes| {
            if index >= end || bytes_read >= bytes_max {
                return Ok(ControlFlow::Break(()));
            }
            let entry = decode_entry(bytes)?;
            assert_eq!(entry.index(), index, "an entry is stored under its own index");
            if let Some(before) = entries.last() {
                assert_eq!(before.index() + 1, index, "the log has no holes");
            }
            entries.push(entry);
            bytes_read += bytes.len();
            Ok(ControlFlow::Continue(()))
        });
        walked.inspect_err(|error| self.shared.alarm.note(error))?;
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    /// Streams entries to the state machine, which may be far behind the log.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let (start, end) = bounds(&range);
        let log = self.clone();
        let part_bytes = memory::size(usize::MAX, SMALL_PART_BYTES);
        let parts = stream::unfold((log, start), move |(log, next)| async move {
            if next >= end {
                return None;
            }
            if next > start {
                // Yielding bounds memory use, because the reader takes all ready entries before it
                // applies any.
                tokio::task::yield_now().await;
            }
            let (after, part): (u64, Vec<io::Result<Entry>>) = match log.read(next, end, part_bytes)
            {
                Ok(entries) => (entries.last()?.index() + 1, entries.into_iter().map(Ok).collect()),
                Err(error) => (end, vec![Err(error)]),
            };
            Some((stream::iter(part), (log, after)))
        });
        parts.flatten()
    }

    /// Reads as many entries as fit into one message to a follower, at least one.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries =
            self.read(start, end.min(start + MESSAGE_ENTRIES_MAX), MESSAGE_BYTES_MAX)?;
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|entry| {
            let first = bytes == 0;
            bytes += tail::size(entry);
            first || bytes <= MESSAGE_BYTES_MAX
        });
        let fitting = fitting.count();
        entries.truncate(fitting);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.read_meta(VOTE)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.state()
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        pass(Step::VoteWrite)?;
        self.write_meta(VOTE, vote)?;
        let sync = || flusher::timed_sync(&*self.shared.disk, &self.shared.latencies);
        // The task that holds further elections back has to run meanwhile.
        block_in_place(|| self.shared.vote_sync.measure(sync))?;
        pass(Step::VoteWritten)
    }

    // The committed index is written and synced with the next append. A member that restarts with
    // an older index waits for the leader to confirm the later entries.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let index = committed.map_or(0, |id| i64::try_from(id.index).unwrap_or(i64::MAX));
        metrics::store().proposals_committed.set(index);
        *self.shared.unwritten_committed.lock() = committed;
        if committed.is_none() {
            self.write_meta(COMMITTED, &None)?;
        }
        pass(Step::CommittedWritten)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.write(Vec::new())?;
        Ok(self.read_meta(COMMITTED)?.flatten())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let appended: Vec<Entry> = entries.into_iter().collect();
        let sealed = |entry: &Entry| LogWrite::Entry(entry.index(), codec::seal(entry));
        pass(Step::LogAppend)?;
        self.write(appended.iter().map(sealed).collect())?;
        pass(Step::LogAppended)?;
        let last = appended.last().map(|entry| entry.index());
        if let Some(last) = last {
            let bytes: usize = appended.iter().map(tail::size).sum();
            self.shared.log_size.lock().append(last, bytes as u64);
        }
        self.shared.tail.lock().append(appended.iter().cloned());
        let ticket = self.shared.durable.ticket(last);
        self.shared.flusher.queue(Item::Append(ticket, callback))?;
        if let Some(observer) = &self.on_append {
            observer(&appended);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        pass(Step::LogTruncate)?;
        let first_gone = last.map_or(0, |id| id.index + 1);
        self.shared.durable.truncate(last.map(|id| id.index));
        self.shared.tail.lock().truncate(first_gone);
        self.shared.log_size.lock().truncate(first_gone);
        // Not synced: entries that are appended in their place use the same write-ahead log.
        self.write(vec![LogWrite::Remove(first_gone..u64::MAX)])?;
        pass(Step::LogTruncated)
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        let first_kept = last.index + 1;
        let mut writes = vec![PURGED.write(&last)];
        // Purged entries usually stay until their whole table is deleted. A range tombstone would
        // share a table with the newest entries, and RocksDB would rewrite all that lie between.
        // It is written only if no entry remains, because release 0.3.0 would take the last purged
        // one for the end of the log.
        if self.last_stored()?.is_some_and(|stored| stored.index < first_kept) {
            writes.push(LogWrite::Remove(0..first_kept));
        }
        pass(Step::LogPurge)?;
        self.write(writes)?;
        pass(Step::LogPurged)?;
        self.shared.tail.lock().purge(first_kept);
        self.shared.log_size.lock().purge(first_kept);
        self.shared.durable.raise(last.index);
        self.shared.flusher.queue(Item::Purged { first_kept })
    }
}

/// Returns the inclusive start and exclusive end of a range.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

fn decode_entry(bytes: &[u8]) -> io::Result<Entry> {
    Ok(codec::unseal("a log entry", bytes)?)
}

#[cfg(test)]
mod tests;
