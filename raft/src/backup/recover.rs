//! Recovers from the permanent loss of a quorum with a surviving member.
//!
//! A survivor may have entries that were acknowledged without knowing that they were committed, so
//! its whole log is applied. It may lack acknowledged entries that only the lost members had. That
//! cannot be determined, so everything that is known is reported.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use openraft::{
    RaftLogReader,
    storage::{RaftLogStorage, RaftStateMachine},
};

use super::{BackupError, Restored, directory, restore};
use crate::{
    disk::{directory::unused, in_place},
    identity::{ClusterIdentity, stored_identity},
    log::LogStore,
    mvcc::record::Header,
    raft_types::{LogId, members_of},
    state::{self, AppliedEntry, StateDb, StateMachine},
    types::{Member, MemberId, Revision},
};

/// Entries applied at once.
const BATCH_ENTRIES: u64 = 1_024;

/// The store of a surviving member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The directory of the survivor's store.
    pub store: PathBuf,
    pub member: MemberId,
    pub cluster: u64,
    /// The generation of the cluster that it knows.
    pub generation: u64,
    /// The members of the cluster, as of its last applied entry.
    pub members: Vec<Member>,
    /// Term of its last entry.
    pub last_term: u64,
    /// Index of its last entry.
    pub last_index: u64,
    /// The last entry that it knows to be committed. Later ones may or may not have been
    /// acknowledged.
    pub committed: u64,
    /// The last entry that its state contains.
    pub applied: u64,
    /// The revision of that state.
    pub revision: Revision,
}

/// Reads the status of a stopped member's store. An interrupted recovery is completed first.
pub fn survey(store: &Path) -> Result<Survivor, BackupError> {
    in_place::finish(store).map_err(BackupError::store(store))?;
    if !store.join("log").is_dir() || !store.join("state").is_dir() {
        let reason = "it has none; specify the data folder of a server".to_owned();
        return Err(BackupError::Store { path: store.to_owned(), reason });
    }
    read_survivor(store).map_err(BackupError::store(store))
}

fn read_survivor(store: &Path) -> io::Result<Survivor> {
    let (header, entry) = {
        let db = StateDb::open_read_only(&directory::current_state(store)?)?;
        let view = db.read();
        (Header::load(&view)?, AppliedEntry::load(&view)?)
    };
    let mut log = LogStore::open(&store.join("log"))?;
    let (member, cluster) = stored_identity(&log)?
        .ok_or_else(|| io::Error::other("its member was never added to a cluster"))?;
    let (last, committed) = futures::executor::block_on(async {
        io::Result::Ok((log.get_log_state().await?.last_log_id, log.read_committed().await?))
    })?;
    log.close();
    let last =
        last.max(entry.log_id).ok_or_else(|| io::Error::other("nothing was ever written to it"))?;
    let applied = entry.log_id.map_or(0, |id| id.index);
    Ok(Survivor {
        store: store.to_owned(),
        member,
        cluster: cluster.id,
        generation: cluster.generation,
        members: members_of(entry.membership.membership()),
        last_term: last.committed_leader_id().term,
        last_index: last.index,
        committed: committed.map_or(0, |id: LogId| id.index).max(applied),
        applied,
        revision: header.revision,
    })
}

/// The most advanced survivor: that of the newest generation, then with the newest entry, as in an
/// election. Pure.
pub fn most_advanced(survivors: &[Survivor]) -> Result<Option<&Survivor>, BackupError> {
    let Some(first) = survivors.first() else { return Ok(None) };
    if let Some(foreign) = survivors.iter().find(|other| other.cluster != first.cluster) {
        return Err(BackupError::OtherCluster {
            one: foreign.store.clone(),
            other: first.store.clone(),
        });
    }
    let rank = |survivor: &&Survivor| {
        (survivor.generation, survivor.last_term, survivor.last_index, survivor.applied)
    };
    Ok(survivors.iter().max_by_key(rank))
}

/// Recovers from a survivor: applies its whole log, and makes it the only member of a new
/// generation of the cluster, in the directory `store`. The previous contents of that directory are kept at the
/// returned path.
pub fn recover(
    survivor: &Survivor,
    store: &Path,
    name: &str,
) -> Result<(Restored, Option<PathBuf>), BackupError> {
    for part in in_place::PARTS {
        refuse_mounted_part(&store.join(part))?;
    }
    let is_mounted = !directory::can_be_renamed(store);
    let fresh = if is_mounted {
        store.join(in_place::BUILDING)
    } else {
        directory::sibling(store, "recovering")
    };
    directory::remove(&fresh).map_err(BackupError::io("remove", &fresh))?;
    let unusable = BackupError::store(&survivor.store);
    copy(&survivor.store, &fresh, survivor.last_index).map_err(&unusable)?;
    let before = ClusterIdentity { id: survivor.cluster, generation: survivor.generation };
    let restored = restore::perform(&fresh, before, name).map_err(&unusable)?;
    let failed = BackupError::io("write", store);
    let replace = || -> io::Result<Option<PathBuf>> {
        if is_mounted {
            return in_place::replace(store);
        }
        directory::replace(&fresh, store)?;
        if !fresh.try_exists()? {
            return Ok(None);
        }
        let keep =
            unused(&directory::sibling(store, &format!("generation-{}", survivor.generation)))?;
        fs::rename(&fresh, &keep)?;
        Ok(Some(keep))
    };
    let kept = replace().map_err(failed)?;
    Ok((restored, kept))
}

/// Fails if a disk is mounted at this part of a store. The mount would move away with the previous
/// store, and hide the recovered part after the next boot.
fn refuse_mounted_part(part: &Path) -> Result<(), BackupError> {
    if directory::can_be_renamed(part) {
        return Ok(());
    }
    let reason = "it is a mount point, which cannot be replaced. Copy the whole `store` to another \
                  folder, unmount this disk, comment it out in /etc/fstab, and run this again, \
                  adding the copy with --from. Before the server starts, replace the store's \
                  files on that disk with the new ones, and mount it as before";
    Err(BackupError::Store { path: part.to_owned(), reason: reason.to_owned() })
}

/// Copies the state of a stopped store and applies its log to the copy, up to an index.
pub(super) fn copy(from: &Path, to: &Path, up_to: u64) -> io::Result<()> {
    directory::copy_state(from, to)?;
    let mut log = LogStore::open(&from.join("log"))?;
    let (shared, machine, entry) = state::open(to)?;
    let mut next = entry.log_id.map_or(0, |id| id.index + 1);
    let mut machine = StateMachine::new(shared.clone(), machine, entry, log.durable());
    let applied = futures::executor::block_on(async {
        while next <= up_to {
            let end = (next + BATCH_ENTRIES).min(up_to + 1);
            let entries = log.try_get_log_entries(next..end).await?;
            if entries.len() as u64 != end - next {
                return Err(io::Error::other(format!(
                    "its log lacks entries between {next} and {end}"
                )));
            }
            let entries = entries.into_iter().map(|entry| Ok((entry, None)));
            machine.apply(futures::stream::iter(entries)).await?;
            next = end;
        }
        Ok(())
    });
    log.close();
    applied?;
    shared.db().flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(store: &str, cluster: u64, rank: (u64, u64, u64)) -> Survivor {
        Survivor {
            store: PathBuf::from(store),
            member: MemberId(1),
            cluster,
            generation: rank.0,
            members: vec![],
            last_term: rank.1,
            last_index: rank.2,
            committed: 0,
            applied: 0,
            revision: Revision(1),
        }
    }

    #[test]
    fn survivor_with_the_newest_entry_is_chosen() {
        let all = [
            survivor("a", 1, (1, 2, 900)),
            survivor("b", 1, (1, 3, 100)),
            survivor("c", 1, (1, 3, 101)),
        ];
        assert_eq!(most_advanced(&all).unwrap().unwrap().store, Path::new("c"));
        let restored = survivor("d", 1, (2, 1, 1));
        let with = [all[2].clone(), restored];
        assert_eq!(most_advanced(&with).unwrap().unwrap().store, Path::new("d"));
        assert_eq!(most_advanced(&[]).unwrap(), None);
    }

    #[test]
    fn mounted_part_is_refused_with_a_remedy() {
        let error = refuse_mounted_part(Path::new("/proc")).unwrap_err().to_string();
        assert!(error.contains("adding the copy with --from"), "{error}");
        refuse_mounted_part(tempfile::tempdir().unwrap().path()).unwrap();
    }

    #[test]
    fn survivors_of_different_clusters_are_refused() {
        let both = [survivor("a", 1, (1, 1, 1)), survivor("b", 2, (1, 1, 1))];
        let error = most_advanced(&both).unwrap_err().to_string();
        assert_eq!(error, "b belongs to another cluster than a");
    }
}
