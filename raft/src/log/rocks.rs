//! The log's RocksDB: two column families, one write-ahead log.

use std::{
    io,
    ops::{ControlFlow, Range},
    path::Path,
    sync::Arc,
};

use rocksdb::{
    BoundColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Direction,
    ErrorKind, IteratorMode, Options,
};

use super::{
    disk::{LogDisk, LogWrite, VisitEntry},
    power_cut,
    preallocation::Preallocation,
    sync_mark::SyncMark,
};
use crate::{
    disk::{damage, database, directory, io_error, own_files},
    memory,
    mutations::Mutation,
};

const META: &str = "meta";
const ENTRIES: &str = "entries";

/// Memory for entries before RocksDB writes them to a table file. Tables of consecutive entries do
/// not overlap, so more of them cause no more compaction.
const WRITE_BUFFER_BYTES: usize = 8 << 20;
/// The step by which a memtable grows.
const ARENA_BLOCK_BYTES: usize = 256 << 10;
/// The size of the write-ahead log at which RocksDB flushes memtables.
const WAL_BYTES_MAX: u64 = 64 << 20;

pub(super) struct RocksLog {
    db: DB,
    mark: SyncMark,
    preallocation: Preallocation,
}

impl RocksLog {
    /// Opens or creates it in `path`.
    pub(super) fn open(path: &Path) -> io::Result<RocksLog> {
        directory::create(path)?;
        own_files::check_no_foreign_log(path, own_files::OwnLogs::Written)?;
        damage::check_current_exists(path)?;
        let (mark, synced) = SyncMark::open(path)?;
        let db = open(path, synced)?;
        let last = db.latest_sequence_number();
        if last < synced {
            return Err(damage::corrupt(format!(
                "the log ends with write {last}, but write {synced} had been made durable: {}",
                damage::end_of_log(path)
            )));
        }
        Ok(RocksLog { db, mark, preallocation: Preallocation::new(path) })
    }

    fn column(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        self.db.cf_handle(name).expect("opened with this column family")
    }
}

impl LogDisk for RocksLog {
    fn meta(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        self.db.get_cf(&self.column(META), key).map_err(io_error)
    }

    fn write(&self, writes: Vec<LogWrite>) -> io::Result<()> {
        let (meta, entries) = (self.column(META), self.column(ENTRIES));
        let bytes = writes.iter().map(|write| match write {
            LogWrite::Entry(_, entry) => entry.len(),
            LogWrite::Meta(..) | LogWrite::Remove(_) => 0,
        });
        let mut batch = database::batch(bytes);
        for write in writes {
            match write {
                LogWrite::Meta(key, value) => batch.put_cf(&meta, key, value),
                LogWrite::Entry(index, entry) => {
                    batch.put_cf(&entries, index.to_be_bytes(), entry);
                }
                LogWrite::Remove(Range { start, end }) => {
                    batch.delete_range_cf(&entries, start.to_be_bytes(), end.to_be_bytes());
                }
            }
        }
        self.preallocation.record(batch.size_in_bytes());
        self.db.write(batch).map_err(io_error)
    }

    fn sync(&self) -> io::Result<()> {
        if Mutation::SkipFsync.is_on() {
            return self.db.flush_wal(false).map_err(io_error);
        }
        self.preallocation.before_sync();
        let written = self.db.latest_sequence_number();
        self.db.flush_wal(true).map_err(io_error)?;
        self.mark.advance(written)
    }

    fn last(&self) -> io::Result<Option<Vec<u8>>> {
        let mut newest = self.db.iterator_cf(&self.column(ENTRIES), IteratorMode::End);
        let last = newest.next().transpose().map_err(io_error)?;
        Ok(last.map(|(_, entry)| entry.into_vec()))
    }

    fn walk(&self, from: u64, visit: &mut VisitEntry<'_>) -> io::Result<()> {
        let from = from.to_be_bytes();
        let mode = IteratorMode::From(&from, Direction::Forward);
        for item in self.db.iterator_cf(&self.column(ENTRIES), mode) {
            let (key, entry) = item.map_err(io_error)?;
            if visit(index_of(&key)?, &entry)? == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    fn reclaim(&self, first_kept: u64) -> io::Result<()> {
        // RocksDB includes the end of this range.
        let Some(last) = first_kept.checked_sub(1) else { return Ok(()) };
        let (from, to) = (0_u64.to_be_bytes(), last.to_be_bytes());
        self.db.delete_file_in_range_cf(&self.column(ENTRIES), from, to).map_err(io_error)
    }

    fn drop_duplicates(&self) -> io::Result<()> {
        // The metadata hardly grows, and so keeps write-ahead logs whose entries are in tables.
        self.db.flush_cf(&self.column(META)).map_err(io_error)
    }

    fn shrink(&self, first_kept: u64) -> io::Result<()> {
        self.reclaim(first_kept)?;
        self.write(vec![LogWrite::Remove(0..first_kept)])?;
        self.db.flush_cf(&self.column(ENTRIES)).map_err(io_error)?;
        self.drop_duplicates()?;
        let end = Some(first_kept.to_be_bytes());
        self.db.compact_range_cf(&self.column(ENTRIES), None::<&[u8]>, end);
        Ok(())
    }
}

/// Opens the database; its end may be damaged by a crash or a power failure.
fn open(path: &Path, synced: u64) -> io::Result<DB> {
    let refused = if power_cut::has_hole(path)? {
        damage::corrupt(format!("there is a hole in the write-ahead log in {}", path.display()))
    } else {
        match DB::open_cf_descriptors(&options(), path, columns()) {
            Ok(db) => return Ok(db),
            Err(error) if error.kind() != ErrorKind::Corruption => {
                return Err(damage::explain(path, error));
            }
            Err(error) => damage::explain(path, error),
        }
    };
    power_cut::open(path, synced)?.ok_or(refused)
}

fn index_of(key: &[u8]) -> io::Result<u64> {
    let bytes = key.try_into().map_err(|_| io::Error::other("a log key is not 8 bytes long"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// The column families with their options.
pub(super) fn columns() -> [ColumnFamilyDescriptor; 2] {
    [META, ENTRIES].map(|name| {
        let mut options = Options::default();
        options.set_write_buffer_size(memory::buffer(WRITE_BUFFER_BYTES));
        options.set_arena_block_size(ARENA_BLOCK_BYTES);
        // Entries are purged within minutes.
        options.set_compression_type(DBCompressionType::None);
        ColumnFamilyDescriptor::new(name, options)
    })
}

/// The options of the whole database.
pub(super) fn options() -> Options {
    let mut options = database::options();
    options.set_manual_wal_flush(true);
    // An incomplete last record was never acknowledged. Damage before the end may concern
    // acknowledged entries: then the member must not start.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_open_files(128);
    options
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf};

    use super::*;
    use crate::disk::wal::{self, ScanDepth};

    const SYNCED: u64 = 50;
    const ALL: u64 = 150;
    const ENTRY_BYTES: usize = 3_000;
    const PAGE: usize = 4 << 10;
    const BLOCK: usize = 32 << 10;

    /// A log's directory after a power failure: some entries are synced, more are written.
    struct AfterPowerFailure {
        directory: tempfile::TempDir,
        log: PathBuf,
        /// Where the log ended when it was synced.
        synced: usize,
    }

    fn write(log: &RocksLog, entries: Range<u64>) {
        for index in entries {
            let entry = LogWrite::Entry(index, vec![7; ENTRY_BYTES]);
            log.write(vec![entry, LogWrite::Meta("last".to_owned(), index.to_be_bytes().to_vec())])
                .unwrap();
        }
        log.db.flush_wal(false).unwrap();
    }

    fn power_failure() -> AfterPowerFailure {
        let lived = tempfile::tempdir().unwrap();
        let log = RocksLog::open(lived.path()).unwrap();
        write(&log, 0..SYNCED);
        log.sync().unwrap();
        let path = damage::files(lived.path(), "log").pop().unwrap();
        let synced = usize::try_from(fs::metadata(&path).unwrap().len()).unwrap();
        write(&log, SYNCED..ALL);
        let directory = crashed(lived.path());
        let log = directory.path().join(path.file_name().unwrap());
        AfterPowerFailure { directory, log, synced }
    }

    /// The files of an open log, as a crash would leave them.
    fn crashed(lived: &Path) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for entry in fs::read_dir(lived).unwrap() {
            let path = entry.unwrap().path();
            fs::copy(&path, directory.path().join(path.file_name().unwrap())).unwrap();
        }
        directory
    }

    /// A log whose entries were synced one by one, and the lengths of its file after each.
    fn small_syncs(directory: &Path, entries: u64) -> (RocksLog, Vec<u64>) {
        let log = RocksLog::open(directory).unwrap();
        let append = |index| {
            write(&log, index..index + 1);
            log.sync().unwrap();
            fs::metadata(damage::files(directory, "log").pop().unwrap()).unwrap().len()
        };
        let lengths = (0..entries).map(append).collect();
        (log, lengths)
    }

    #[test]
    fn small_syncs_rarely_extend_the_file_and_survive_a_crash() {
        let lived = tempfile::tempdir().unwrap();
        let (log, mut lengths) = small_syncs(lived.path(), ALL);
        lengths.dedup();
        assert!(lengths.len() <= 3, "{lengths:?}");
        // A second file follows the zeros of the first.
        log.db.flush_cf(&log.column(META)).unwrap();
        for last in [ALL, ALL + 1] {
            let left = crashed(lived.path());
            let logs = damage::files(left.path(), "log");
            assert_eq!(wal::first_damage(&logs, ScanDepth::Checksums).unwrap(), None);
            assert_eq!(count(&RocksLog::open(left.path()).unwrap()), last);
            write(&log, last..last + 1);
            log.sync().unwrap();
        }
    }

    #[test]
    fn preallocated_log_tells_a_torn_write_from_a_lost_one() {
        let lived = tempfile::tempdir().unwrap();
        let (log, _) = small_syncs(lived.path(), 5);
        write(&log, 5..6);
        for (lost_bytes, expected) in [(100, Some(5)), (ENTRY_BYTES + 500, None)] {
            let left = crashed(lived.path());
            let path = damage::files(left.path(), "log").pop().unwrap();
            let mut bytes = fs::read(&path).unwrap();
            let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
            bytes[end - lost_bytes..].fill(0);
            fs::write(path, bytes).unwrap();
            assert_eq!(RocksLog::open(left.path()).ok().map(|log| count(&log)), expected);
        }
    }

    /// Counts the entries, which must be without gaps, and checks that the latest metadata is
    /// theirs.
    fn count(log: &RocksLog) -> u64 {
        let mut count = 0;
        log.walk(0, &mut |index, _| {
            assert_eq!(index, count, "there is a hole");
            count += 1;
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
        assert_eq!(log.meta("last").unwrap(), Some((count - 1).to_be_bytes().to_vec()));
        count
    }

    /// Ranges of unsynced bytes that a power failure may turn into zeros.
    fn cuts(end: usize, length: usize) -> Vec<(&'static str, Range<usize>)> {
        let page = (end + 20 * ENTRY_BYTES).next_multiple_of(PAGE);
        let block = (end + 20 * ENTRY_BYTES).next_multiple_of(BLOCK);
        vec![
            ("nothing is missing", 0..0),
            ("all behind a record's head", end + 100..length),
            ("all behind the last sync", end..length),
            ("a page in the middle", page..page + PAGE),
            ("two pages in the middle", page..page + 2 * PAGE),
            ("a block in the middle", block..block + BLOCK),
            ("the end", length - 10..length),
        ]
    }

    #[test]
    fn log_opens_after_a_power_failure_with_all_synced_entries() {
        for nth in 0..7 {
            let left = power_failure();
            let mut bytes = fs::read(&left.log).unwrap();
            let (what, zeros) = cuts(left.synced, bytes.len()).swap_remove(nth);
            bytes[zeros].fill(0);
            fs::write(&left.log, bytes).unwrap();
            let log = RocksLog::open(left.directory.path())
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            let found = count(&log);
            assert!((SYNCED..=ALL).contains(&found), "{what}: {found}");
            assert_eq!(found == ALL, nth == 0, "{what}: {found}");
            write(&log, found..ALL + 10);
            log.sync().unwrap();
            drop(log);
            let log = RocksLog::open(left.directory.path()).unwrap();
            assert_eq!(count(&log), ALL + 10, "{what}");
        }
    }

    #[test]
    fn reclaiming_deletes_whole_tables_and_never_the_first_kept_entry() {
        let directory = tempfile::tempdir().unwrap();
        let log = RocksLog::open(directory.path()).unwrap();
        for table in [0..10, 10..20, 20..30] {
            write(&log, table.clone());
            let [first, last] = [table.start, table.end - 1].map(|index| Some(index.to_be_bytes()));
            log.db.compact_range_cf(&log.column(ENTRIES), first, last);
        }
        for (first_kept, first_stored) in [(0, 0), (9, 0), (10, 10), (19, 10), (25, 20)] {
            log.reclaim(first_kept).unwrap();
            let mut stored = Vec::new();
            let mut collect = |index, _: &[u8]| {
                stored.push(index);
                Ok(ControlFlow::Continue(()))
            };
            log.walk(0, &mut collect).unwrap();
            assert_eq!(stored, Vec::from_iter(first_stored..30), "{first_kept}");
        }
    }

    #[test]
    fn column_families_have_their_options() {
        let directory = tempfile::tempdir().unwrap();
        drop(RocksLog::open(directory.path()).unwrap());
        let options = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
        let is_options = |path: &PathBuf| path.to_str().unwrap().contains("OPTIONS-");
        let options = fs::read_to_string(options.filter(is_options).max().unwrap()).unwrap();
        for name in [META, ENTRIES] {
            let own =
                options.split("[CFOptions").find(|part| part.contains(&format!("\"{name}\"]")));
            for line in [
                format!("write_buffer_size={WRITE_BUFFER_BYTES}"),
                format!("arena_block_size={ARENA_BLOCK_BYTES}"),
                "compression=kNoCompression".to_owned(),
            ] {
                assert!(own.unwrap().contains(&format!("\n  {line}\n")), "{name}: {line}");
            }
        }
    }

    /// Shows why [`power_cut`] is needed.
    #[test]
    fn rocksdb_alone_refuses_a_log_damaged_by_a_power_failure() {
        for nth in [1, 3] {
            let left = power_failure();
            let mut bytes = fs::read(&left.log).unwrap();
            let (what, zeros) = cuts(left.synced, bytes.len()).swap_remove(nth);
            bytes[zeros].fill(0);
            fs::write(&left.log, bytes).unwrap();
            let opened = DB::open_cf_descriptors(&options(), left.directory.path(), columns());
            assert_eq!(opened.expect_err(what).kind(), ErrorKind::Corruption);
        }
    }

    #[test]
    fn damage_to_synced_entries_is_refused_without_changing_files() {
        let flip: fn(&mut [u8]) = |bytes| bytes[0] ^= 1;
        let zeros: fn(&mut [u8]) = |bytes| bytes.fill(0);
        for (at, length, how) in
            [(50_000, 1, flip), (10_000, 1, flip), (BLOCK, BLOCK, zeros), (BLOCK, PAGE, zeros)]
        {
            let left = power_failure();
            let mut bytes = fs::read(&left.log).unwrap();
            how(&mut bytes[at..at + length]);
            fs::write(&left.log, &bytes).unwrap();
            for _ in 0..2 {
                let refused = RocksLog::open(left.directory.path()).err().expect("it is refused");
                assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
                let refused = refused.to_string();
                let name = left.log.file_name().unwrap().to_str().unwrap();
                assert!(refused.contains(name), "{refused}");
                assert!(refused.contains("had been made durable"), "{refused}");
                assert_eq!(fs::read(&left.log).unwrap(), bytes);
            }
        }
    }
}
