//! The replicated state on RocksDB: storage around the pure functions of [`crate::mvcc`].
//!
//! Its write-ahead log is disabled: the Raft log is the only durable write of a command. A batch of
//! applied entries and the index of the last one are written atomically, column families are
//! flushed together, and no entry is applied that the local log could still lose. So the files
//! always hold the state after some entry, and a restart replays the log from there.

mod batch;
mod cached_view;
pub(crate) mod current;
mod db;
mod disk;
mod leftovers;
mod machine;
mod prefetch;
mod read_times;
mod recent;
mod removed;
pub(crate) mod snapshot;
#[cfg(test)]
mod suite;
mod tables;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

#[cfg(test)]
pub(crate) use self::disk::{StateDisk, Write};
pub(crate) use self::{disk::StateDb, machine::StateMachine, removed::RemovedMembers};
use crate::{
    codec,
    lessor::Lessor,
    mvcc::{Space, View, apply::Applier, keys},
    raft_types::{LogId, StoredMembership, TypeConfig},
    types::{MemberId, Revision},
    watch_hub::WatchHub,
};

/// The last applied entry and the membership, stored with the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AppliedEntry {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl AppliedEntry {
    pub(crate) fn load(view: &impl View) -> io::Result<AppliedEntry> {
        match view.get(Space::Meta, keys::APPLIED)? {
            Some(bytes) => Ok(codec::unseal("the applied entry", &bytes)?),
            None => Ok(AppliedEntry::default()),
        }
    }
}

/// The Raft group as this member takes part in it.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The progress of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The index after the last applied entry.
    pub(crate) next_index: u64,
    pub(crate) revision: Revision,
    /// The oldest readable revision.
    pub(crate) compact_revision: Revision,
    /// The lowest version that all members understand.
    pub(crate) cluster_version: u32,
}

/// The applied state as readers use it.
pub(crate) struct AppliedState {
    directory: PathBuf,
    db: ArcSwap<StateDb>,
    watch_hub: WatchHub,
    lessor: Lessor,
    applied: watch::Sender<Applied>,
    removed: watch::Sender<RemovedMembers>,
    /// The compact revision below which history has been deleted on this member.
    reclaimed: watch::Sender<Revision>,
    /// The number of snapshots that are being sent to other members.
    transfers: watch::Sender<usize>,
    /// Has a receiver for each prefetch that uses the database.
    prefetches: watch::Sender<()>,
}

impl AppliedState {
    pub(crate) fn db(&self) -> Arc<StateDb> {
        self.db.load_full()
    }

    pub(crate) fn watch_hub(&self) -> &WatchHub {
        &self.watch_hub
    }

    /// Measures the time of leases.
    pub(crate) fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    pub(crate) fn applied(&self) -> Applied {
        *self.applied.borrow()
    }

    /// Whether a member was removed from the cluster.
    pub(crate) fn is_removed(&self, member: MemberId) -> bool {
        self.removed.borrow().contains(member)
    }

    /// Follows the removed members.
    pub(crate) fn watch_removals(&self) -> watch::Receiver<RemovedMembers> {
        self.removed.subscribe()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    /// Records up to which revision compacted history has been deleted.
    pub(crate) fn set_reclaimed(&self, compact_revision: Revision) {
        self.reclaimed
            .send_if_modified(|last| std::mem::replace(last, compact_revision) != compact_revision);
    }

    /// Returns whether anybody waits for compacted history to be deleted.
    pub(crate) fn is_reclaiming_awaited(&self) -> bool {
        !self.reclaimed.is_closed()
    }

    /// Follows up to which revision compacted history has been deleted.
    pub(crate) fn watch_reclaimed(&self) -> watch::Receiver<Revision> {
        self.reclaimed.subscribe()
    }

    /// Waits until no prefetch uses the database.
    pub(crate) async fn prefetches_ended(&self) {
        self.prefetches.closed().await;
    }

    /// Returns the directory for Raft snapshots that are built or received.
    pub(crate) fn snapshot_directory(&self) -> PathBuf {
        self.directory.join("snapshots")
    }

    fn state_directory(&self) -> PathBuf {
        self.directory.join("state")
    }
}

/// Opens the state below `directory`, or creates an empty one.
pub(crate) fn open(directory: &Path) -> io::Result<(Arc<AppliedState>, Applier, AppliedEntry)> {
    let db = StateDb::open_current(&directory.join("state"))?;
    from_db(directory, db)
}

/// Wraps an open database; other files are in `directory`.
pub(crate) fn from_db(
    directory: &Path,
    db: StateDb,
) -> io::Result<(Arc<AppliedState>, Applier, AppliedEntry)> {
    let snapshots = directory.join("snapshots");
    std::fs::create_dir_all(&snapshots)?;
    leftovers::remove(&snapshots, None)?;
    let (machine, entry, removed) = {
        let view = db.read();
        (Applier::load(&view)?, AppliedEntry::load(&view)?, RemovedMembers::load(&view)?)
    };
    let applied = Applied {
        next_index: entry.log_id.map_or(0, |id| id.index + 1),
        revision: machine.header.revision,
        compact_revision: machine.header.compact_revision,
        cluster_version: machine.header.cluster_version,
    };
    let shared = AppliedState {
        directory: directory.to_owned(),
        db: ArcSwap::from_pointee(db),
        watch_hub: WatchHub::new(machine.header.revision),
        lessor: Lessor::default(),
        applied: watch::Sender::new(applied),
        removed: watch::Sender::new(removed),
        reclaimed: watch::Sender::new(Revision(0)),
        transfers: watch::Sender::default(),
        prefetches: watch::Sender::default(),
    };
    Ok((Arc::new(shared), machine, entry))
}
