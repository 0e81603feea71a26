//! Takes a backup, with the cluster's settings and the keys that its Secrets need.

use std::{path::PathBuf, sync::Once, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kontiki_apiserver::storage::Keys;
use kontiki_base::digest::sha256;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings, Server};
use kontiki_pki::{Directory, restored_keyring};
use kontiki_raft::{
    Store,
    backup::{Attachment, Backup},
};
use tokio::sync::Mutex;

use super::{line::Line, record};
use crate::{encrypted_keys, encrypted_keys::SECRETS, protection, protection::Protection};

/// The maximum number of checkpoint attempts. An attempt is repeated if a key rotation happens
/// during it.
const ATTEMPTS_MAX: usize = 4;
const RESTORE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The sources from which one server builds its backups.
pub(super) struct BackupSource {
    store: Store,
    cluster: ClusterSettings,
    data_dir: PathBuf,
    passphrase_file: Option<PathBuf>,
    encrypts_state: bool,
    /// A cache of the encrypted keys, with a hash of the keys and the passphrase. Encryption takes
    /// 64 MiB, so it runs under this lock and only after a change.
    sealed: Mutex<Option<([u8; 32], Bytes)>>,
    warning: Once,
}

impl BackupSource {
    pub(super) fn new(store: Store, cluster: &ClusterSettings, config: &Server) -> BackupSource {
        BackupSource {
            store,
            cluster: cluster.clone(),
            data_dir: config.common.data_dir.clone(),
            passphrase_file: config.backups.passphrase_file.clone(),
            encrypts_state: config.backups.encrypts_state(),
            sealed: Mutex::default(),
            warning: Once::new(),
        }
    }

    /// This server's passphrase. Its file may be replaced at any time.
    pub(super) fn passphrase(&self) -> Result<Option<String>> {
        let read = self.passphrase_file.as_deref().map(encrypted_keys::read_passphrase);
        read.transpose().context("--backup-passphrase-file")
    }

    /// Checks the passphrase before the first backup to a destination.
    pub(super) fn check_new_passphrase(&self) -> Result<()> {
        let checked = self.passphrase_file.as_deref().map(encrypted_keys::require_single_line);
        checked.unwrap_or(Ok(())).context("--backup-passphrase-file")
    }

    /// Whether scheduled backups are encrypted as a whole.
    pub(super) fn encrypts_state(&self) -> bool {
        self.encrypts_state
    }

    /// Whether backups contain plaintext Secrets although a passphrase is set.
    pub(super) async fn exposes_secrets(&self) -> Result<bool> {
        if self.passphrase_file.is_none() || self.encrypts_state {
            return Ok(false);
        }
        Ok(!self
            .keyring()
            .await?
            .is_some_and(|value| kontiki_pki::keyring::encrypts_secrets(&value)))
    }

    pub(super) async fn line(&self) -> Result<Line> {
        Line::own(&self.store, &self.data_dir).await
    }

    /// Takes a backup of this member's applied state. With a passphrase, it includes the cluster's
    /// keys.
    pub(super) async fn take(&self, passphrase: Option<String>) -> Result<Backup> {
        let (backup, protection) = self.take_with(&[], passphrase).await?;
        match (protection, protection.caveat()) {
            (Protection::KeysMissing, Some(caveat)) => {
                self.warning.call_once(|| tracing::warn!("{caveat}"))
            }
            (_, Some(caveat)) => tracing::info!("{caveat}"),
            (_, None) => {}
        }
        Ok(backup)
    }

    /// Like [`take`](Self::take), but adds the `given` attachments and returns the key protection
    /// instead of logging a warning about it.
    pub(super) async fn take_with(
        &self,
        given: &[Attachment],
        passphrase: Option<String>,
    ) -> Result<(Backup, Protection)> {
        for _ in 0..ATTEMPTS_MAX {
            let keyring = self.keyring().await?;
            let attachments =
                self.attachments(given, passphrase.clone(), keyring.as_deref()).await?;
            let protection = Protection::from_attachments(&attachments);
            let backup = self.store.backup(attachments).await;
            let backup = backup.context("cannot make a checkpoint of the store")?;
            if self.keyring().await? == keyring {
                return Ok((backup, protection));
            }
        }
        bail!("rotations keep changing the cluster's keys; try again when they are done")
    }

    /// Returns the attachments for an etcd API client. That client must not be able to read
    /// encrypted Secrets, and cannot show a warning.
    pub(super) async fn for_etcd(&self) -> Result<Vec<Attachment>> {
        if self.cluster.fixed.is_default() {
            return Ok(Vec::new());
        }
        ensure!(
            !self.cluster.fixed.encrypts_secrets || self.passphrase_file.is_some(),
            "the Secrets in this snapshot could not be decrypted: use `kontiki snapshot save`, or \
             start this server with --backup-passphrase-file"
        );
        self.attachments(&[], None, self.keyring().await?.as_deref()).await
    }

    async fn attachments(
        &self,
        given: &[Attachment],
        mut passphrase: Option<String>,
        keyring: Option<&[u8]>,
    ) -> Result<Vec<Attachment>> {
        let contents = serde_json::to_vec(&self.cluster)?.into();
        let mut all = vec![Attachment { name: CLUSTER_ATTACHMENT.to_owned(), contents }];
        all.extend_from_slice(given);
        if Protection::from_attachments(given) == Protection::Passphrase {
            return Ok(all);
        }
        let is_from_start = self.cluster.fixed.encrypts_secrets;
        if is_from_start && passphrase.is_none() {
            passphrase = self.passphrase()?;
        }
        match passphrase {
            Some(passphrase) => {
                let contents = self.sealed_keys(passphrase).await?;
                all.push(Attachment { name: SECRETS.to_owned(), contents });
            }
            None => {
                all.extend(protection::without_passphrase(keyring, is_from_start, &self.data_dir)?)
            }
        }
        Ok(all)
    }

    /// The keyring that this member has applied.
    async fn keyring(&self) -> Result<Option<Bytes>> {
        // Wait until a restored server has replaced the keyring at startup, because the server's
        // keys cannot decrypt the old keyring.
        let wait = async {
            while restored_keyring::exists(&self.data_dir) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(RESTORE_WAIT_MAX, wait).await.context(protection::RESTORE_PENDING)?;
        Ok(record::applied(&self.store, &Keys::default().keyring()).await?.0)
    }

    async fn sealed_keys(&self, passphrase: String) -> Result<Bytes> {
        let mut last = self.sealed.lock().await;
        let secrets =
            Directory::new(&self.data_dir).load()?.context("the data folder has no keys")?;
        let hash = sha256(serde_json::to_vec(&(&secrets, &passphrase))?);
        if let Some((known, sealed)) = &*last
            && *known == hash
        {
            return Ok(sealed.clone());
        }
        let seal = move || encrypted_keys::seal(&secrets, &passphrase);
        let sealed = Bytes::from(tokio::task::spawn_blocking(seal).await??);
        *last = Some((hash, sealed.clone()));
        Ok(sealed)
    }
}
