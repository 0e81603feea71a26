//! `/kontiki/v1/backup-probe`: tests this server's access to its destination, for `kontiki doctor`.
//!
//! Every server writes, reads and deletes an object of its own. A folder is shared if every server
//! finds a file that one of them has written.

mod fingerprint;

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::Request;
use kontiki_api::user::UserInfo;
use kontiki_config::Server;
use kontiki_raft::Store;
use kontiki_repository::Objects;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};
use serde::{Deserialize, Serialize};

use self::fingerprint::Fingerprints;
use super::{
    abandoned, catalog, contents::BackupSource, destination::Destination, directory::mount,
    inventory::Inventory, name::Name, plan, record,
};

/// The contents of a probe object. All bytes differ, so a read at the wrong offset is detected.
const SAMPLE: &[u8] = b"0123456789abcdef";
/// The offset of the range read. At offset 0, a server that gets ranges wrong would pass.
const OFFSET: usize = 5;

pub(super) struct Probe {
    store: Store,
    server: String,
    contents: Arc<BackupSource>,
    destination: Option<Destination>,
    is_read_only: bool,
    has_volumes: bool,
    declines_volumes: bool,
    encrypts_state: bool,
    fingerprints: Fingerprints,
}

/// A step of the probe. Its token names the marker file that shows whether a folder is shared.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Step {
    Write(u32),
    /// Looks for the marker file, and runs all other tests of the destination.
    Read(u32),
    Remove(u32),
    /// Asks for the passphrase's fingerprint. Servers of 0.3.0 reject this step.
    Passphrase,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Reply {
    destination: Option<String>,
    volumes: bool,
    /// Whether `--backup-volumes=false` is given, or the destination is read-only.
    volumes_declined: bool,
    encrypts_state: bool,
    /// Whether backups contain plaintext Secrets although a passphrase is set.
    exposes_secrets: bool,
    /// Whether the marker file exists; `None` for a bucket.
    found: Option<bool>,
    /// The cluster's last backup, if the destination lacks it.
    missing: Option<String>,
    /// A backup of this generation from a history that the store has lost.
    abandoned: Option<String>,
    /// The newest lost catalog of this cluster's line.
    lost_catalog: Option<String>,
    /// The fingerprint of the passphrase, which is empty if this server has no passphrase.
    passphrase: Option<String>,
    /// The problem with the passphrase file.
    passphrase_mistake: Option<String>,
    error: Option<String>,
}

impl Handler for Probe {
    async fn handle(&self, _: Route, _: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let step = decode(request)?;
        let mut reply = Reply {
            destination: self.destination.as_ref().map(ToString::to_string),
            volumes: self.has_volumes,
            volumes_declined: self.declines_volumes,
            encrypts_state: self.encrypts_state,
            passphrase_mistake: self
                .contents
                .check_new_passphrase()
                .err()
                .map(|error| format!("{error:#}")),
            ..Reply::default()
        };
        if let Err(error) = Box::pin(self.take(step, &mut reply)).await {
            reply.error = Some(format!("{error:#}"));
        }
        json(&reply)
    }
}

impl Probe {
    pub(super) fn new(
        config: &Server,
        store: &Store,
        contents: Arc<BackupSource>,
        destination: Option<&Destination>,
        has_volumes: bool,
    ) -> Probe {
        let is_read_only = config.backups.is_read_only();
        Probe {
            is_read_only,
            store: store.clone(),
            server: config.common.node_name.clone(),
            contents,
            destination: destination.map(Destination::impatient),
            has_volumes,
            declines_volumes: config.backups.declines_volumes() || is_read_only,
            encrypts_state: config.backups.encrypts_state() && !is_read_only,
            fingerprints: Fingerprints::default(),
        }
    }

    async fn take(&self, step: Step, reply: &mut Reply) -> Result<()> {
        match (step, &self.destination) {
            (Step::Passphrase, _) => reply.passphrase = Some(self.fingerprint().await?),
            (_, None) => {}
            (Step::Read(_), Some(destination)) if self.is_read_only => {
                self.test_reading(destination, reply).await?;
            }
            _ if self.is_read_only => {}
            (Step::Read(_), Some(destination)) => {
                self.test_reading(destination, reply).await?;
                test_writing(destination).await?;
                reply.found = share(destination, step).await?;
            }
            (Step::Write(_), Some(destination @ Destination::Directory(_))) => {
                // The mount is checked first, because writing the marker file would create the
                // folder on the wrong file system.
                mount::check(&self.store, &self.server, destination, &destination.list().await?)
                    .await?;
                reply.found = share(destination, step).await?;
            }
            (_, Some(destination)) => reply.found = share(destination, step).await?,
        }
        Ok(())
    }

    async fn fingerprint(&self) -> Result<String> {
        let Some(passphrase) = self.contents.passphrase()? else { return Ok(String::new()) };
        self.fingerprints.compute(passphrase, self.store.cluster_id()).await
    }

    /// Reads from the destination, and compares its backups with the store.
    async fn test_reading(&self, destination: &Destination, reply: &mut Reply) -> Result<()> {
        // The record is read first, so that the list has its backup or a later one.
        let (record, _) = record::read(&self.store).await?;
        let stored = destination.list().await?;
        mount::check(&self.store, &self.server, destination, &stored).await?;
        if let Some(newest) = stored.iter().map(|backup| backup.name).max() {
            read_in_parts(destination, &newest.to_string())
                .await
                .context("cannot read a backup")?;
        }
        if self.is_read_only {
            return Ok(());
        }
        // Other checks report a store without a quorum.
        if self.store.read_index().await.is_ok() {
            let abandoned = abandoned::newest_own(&self.store, &stored).await?;
            reply.abandoned = abandoned.map(|name| name.to_string());
            let line = self.contents.line().await?;
            let inventory = Inventory::read(destination).await?;
            reply.lost_catalog =
                inventory.lost_catalogs().find(|name| line.contains(name)).map(catalog::key);
            reply.exposes_secrets = self.contents.exposes_secrets().await?;
        }
        let last = record
            .filter(|record| record.destination == destination.to_string())
            .and_then(|record| Name::parse(&record.backup.name))
            // The record of a restored store names a backup that may have expired long ago.
            .filter(|name| name.generation == self.store.generation());
        reply.missing =
            last.filter(|last| plan::is_missing(last, &stored)).map(|last| last.to_string());
        Ok(())
    }
}

/// Writes an object, reads it back and deletes it.
async fn test_writing(destination: &Destination) -> Result<()> {
    let key = format!("probe-{:016x}", rand::random::<u64>());
    destination.put(&key, Bytes::from_static(SAMPLE)).await?;
    let read = read_in_parts(destination, &key).await;
    let removed = destination.remove(&key).await;
    ensure!(read?.as_deref() == Some(SAMPLE), "{key} was written, but is not read back as it was");
    removed
}

/// Returns the first bytes of an object, or `None` if it does not exist. Fails unless a range read
/// at an offset agrees with those bytes.
async fn read_in_parts(objects: &dyn Objects, key: &str) -> Result<Option<Bytes>> {
    let end = SAMPLE.len() as u64;
    let head = objects.get(key, Some(0..end)).await?;
    let tail = objects.get(key, Some(OFFSET as u64..end)).await?;
    // Retention may have deleted a backup meanwhile.
    let Some((head, tail)) = head.zip(tail) else { return Ok(None) };
    ensure!(
        head.get(OFFSET..).unwrap_or_default() == &tail[..],
        "a part of {key} is read with wrong bytes, so backups cannot be restored from there"
    );
    Ok(Some(head))
}

/// Writes or removes the marker file as `step` says, and returns whether the file exists
/// afterwards. Returns `None` for a bucket.
async fn share(destination: &Destination, step: Step) -> Result<Option<bool>> {
    let (Destination::Directory(_), Step::Write(token) | Step::Read(token) | Step::Remove(token)) =
        (destination, step)
    else {
        return Ok(None);
    };
    let key = format!("probe-{token:08x}");
    match step {
        Step::Write(_) => destination.put(&key, Bytes::new()).await?,
        Step::Remove(_) => destination.remove(&key).await?,
        Step::Read(_) | Step::Passphrase => {}
    }
    Ok(Some(destination.get(&key, None).await?.is_some()))
}

#[cfg(test)]
mod tests {
    use kontiki_config::backups::Location;

    use super::*;

    #[tokio::test]
    async fn a_token_is_found_only_in_the_same_folder() {
        let root = tempfile::tempdir().unwrap();
        for (folder, step, expected) in [
            ("a", Step::Write(1), true),
            ("a", Step::Read(1), true),
            ("b", Step::Read(1), false),
            ("a", Step::Read(2), false),
            ("a", Step::Remove(1), false),
        ] {
            let location = Location::Directory(root.path().join(folder));
            let found = share(&Destination::new(&location).unwrap(), step).await.unwrap();
            assert_eq!(found, Some(expected));
        }
    }
}
