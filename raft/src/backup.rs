//! Backups, restores, and recovery after the loss of a quorum.
//!
//! ```text
//! a running store --save--> archive --restore--> a new directory
//! a stopped directory --save--'            .------> a new directory, in place of the survivor's
//! survivors of a lost quorum --recover--'
//! ```
//!
//! A backup is a checkpoint of the state with a [manifest](Manifest), as one stream ([`archive`]).
//! A restored or recovered store has a new member id and a new generation of the cluster, so that
//! earlier members cannot disturb it. Its revision is far above any that was ever returned, and
//! everything before is compacted, so that every client lists again instead of missing events
//! ([`restore`](mod@restore)).

mod archive;
mod directory;
mod recover;
mod restore;
mod save;
mod unpacked;

use std::{
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
pub(crate) use save::save;
use serde::{Deserialize, Serialize};

pub use self::{
    recover::{Survivor, most_advanced, recover, survey},
    save::{Backup, save_directory},
    unpacked::Unpacked,
};
use crate::{
    error::Corrupt,
    mvcc,
    state::StateDb,
    types::{KeyRange, Member, MemberId, RangeRequest, Revision},
};

/// The metadata of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The id of the cluster.
    pub cluster: u64,
    /// The generation of the cluster: rises with every restore and recovery.
    pub generation: u64,
    /// The member that made it.
    pub member: MemberId,
    /// The members of the cluster.
    pub members: Vec<Member>,
    pub revision: Revision,
    /// The oldest readable revision.
    pub compacted: Revision,
    /// The term of its last entry.
    pub term: u64,
    /// The index of its last entry.
    pub index: u64,
    /// The number of keys.
    pub keys: u64,
    /// The hash of the content, as `hash` of a member returns it.
    pub hash: u64,
    /// When it was made, in seconds since 1970.
    pub taken_at: u64,
    /// The release that made it.
    pub release: String,
}

/// A file that a caller adds to a backup. The store does not interpret it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub name: String,
    pub contents: Bytes,
}

/// A backup that was read completely and is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub manifest: Manifest,
    pub attachments: Vec<Attachment>,
    pub bytes: u64,
}

/// A restored or recovered store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub member: MemberId,
    /// The id of the cluster, which does not change.
    pub cluster: u64,
    pub generation: u64,
    /// The revision of the backup or survivor.
    pub before: Revision,
    /// The revision at which it continues; everything before is compacted.
    pub revision: Revision,
}

/// Why a backup or a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup, or one of a newer release.
    #[error("{} is not a backup that this release can read: {reason}", path.display())]
    Unknown { path: PathBuf, reason: String },
    /// The file is corrupt.
    #[error("the backup {} is corrupt: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The directory has no store, or one that cannot be read.
    #[error("cannot use the store in {}: {reason}", path.display())]
    Store { path: PathBuf, reason: String },
    /// The directories belong to different clusters.
    #[error("{} belongs to another cluster than {}", one.display(), other.display())]
    OtherCluster { one: PathBuf, other: PathBuf },
    #[error("cannot {what} {}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

impl BackupError {
    fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BackupError + use<> {
        let path = path.to_owned();
        move |source| BackupError::Io { what, path, source }
    }

    fn store(path: &Path) -> impl Fn(io::Error) -> BackupError + use<> {
        let path = path.to_owned();
        move |error| BackupError::Store {
            path: path.clone(),
            reason: kontiki_base::errors::error_chain(&error),
        }
    }

    fn damaged(path: &Path, reason: impl Into<String>) -> BackupError {
        BackupError::Damaged { path: path.to_owned(), reason: reason.into() }
    }

    fn unknown(path: &Path, corrupt: &Corrupt) -> BackupError {
        BackupError::Unknown { path: path.to_owned(), reason: corrupt.to_string() }
    }
}

/// Reads a backup and verifies all of it.
pub fn inspect(backup: &Path) -> Result<Inspection, BackupError> {
    archive::read(backup, &mut |_, _| Ok(Box::new(io::sink())))
}

/// Like [`inspect`], for a stream of `bytes` bytes. `name` is used in errors.
pub fn inspect_stream(
    source: impl io::Read + 'static,
    bytes: u64,
    name: &str,
) -> Result<Inspection, BackupError> {
    let discard = &mut |_, _: &_| -> io::Result<Box<dyn io::Write>> { Ok(Box::new(io::sink())) };
    archive::read_from(Box::new(source), bytes, Path::new(name), discard)
}

/// The value of a key in the state of a stopped store, such as one that was just restored.
pub fn value_in(store: &Path, key: &str) -> Result<Option<Bytes>, BackupError> {
    let read = || -> io::Result<Option<Bytes>> {
        let db = StateDb::open_read_only(&directory::current_state(store)?)?;
        let request = RangeRequest::new(KeyRange::key(key.to_owned()));
        let reply = mvcc::range::range(&db.read(), &request).map_err(io::Error::other)?;
        Ok(reply.kvs.into_iter().next().map(|kv| kv.value))
    };
    read().map_err(BackupError::store(store))
}

/// Restores a backup into the empty or missing directory `store`, as a cluster whose only member is
/// called `name`. The directory appears only when it is complete.
pub fn restore(
    backup: &Path,
    store: &Path,
    name: &str,
) -> Result<(Inspection, Restored), BackupError> {
    restore_above(backup, store, name, Revision(0))
}

/// Like [`restore()`], when clients may know revisions up to `known` from another store.
pub fn restore_above(
    backup: &Path,
    store: &Path,
    name: &str,
    known: Revision,
) -> Result<(Inspection, Restored), BackupError> {
    directory::refuse_mount_point(store)?;
    if directory::has_entries(store).map_err(BackupError::io("look into", store))? {
        return Err(BackupError::Store {
            path: store.to_owned(),
            reason: "it holds a store already; restore into a new folder".to_owned(),
        });
    }
    let fresh = directory::sibling(store, "restoring");
    directory::remove(&fresh).map_err(BackupError::io("remove", &fresh))?;
    let state = directory::new_state(&fresh).map_err(BackupError::io("create", &fresh))?;
    let inspection = unpacked::unpack(backup, &state)?;
    directory::sync_all(&state).map_err(BackupError::io("write", &state))?;
    let Manifest { cluster, generation, .. } = inspection.manifest;
    let before = crate::identity::ClusterIdentity { id: cluster, generation };
    let restored =
        restore::perform_above(&fresh, before, name, known).map_err(BackupError::store(backup))?;
    directory::replace(&fresh, store).map_err(BackupError::io("write", store))?;
    Ok((inspection, restored))
}
