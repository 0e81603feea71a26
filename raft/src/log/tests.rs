//! Tests of the Raft log.

use openraft::testing::log_id;

use super::*;

/// A disk that records syncs, and reclaimed entries with the number of syncs before.
struct RecordingDisk {
    disk: RocksLog,
    syncs: Mutex<usize>,
    reclaimed: Mutex<Vec<(u64, usize)>>,
}

impl LogDisk for RecordingDisk {
    fn meta(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        self.disk.meta(key)
    }

    fn write(&self, writes: Vec<LogWrite>) -> io::Result<()> {
        self.disk.write(writes)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()?;
        *self.syncs.lock() += 1;
        Ok(())
    }

    fn last(&self) -> io::Result<Option<Vec<u8>>> {
        self.disk.last()
    }

    fn walk(&self, from: u64, visit: &mut VisitEntry<'_>) -> io::Result<()> {
        self.disk.walk(from, visit)
    }

    fn reclaim(&self, first_kept: u64) -> io::Result<()> {
        self.reclaimed.lock().push((first_kept, *self.syncs.lock()));
        self.disk.reclaim(first_kept)
    }
}

#[tokio::test]
async fn files_are_deleted_only_after_the_purge_is_durable() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RocksLog::open(directory.path()).unwrap();
    let (syncs, reclaimed) = (Mutex::default(), Mutex::default());
    let disk = Arc::new(RecordingDisk { disk, syncs, reclaimed });
    let mut log = LogStore::on(disk.clone()).unwrap();
    log.purge(log_id::<TypeConfig>(1, 1, 9)).await.unwrap();
    log.close();
    assert_eq!(*disk.reclaimed.lock(), [(10, 1)]);
}

#[tokio::test]
async fn committed_index_is_written_with_the_next_write_or_at_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second] = [3, 4].map(|index| Some(log_id::<TypeConfig>(1, 1, index)));
    let mut log = LogStore::open(directory.path()).unwrap();
    log.save_committed(first).await.unwrap();
    assert_eq!(log.read_meta(COMMITTED).unwrap(), None);
    log.purge(log_id::<TypeConfig>(1, 1, 2)).await.unwrap();
    assert_eq!(log.read_meta(COMMITTED).unwrap(), Some(first));
    log.save_committed(second).await.unwrap();
    log.close();
    drop(log);
    let mut log = LogStore::open(directory.path()).unwrap();
    assert_eq!(log.read_committed().await.unwrap(), second);
}

#[tokio::test]
async fn purged_entries_stay_on_disk_but_are_never_read() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(RocksLog::open(directory.path()).unwrap());
    let id = |term, index| log_id::<TypeConfig>(term, 1, index);
    let stored = |index| LogWrite::Entry(index, codec::seal(&Entry::new_blank(id(5, index))));
    disk.write((0..10).map(stored).collect()).unwrap();
    let mut log = LogStore::on(disk.clone()).unwrap();

    log.purge(id(5, 6)).await.unwrap();
    let kept = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(Vec::from_iter(kept.iter().map(Entry::index)), [7, 8, 9]);
    log.truncate_after(Some(id(5, 6))).await.unwrap();
    assert!(disk.last().unwrap().is_some());
    assert_eq!(log.state().unwrap().last_log_id, Some(id(5, 6)));

    // Release 0.3.0 takes the last stored entry for the end of the log if its term is higher.
    log.purge(id(3, 20)).await.unwrap();
    assert_eq!(disk.last().unwrap(), None);
    assert_eq!(log.state().unwrap().last_log_id, Some(id(3, 20)));
    log.close();
}
