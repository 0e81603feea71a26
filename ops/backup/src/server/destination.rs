//! Where backups are written: a directory or a bucket.

use std::fmt;

use anyhow::Result;
use futures::StreamExt;
use kontiki_base::CancellationToken;
use kontiki_config::backups::Location;
use kontiki_raft::backup::Backup;

use super::{
    directory::Directory,
    name::{Name, Stored},
    s3::Bucket,
};
use crate::encrypted_state::{self, Chunks};

/// A backup that is ready to be written to a destination.
pub(crate) struct Upload {
    pub(super) file: Stored,
    pub(super) chunks: Chunks,
    /// The passphrase, if the file is encrypted as a whole.
    pub(super) passphrase: Option<String>,
}

impl Upload {
    /// Prepares a backup for upload, encrypting it if a passphrase is given.
    pub(super) async fn new(backup: Backup, passphrase: Option<String>) -> Result<Upload> {
        let mut file = Stored { name: Name::from_manifest(&backup.manifest), bytes: backup.bytes };
        let mut chunks = backup.boxed();
        if let Some(passphrase) = passphrase.clone() {
            let encrypt = move || encrypted_state::encrypt(chunks, &passphrase);
            chunks = tokio::task::spawn_blocking(encrypt).await??;
            file.bytes = encrypted_state::encrypted_bytes(file.bytes);
        }
        Ok(Upload { file, chunks, passphrase })
    }
}

/// A place for backups, which may have other files too.
///
/// Requests to a bucket are retried for several minutes. Dropping the future cancels a request.
pub(crate) enum Destination {
    Directory(Directory),
    S3(Box<Bucket>),
}

impl Destination {
    /// Checks the settings without reaching the destination.
    pub(crate) fn new(location: &Location) -> Result<Destination> {
        Ok(match location {
            Location::Directory(path) => Destination::Directory(Directory::new(path.clone())),
            Location::S3(location) => Destination::S3(Box::new(Bucket::new((**location).clone())?)),
        })
    }

    /// Returns a handle for interactive requests, which fail within seconds.
    pub(crate) fn impatient(&self) -> Destination {
        match self {
            Destination::Directory(directory) => Destination::Directory(directory.clone()),
            Destination::S3(bucket) => Destination::S3(Box::new(bucket.impatient())),
        }
    }

    /// Lists the backups of all clusters, unsorted.
    pub(crate) async fn list(&self) -> Result<Vec<Stored>> {
        match self {
            Destination::Directory(directory) => directory.list().await,
            Destination::S3(bucket) => bucket.list().await,
        }
    }

    /// Writes a backup atomically, and removes the leftovers of earlier attempts.
    pub(crate) async fn write(&self, upload: Upload, cancel: &CancellationToken) -> Result<()> {
        match self {
            Destination::Directory(directory) => directory.write(upload, cancel.clone()).await,
            Destination::S3(bucket) => bucket.write(upload.file, upload.chunks, cancel).await,
        }
    }

    pub(crate) async fn delete(&self, name: Name) -> Result<()> {
        match self {
            Destination::Directory(directory) => directory.delete(name).await,
            Destination::S3(bucket) => bucket.remove(&name.to_string()).await,
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Directory(directory) => directory.fmt(f),
            Destination::S3(bucket) => bucket.fmt(f),
        }
    }
}
