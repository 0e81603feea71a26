//! Raft snapshots. Each is a RocksDB checkpoint in its own directory, which is deleted on drop.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::RaftSnapshotBuilder;
use tokio::{sync::watch, time::timeout};

use super::{AppliedEntry, AppliedState};
use crate::{
    disk::own_files::DIRECTORY_NUMBERS,
    failpoints::{Step, pass},
    raft_types::{SnapshotMeta, TypeConfig},
    runtime::blocking,
};

/// How long a transfer delays purging of the log.
const TRANSFER_MAX: Duration = Duration::from_secs(15 * 60);

/// A snapshot with its metadata.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotFiles>;

/// A directory with the files of a state.
#[derive(Debug)]
pub(crate) struct SnapshotFiles {
    path: PathBuf,
    transfer: Option<Transfer>,
}

/// Marks a snapshot that is being sent to another member.
#[derive(Debug)]
struct Transfer(watch::Sender<usize>);

impl Transfer {
    fn begin(transfers: &watch::Sender<usize>) -> Transfer {
        transfers.send_modify(|count| *count += 1);
        Transfer(transfers.clone())
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl SnapshotFiles {
    /// Reserves a new directory name below `directory`.
    pub(crate) fn reserve(directory: &Path) -> io::Result<SnapshotFiles> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        fs::create_dir_all(directory)?;
        loop {
            let number = LAST.fetch_add(1, Ordering::Relaxed) % DIRECTORY_NUMBERS;
            let path = directory.join(format!("{number:06}"));
            // An existing directory may be an administrator's. RocksDB would empty the second one.
            if !path.exists() && !path.with_extension("tmp").exists() {
                return Ok(SnapshotFiles { path, transfer: None });
            }
        }
    }

    /// Where the files are.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Its files, in order of their names.
    pub(crate) fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                files.push(entry.path());
            }
        }
        files.sort();
        Ok(files)
    }
}

impl Drop for SnapshotFiles {
    fn drop(&mut self) {
        // The directory is gone if it became the state.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Makes a snapshot of the applied state, or a slightly later one.
pub(crate) fn take(shared: &AppliedState) -> io::Result<Snapshot> {
    pass(Step::SnapshotBuild)?;
    let files = SnapshotFiles::reserve(&shared.snapshot_directory())?;
    let db = shared.db();
    db.checkpoint(files.path())?;
    // Entries may be applied concurrently, so the last applied entry is read from the checkpoint.
    let entry = AppliedEntry::load(&db.open_checkpoint(files.path())?.read())?;
    pass(Step::SnapshotBuilt)?;
    let meta = SnapshotMeta { last_log_id: entry.log_id, last_membership: entry.membership };
    Ok(Snapshot { meta, snapshot: files })
}

/// Makes a snapshot for another member.
pub(super) fn take_for_transfer(shared: &AppliedState) -> io::Result<Snapshot> {
    let transfer = Transfer::begin(&shared.transfers);
    let mut snapshot = take(shared)?;
    snapshot.snapshot.transfer = Some(transfer);
    Ok(snapshot)
}

/// Makes snapshots while entries are applied.
pub(crate) struct Builder {
    pub(super) shared: Arc<AppliedState>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let shared = self.shared.clone();
        // Wait for running transfers: the log will be purged up to the new snapshot, but a member
        // that receives an older snapshot still needs those entries.
        let mut transfers = shared.transfers.subscribe();
        let _ = timeout(TRANSFER_MAX, transfers.wait_for(|count| *count == 0)).await;
        let taken = blocking(move || take(&shared)).await;
        taken.map_err(io::Error::other)?
    }
}
