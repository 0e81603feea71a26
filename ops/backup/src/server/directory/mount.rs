//! Notices that the file system of the backup folder is not mounted.
//!
//! Without the mount, backups would fill the server's own disk and be hidden by the next mount. So
//! the store records the mount point of each server's folder. A new or emptied folder is not an
//! error. Servers of earlier releases ignore these store keys.

use std::{
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use kontiki_raft::{Consistency, KeyRange, Op, Put, RangeRequest, Store, Txn};
use serde::{Deserialize, Serialize};

use crate::server::{
    destination::Destination,
    name::{Name, Stored},
    plan, record,
};

/// The prefix of the store keys, which is followed by a server's name.
const KEY_PREFIX: &str = "/registry/kontiki/backups/mounts/";

/// The mount point of a server's backup folder.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    /// The cluster's generation. A restored cluster may run on other machines with the same names.
    generation: u64,
    folder: PathBuf,
    mount_point: PathBuf,
}

impl Mount {
    /// Whether the recorded mount has disappeared, so that the same folder is now on the underlying
    /// file system.
    fn is_gone(&self, now: &Mount) -> bool {
        (self.generation, &self.folder) == (now.generation, &now.folder)
            && !now.mount_point.starts_with(&self.mount_point)
    }
}

/// Like [`check`], but also records the mount point. Called at startup and before each backup.
pub(crate) async fn require(
    store: &Store,
    server: &str,
    destination: &Destination,
    stored: &[Stored],
) -> Result<()> {
    let Some(changed) = compare(store, server, destination, stored).await? else { return Ok(()) };
    let write = async {
        let put = Put::new(format!("{KEY_PREFIX}{server}"), serde_json::to_vec(&changed)?);
        anyhow::Ok(store.txn(Txn::from_ops([Op::Put(put)])).await?)
    };
    // A store that accepts no writes still needs backups. The next backup retries the write.
    if let Err(error) = write.await {
        tracing::info!("cannot record the mount point of {destination}: {error:#}");
    }
    Ok(())
}

/// Fails if the destination is a folder whose file system is no longer mounted. `stored` lists the
/// backups found there.
pub(crate) async fn check(
    store: &Store,
    server: &str,
    destination: &Destination,
    stored: &[Stored],
) -> Result<()> {
    compare(store, server, destination, stored).await.map(drop)
}

/// Compares the folder's mount point with the recorded one, and returns it if the record needs
/// updating. Fails if both the mount and the last backup are gone.
async fn compare(
    store: &Store,
    server: &str,
    destination: &Destination,
    stored: &[Stored],
) -> Result<Option<Mount>> {
    let Destination::Directory(directory) = destination else { return Ok(None) };
    let found = directory.blocking(|folder| Ok(mount_point(folder)?)).await;
    let now = Mount {
        generation: store.generation(),
        folder: directory.path.clone(),
        mount_point: found
            .with_context(|| format!("cannot find the mount point of {directory}"))?,
    };
    let request = RangeRequest::new(KeyRange::key(format!("{KEY_PREFIX}{server}")));
    let reply =
        store.range(RangeRequest { consistency: Consistency::Serializable, ..request }).await?;
    let former = reply.kvs.first().and_then(|kv| serde_json::from_slice::<Mount>(&kv.value).ok());
    match former {
        Some(former) if former == now => Ok(None),
        Some(former) if former.is_gone(&now) && lacks_last_backup(store, stored).await? => bail!(
            "{directory} lacks the last backup, and is no longer on the file system that was mounted \
             at {}; mount it again, or if the folder has moved on purpose, copy the backups into it \
             or give it another path",
            former.mount_point.display()
        ),
        _ => Ok(Some(now)),
    }
}

/// Whether the last recorded backup is missing. Older backups prove nothing, because they may have
/// been written during an earlier loss of the mount.
async fn lacks_last_backup(store: &Store, stored: &[Stored]) -> Result<bool> {
    let (record, _) = record::read(store).await?;
    Ok(match record.and_then(|record| Name::parse(&record.backup.name)) {
        Some(last) => plan::is_missing(&last, stored),
        None => stored.is_empty(),
    })
}

/// The mount point of the file system that has the folder, or on which it would be created.
fn mount_point(folder: &Path) -> io::Result<PathBuf> {
    let mut existing = PathBuf::from("/");
    for ancestor in folder.ancestors() {
        match ancestor.canonicalize() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            resolved => existing = resolved?,
        }
        break;
    }
    while !is_file_system_root(&existing)? {
        existing.pop();
    }
    Ok(existing)
}

fn is_file_system_root(path: &Path) -> io::Result<bool> {
    let Some(parent) = path.parent() else { return Ok(true) };
    // A bind mount may have the same device as its parent.
    Ok(kontiki_raft::is_mount_point(path) || path.metadata()?.dev() != parent.metadata()?.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_does_not_exist_has_the_mount_point_of_its_parent() {
        assert_eq!(mount_point(Path::new("/proc/self/no/such")).unwrap(), Path::new("/proc"));
        assert_eq!(mount_point(Path::new("/no/such")).unwrap(), Path::new("/"));
    }

    #[test]
    fn only_the_same_folder_on_an_outer_file_system_is_gone() {
        let mount = |generation, folder: &str, mount_point: &str| Mount {
            generation,
            folder: folder.into(),
            mount_point: mount_point.into(),
        };
        let former = mount(1, "/mnt/nas/b", "/mnt/nas");
        for (now, is_gone) in [
            (mount(1, "/mnt/nas/b", "/"), true),
            (mount(1, "/mnt/nas/b", "/mnt"), true),
            (mount(1, "/mnt/nas/b", "/mnt/nas"), false),
            (mount(1, "/mnt/nas/b", "/mnt/nas/b"), false),
            (mount(1, "/other", "/"), false),
            (mount(2, "/mnt/nas/b", "/"), false),
        ] {
            assert_eq!(former.is_gone(&now), is_gone, "{now:?}");
        }
    }
}
