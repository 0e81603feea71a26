//! The state's RocksDB database.
//!
//! ```text
//! state/CURRENT     the name of the directory in use
//! state/000001/     a RocksDB; a snapshot from the leader becomes the next one
//! ```

use std::{
    fs, io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use rocksdb::{
    BottommostLevelCompaction, BoundColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB,
    DBRawIterator, FlushOptions, Options, ReadOptions, WriteBatch, WriteOptions,
    checkpoint::Checkpoint,
    properties::{CUR_SIZE_ALL_MEM_TABLES, PropName, TOTAL_SST_FILES_SIZE},
};

use super::{
    current,
    disk::{StateDisk, Write},
    tables,
};
use crate::{
    disk::{CorruptionSignal, damage, database, directory, own_files},
    failpoints::{Step, pass},
    mvcc::{Space, View, view::Visit},
};

/// The most that one merge writes: all of the two top levels, or a part of two lower ones.
const MERGE_BYTES_MAX: u64 = 512 << 20;

pub(super) struct RocksState {
    // Closed before the directory is removed.
    db: Option<DB>,
    path: PathBuf,
    obsolete: AtomicBool,
    are_merges_paused: AtomicBool,
    alarm: CorruptionSignal,
}

impl RocksState {
    /// Opens the directory that `CURRENT` names, and removes all others.
    pub(super) fn open_current(root: &Path) -> io::Result<RocksState> {
        directory::create(root)?;
        let name = match current::read(root)? {
            Some(name) => name,
            None => {
                current::write(root, current::FIRST)?;
                current::FIRST.to_owned()
            }
        };
        super::leftovers::remove(root, Some(&name))?;
        let state = root.join(name);
        directory::create(&state)?;
        RocksState::open(&state, CorruptionSignal::default())
    }

    fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    fn open(path: &Path, alarm: CorruptionSignal) -> io::Result<RocksState> {
        own_files::check_no_foreign_log(path, own_files::OwnLogs::Empty)?;
        damage::check_current_exists(path)?;
        let cache = tables::cache();
        let columns = Space::ALL
            .map(|space| ColumnFamilyDescriptor::new(space.name(), tables::column(space, &cache)));
        let db = DB::open_cf_descriptors(&tables::database(), path, columns)
            .map_err(|error| damage::explain(path, error))?;
        Ok(RocksState::new(db, path, alarm))
    }

    /// Opens a checkpoint to read from it.
    pub(super) fn open_read_only(path: &Path) -> io::Result<RocksState> {
        let names = Space::ALL.map(Space::name);
        let db = DB::open_cf_for_read_only(&Options::default(), path, names, false);
        let db = db.map_err(|error| damage::explain(path, error))?;
        Ok(RocksState::new(db, path, CorruptionSignal::default()))
    }

    fn new(db: DB, path: &Path, alarm: CorruptionSignal) -> RocksState {
        let obsolete = AtomicBool::new(false);
        let are_merges_paused = AtomicBool::new(false);
        RocksState { db: Some(db), path: path.to_owned(), obsolete, are_merges_paused, alarm }
    }

    fn db(&self) -> &DB {
        self.db.as_ref().expect("only dropping takes it")
    }

    fn column(&self, space: Space) -> Arc<BoundColumnFamily<'_>> {
        self.db().cf_handle(space.name()).expect("opened with this column family")
    }

    fn size(&self, space: Space, property: &PropName) -> u64 {
        self.db().property_int_value_cf(&self.column(space), property).ok().flatten().unwrap_or(0)
    }

    fn total(&self, property: &PropName) -> u64 {
        Space::ALL.into_iter().map(|space| self.size(space, property)).sum()
    }

    fn set_option(&self, space: Space, name: &str, value: &impl ToString) -> io::Result<()> {
        let options = [(name, &*value.to_string())];
        self.db().set_options_cf(&self.column(space), &options).map_err(io::Error::other)
    }

    fn merge(&self, space: Space) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let all = None::<&[u8]>;
        self.db().compact_range_cf_opt(&self.column(space), all, all, &options);
    }

    /// Returns whether the keys and values of a space that are not deleted have at most `bytes`.
    fn holds_at_most(&self, space: Space, bytes: u64) -> io::Result<bool> {
        let mut found = 0;
        self.read_once().walk(space, &[], None, &mut |key, value| {
            found += (key.len() + value.len()) as u64;
            if found > bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(found <= bytes)
    }
}

impl StateDisk for RocksState {
    fn read(&self) -> Box<dyn View + '_> {
        Box::new(ReadView { db: self, snapshot: self.db().snapshot(), is_once: false })
    }

    fn read_once(&self) -> Box<dyn View + '_> {
        Box::new(ReadView { db: self, snapshot: self.db().snapshot(), is_once: true })
    }

    fn live(&self) -> Box<dyn View + '_> {
        Box::new(LiveView(self))
    }

    fn write(&self, writes: &mut dyn Iterator<Item = Write>) -> io::Result<()> {
        let columns = Space::ALL.map(|space| self.column(space));
        let writes: Vec<Write> = writes.collect();
        let bytes = |((_, key), value): &Write| key.len() + value.as_ref().map_or(0, Bytes::len);
        let mut batch = database::batch(writes.iter().map(bytes));
        for ((space, key), value) in writes {
            let column = &columns[space as usize];
            match value {
                Some(value) => batch.put_cf(column, key, value),
                None => batch.delete_cf(column, key),
            }
        }
        self.db().write_opt(batch, &unlogged()).map_err(|error| self.alarm.report(error))
    }

    fn is_write_stalled(&self) -> bool {
        use rocksdb::properties::{ACTUAL_DELAYED_WRITE_RATE, IS_WRITE_STOPPED};
        [IS_WRITE_STOPPED, ACTUAL_DELAYED_WRITE_RATE].into_iter().any(|name| {
            self.db().property_int_value(name).ok().flatten().is_some_and(|value| value > 0)
        })
    }

    fn remove_range(&self, space: Space, from: &[u8], to: &[u8]) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(&self.column(space), from, to);
        self.db().write_opt(batch, &unlogged()).map_err(|error| self.alarm.report(error))
    }

    fn flush(&self) -> io::Result<()> {
        let columns = Space::ALL.map(|space| self.column(space));
        let columns: Vec<&Arc<BoundColumnFamily<'_>>> = columns.iter().collect();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        pass(Step::StateFlush)?;
        self.db().flush_cfs_opt(&columns, &options).map_err(|error| self.alarm.report(error))?;
        pass(Step::StateFlushed)
    }

    fn rewrite(&self) -> io::Result<()> {
        self.flush()?;
        for space in Space::ALL {
            self.merge(space);
        }
        Ok(())
    }

    fn shrink(&self, space: Space, room: u64) -> io::Result<bool> {
        let stored = self.size(space, TOTAL_SST_FILES_SIZE);
        if stored <= room || self.holds_at_most(space, room)? {
            self.merge(space);
        } else if room >= MERGE_BYTES_MAX {
            self.set_option(space, "max_compaction_bytes", &(MERGE_BYTES_MAX / 2))?;
            self.merge(space);
            self.set_option(space, "max_compaction_bytes", &tables::COMPACTION_BYTES_MAX)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn limit_merges(&self, room: u64) -> io::Result<()> {
        let pauses = room < self.bytes().min(MERGE_BYTES_MAX);
        if self.are_merges_paused.swap(pauses, Ordering::Relaxed) == pauses {
            return Ok(());
        }
        // An option takes effect even if the disk has no room for the file that records it.
        let set =
            Space::ALL.map(|space| self.set_option(space, "disable_auto_compactions", &pauses));
        set.into_iter().collect()
    }

    fn bytes(&self) -> u64 {
        self.total(TOTAL_SST_FILES_SIZE) + self.unflushed_bytes()
    }

    fn unflushed_bytes(&self) -> u64 {
        self.total(CUR_SIZE_ALL_MEM_TABLES)
    }

    fn bytes_until_flush(&self) -> u64 {
        // RocksDB flushes at seven eighths of the limit.
        (tables::write_buffers_bytes() as u64 / 8 * 7).saturating_sub(self.unflushed_bytes())
    }

    fn checkpoint(&self, path: &Path) -> io::Result<()> {
        self.flush()?;
        Checkpoint::new(self.db())
            .and_then(|checkpoint| checkpoint.create_checkpoint(path))
            .map_err(|error| self.alarm.report(error))
    }

    fn open_checkpoint(&self, path: &Path) -> io::Result<Box<dyn StateDisk>> {
        Ok(Box::new(RocksState::open_read_only(path)?))
    }

    fn successor(&self, root: &Path, from: &Path) -> io::Result<Box<dyn StateDisk>> {
        let number: u64 = self.name().parse().map_err(|_| {
            io::Error::other(format!("the state's folder {} is not a number", self.name()))
        })?;
        let path = super::leftovers::free_path_after(root, number)?;
        fs::rename(from, &path)?;
        pass(Step::SnapshotMoved)?;
        Ok(Box::new(RocksState::open(&path, self.alarm.clone())?))
    }

    fn make_current(&self, root: &Path) -> io::Result<()> {
        current::write(root, self.name())
    }

    fn corruption_signal(&self) -> CorruptionSignal {
        self.alarm.clone()
    }

    fn discard(&self) {
        self.obsolete.store(true, Ordering::Release);
    }
}

impl Drop for RocksState {
    fn drop(&mut self) {
        drop(self.db.take());
        if self.obsolete.load(Ordering::Acquire)
            && let Err(error) = own_files::remove_database(&self.path)
        {
            tracing::warn!(path = %self.path.display(), "failed to remove a replaced state: {error}");
        }
    }
}

/// A snapshot of the database.
struct ReadView<'a> {
    db: &'a RocksState,
    snapshot: rocksdb::Snapshot<'a>,
    /// Does not add blocks to the cache.
    is_once: bool,
}

impl View for ReadView<'_> {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.snapshot.get_pinned_cf(&self.db.column(space), key);
        let value = value.map_err(|error| self.db.alarm.report(error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn walk(
        &self,
        space: Space,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> io::Result<()> {
        let column = self.db.column(space);
        let mut options = bounded(end);
        options.fill_cache(!self.is_once);
        let iterator = self.snapshot.raw_iterator_cf_opt(&column, options);
        walk(iterator, start, visit).map_err(|error| self.db.alarm.report(error))
    }
}

/// The database without a snapshot. Keys are read before they are written, and then they are in a
/// memtable: their blocks are not worth caching.
struct LiveView<'a>(&'a RocksState);

impl View for LiveView<'_> {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Bytes>> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let value = self.0.db().get_pinned_cf_opt(&self.0.column(space), key, &options);
        let value = value.map_err(|error| self.0.alarm.report(error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn walk(
        &self,
        space: Space,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> io::Result<()> {
        let column = self.0.column(space);
        let iterator = self.0.db().raw_iterator_cf_opt(&column, bounded(end));
        walk(iterator, start, visit).map_err(|error| self.0.alarm.report(error))
    }
}

/// Without a write-ahead log: the Raft log is enough.
fn unlogged() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

fn bounded(end: Option<&[u8]>) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(end) = end {
        options.set_iterate_upper_bound(end);
    }
    options
}

fn walk(
    mut iterator: DBRawIterator<'_>,
    start: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), rocksdb::Error> {
    iterator.seek(start);
    while let Some((key, value)) = iterator.item() {
        if visit(key, value) == ControlFlow::Break(()) {
            return Ok(());
        }
        iterator.next();
    }
    iterator.status()
}

#[cfg(test)]
mod tests {
    use rocksdb::properties::BLOCK_CACHE_USAGE;

    use super::*;

    #[test]
    fn full_scan_does_not_evict_block_cache() {
        let directory = tempfile::tempdir().unwrap();
        let state = RocksState::open_current(directory.path()).unwrap();
        let record = |n: u32| {
            let value = Bytes::from(vec![b'v'; 256]);
            ((Space::Current, n.to_be_bytes().to_vec()), Some(value))
        };
        state.write(&mut (0..10_000).map(record)).unwrap();
        state.flush().unwrap();
        let cached = || {
            let column = state.column(Space::Current);
            state.db().property_int_value_cf(&column, BLOCK_CACHE_USAGE).unwrap().unwrap()
        };
        let walk = |view: &dyn View| {
            let mut seen = 0;
            let mut count = |_: &[u8], _: &[u8]| {
                seen += 1;
                ControlFlow::Continue(())
            };
            view.walk(Space::Current, &[], None, &mut count).unwrap();
            seen
        };
        let before = cached();
        assert_eq!(walk(&*state.read_once()), 10_000);
        let key = 77u32.to_be_bytes();
        assert!(state.live().get(Space::Current, &key).unwrap().is_some());
        assert_eq!(cached(), before);
        assert_eq!(walk(&*state.read()), 10_000);
        assert!(cached() > before, "other reads fill the cache");
    }
}
