//! The snapshots of the objects that each server keeps on its own disk, without any setting.
//!
//! ```text
//! local-snapshots/kontiki-*.backup   taken when [`plan`] says so, and before an [`upgrade`]
//!                 keyring            the store's current keyring, for older snapshots ([`keys`])
//!                 release.json       what the last start was allowed to write, and its snapshot
//! ```
//!
//! A snapshot has the store's files and no key, so it reveals what the store does, and needs the
//! server's `pki` folder. When the store erases old versions of Secrets, the snapshots go with them.

pub(crate) mod keys;
mod plan;
mod upgrade;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use bytes::Bytes;
use jiff::Timestamp;
use kontiki_base::{CancellationToken, backoff::Backoff, tasks::Tasks};
use kontiki_command::render::age;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings};
use kontiki_raft::{
    Store,
    backup::{Attachment, Inspection},
};
use tokio::{sync::Mutex, time::sleep};

use self::plan::{Disk, NoRoom};
pub use self::upgrade::VersionLimit;
use super::{
    destination::{Destination, Upload},
    directory::{self, Directory, PARTIAL},
    line::Line,
    name::{Name, Stored},
    select,
};

const FOLDER: &str = "local-snapshots";
/// An empty attachment that tells a local snapshot from a scheduled backup, whose name is alike.
const MARK: &str = "local";
/// How often the folder is looked at. The first look waits as long, so that a server which keeps
/// failing soon after its start takes no snapshot.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_MAX: Duration = Duration::from_mins(30);

/// The snapshots of one server.
pub struct LocalSnapshots {
    store: Store,
    data_dir: PathBuf,
    cluster: ClusterSettings,
    directory: Directory,
    limit: VersionLimit,
    /// Serializes the changes of the folder.
    writing: Mutex<()>,
}

impl LocalSnapshots {
    /// Starts the schedule. The store must have been opened with the first value of `limit`.
    pub fn start(
        store: &Store,
        data_dir: &Path,
        cluster: &ClusterSettings,
        limit: VersionLimit,
        tasks: &Tasks,
    ) -> Arc<LocalSnapshots> {
        let folder = folder(data_dir);
        // A crash may have left a part of a snapshot, with Secrets that no later step would erase.
        for left in directory::find(&folder, PARTIAL).unwrap_or_default() {
            let _ = std::fs::remove_file(folder.join(format!("{}{PARTIAL}", left.name)));
        }
        limit.lift_if_reached(store);
        let snapshots = Arc::new(LocalSnapshots {
            store: store.clone(),
            data_dir: data_dir.to_owned(),
            cluster: cluster.clone(),
            directory: Directory::new(folder),
            limit,
            writing: Mutex::default(),
        });
        tasks.spawn_permanent("local snapshots", snapshots.clone(), |snapshots, _| async move {
            if snapshots.store.ready().await.is_ok() {
                Box::pin(snapshots.run()).await;
            }
            std::future::pending().await
        });
        snapshots
    }

    async fn run(&self) {
        let take = || async {
            let taken = self.take("an upgrade").await.inspect_err(|error| {
                tracing::warn!("the upgrade goes on without a local snapshot: {error:#}");
            });
            taken.ok()
        };
        tokio::join!(self.limit.follow(&self.store, take), self.follow_keyring(), self.schedule());
    }

    /// The limit of the cluster version, which rises only after a snapshot.
    pub fn limit(&self) -> &VersionLimit {
        &self.limit
    }

    async fn schedule(&self) {
        let mut backoff = Backoff::new(CHECK_INTERVAL, RETRY_MAX);
        loop {
            sleep(CHECK_INTERVAL).await;
            match self.take_if_due().await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::warn!("cannot take a local snapshot: {error:#}");
                    backoff.wait().await;
                }
            }
        }
    }

    async fn take_if_due(&self) -> Result<()> {
        // A member that may not serve keeps what it has.
        if self.store.may_serve().is_err() {
            return Ok(());
        }
        let writing = self.writing.lock().await;
        let kept = self.prune().await?;
        drop(writing);
        if plan::is_due(&kept, &self.line(), Timestamp::now()) {
            self.take("the schedule").await?;
        }
        Ok(())
    }

    /// Takes a snapshot, and deletes the surplus ones.
    pub(super) async fn take(&self, occasion: &str) -> Result<Name> {
        let _writing = self.writing.lock().await;
        let name = self.write(occasion).await?;
        self.prune().await?;
        Ok(name)
    }

    /// Replaces all snapshots by a new one, because they have versions of Secrets that the store
    /// has erased.
    pub async fn replace_all(&self) -> Result<()> {
        let _writing = self.writing.lock().await;
        let fresh = match self.write("a new encryption key").await {
            Ok(name) => Some(name),
            // The schedule tries again. After any other failure the store may be damaged, and the
            // old snapshots are all that is left.
            Err(error) if error.is::<NoRoom>() => None,
            Err(error) => return Err(error),
        };
        for old in self.list().await?.into_iter().filter(|old| Some(old.name) != fresh) {
            self.directory.delete(old.name).await?;
        }
        Ok(kontiki_base::fs::sync_directory(&self.folder())?)
    }

    /// Lists the snapshots, oldest first.
    pub(super) async fn list(&self) -> Result<Vec<Stored>> {
        let mut all = self.directory.list().await?;
        plan::sort(&mut all, Some(&self.line()));
        Ok(all)
    }

    /// Returns the last snapshot from before an upgrade, if it is still there.
    pub(super) fn before_upgrade(&self) -> Option<Name> {
        self.limit.snapshot().filter(|name| self.has(*name))
    }

    pub(super) fn has(&self, name: Name) -> bool {
        self.path(name).is_file()
    }

    pub(super) fn path(&self, name: Name) -> PathBuf {
        self.folder().join(name.to_string())
    }

    /// Returns the folder as a place to read backups from.
    pub(super) fn as_destination(&self) -> Destination {
        Destination::Directory(self.directory.clone())
    }

    pub(super) fn folder(&self) -> PathBuf {
        folder(&self.data_dir)
    }

    fn line(&self) -> Line {
        Line::new(self.store.cluster_id(), self.store.generation())
    }

    async fn write(&self, occasion: &str) -> Result<Name> {
        kontiki_files::create_private_directory(&self.folder())?;
        let settings = serde_json::to_vec(&self.cluster)?.into();
        let attachments = vec![
            Attachment { name: CLUSTER_ATTACHMENT.to_owned(), contents: settings },
            Attachment { name: MARK.to_owned(), contents: Bytes::new() },
        ];
        let backup = self.store.backup(attachments).await;
        let backup = backup.context("cannot make a checkpoint of the store")?;
        self.disk()?.check_room(backup.bytes)?;
        let upload = Upload::new(backup, None).await?;
        let Stored { name, bytes } = upload.file;
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        self.directory.write(upload, cancel).await?;
        tracing::info!(bytes, "local snapshot {name} taken for {occasion}");
        Ok(name)
    }

    /// Deletes the surplus snapshots, and returns the others.
    async fn prune(&self) -> Result<Vec<Stored>> {
        let mut all = self.list().await?;
        if all.is_empty() {
            return Ok(all);
        }
        for surplus in self.disk()?.surplus(&all, self.limit.snapshot()) {
            self.directory.delete(surplus).await?;
            all.retain(|stored| stored.name != surplus);
        }
        Ok(all)
    }

    fn disk(&self) -> Result<Disk> {
        let disk = rustix::fs::statvfs(self.folder());
        let disk = disk.context("cannot read the disk's free space")?;
        Ok(Disk::new(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
    }
}

fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join(FOLDER)
}

/// Whether a backup is a local snapshot.
pub(crate) fn is_local(inspection: &Inspection) -> bool {
    inspection.attachments.iter().any(|attachment| attachment.name == MARK)
}

/// Returns the newest snapshot of a stopped server.
pub(crate) fn newest(data_dir: &Path) -> Option<Name> {
    of_stopped_server(data_dir).ok()?.pop().map(|stored| stored.name)
}

/// Returns the file of a stopped server that a user means by `latest`, a time or a name.
pub(crate) fn select(data_dir: &Path, wanted: &str) -> Result<PathBuf> {
    let folder = folder(data_dir);
    let stored = select::last(&of_stopped_server(data_dir)?, wanted).with_context(|| {
        format!("without --backup-dir or --backup-s3-bucket, only {} is read", folder.display())
    })?;
    Ok(folder.join(stored.name.to_string()))
}

fn of_stopped_server(data_dir: &Path) -> Result<Vec<Stored>> {
    let mut all = directory::find(&folder(data_dir), "")?;
    plan::sort(&mut all, None);
    Ok(all)
}

/// Returns the sentences that tell how to restore a damaged store, if it has a snapshot.
pub fn advice(data_dir: &Path) -> Option<String> {
    let data_dir = std::path::absolute(data_dir).ok()?;
    let name = newest(&data_dir)?;
    let word = |path: &Path| {
        let text = path.display().to_string();
        let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
    };
    Some(format!(
        "The newest local snapshot is {} old. If no other server has the data, and no backup is \
         newer, stop the service and run: kontiki snapshot restore {} --data-dir {} --replace-store",
        age(name.time, Timestamp::now()),
        word(&folder(&data_dir).join(name.to_string())),
        word(&data_dir),
    ))
}
