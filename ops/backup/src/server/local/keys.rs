//! Keeps the Secrets in local snapshots readable after a rotation of the CAs.
//!
//! The keyring in a snapshot is encrypted for the CAs of its time. So the folder also has a copy of
//! the store's current keyring. That has the encryption keys of all snapshots, because the store
//! drops a key only together with the snapshots that need it.

use std::{path::Path, time::Duration};

use anyhow::Result;
use kontiki_apiserver::storage::{Keys, encryption::DataKey};
use kontiki_base::backoff::Backoff;
use kontiki_pki::{
    Directory, Secrets,
    keyring::{Encryption, Keyring, Progress},
};
use kontiki_raft::backup::Unpacked;

use super::LocalSnapshots;
use crate::server::{reader::namespace, record};

const FILE: &str = "keyring";

impl LocalSnapshots {
    /// Copies each version of the keyring, for as long as this member serves.
    pub(super) async fn follow_keyring(&self) {
        let key = Keys::default().keyring();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        while !self.cluster.store_only && self.store.may_serve().is_ok() {
            let next = async {
                let (value, revision) = record::applied(&self.store, &key).await?;
                if let Some(value) = value {
                    self.copy_keyring(&value).await?;
                }
                record::changed(&self.store, &key, revision).await
            };
            match next.await {
                Ok(()) => backoff.reset(),
                Err(error) => backoff.failed("keep the keys of local snapshots", error).await,
            }
        }
    }

    async fn copy_keyring(&self, value: &[u8]) -> Result<()> {
        // A restored store has a keyring that does not open, until the server has replaced it.
        let own = Directory::new(&self.data_dir).load()?;
        let keyring = own.and_then(|own| Keyring::open(value, &own).ok());
        let Some(encryption) = keyring.and_then(|keyring| keyring.encryption) else {
            return Ok(());
        };
        // Older snapshots need keys that this keyring has dropped. They may also have outlasted a
        // rotation under a release that does not know them.
        if let Progress::Done { revision } = encryption.progress
            && self.list().await?.iter().any(|stored| stored.name.revision < revision)
        {
            self.replace_all().await?;
        }
        let path = self.folder().join(FILE);
        let text = str::from_utf8(value)?;
        if kontiki_files::read_if_exists(&path)?.as_deref() != Some(text) {
            kontiki_files::create_private_directory(&self.folder())?;
            kontiki_files::write_private(&path, text)?;
        }
        Ok(())
    }
}

/// Returns the keys for the Secrets of a snapshot, which was unpacked from `file`. There are none
/// unless that is in its server's data directory.
pub(crate) fn data_keys(snapshot: &Unpacked, file: &Path) -> Result<Vec<DataKey>> {
    let file = std::path::absolute(file)?;
    let own = file.ancestors().nth(2).and_then(|data_dir| Directory::new(data_dir).load().ok()?);
    let keys = namespace::data_keys(snapshot, own.as_ref(), None)?;
    if !keys.is_empty() {
        return Ok(keys);
    }
    let current = own.and_then(|own| next_to(&file, &own));
    Ok(current.iter().flat_map(Encryption::data_keys).collect())
}

/// Returns the encryption keys for the Secrets of a snapshot, from the keyring next to it.
pub(crate) fn next_to(snapshot: &Path, own: &Secrets) -> Option<Encryption> {
    let value = std::fs::read(snapshot.with_file_name(FILE)).ok()?;
    let mut encryption = Keyring::open(&value, own).ok()?.encryption?;
    // The snapshot may be older than the rewriting that this keyring takes for complete.
    if let Progress::AwaitingCompaction { .. } = encryption.progress {
        encryption.progress = Progress::Rewriting;
    }
    Some(encryption)
}
