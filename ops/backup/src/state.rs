//! The whole state of a cluster with its keys, from a running server or from a backup.
//!
//! Each function takes a private `scratch` folder, which gets plaintext. The caller removes it.

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt;
use kontiki_apiserver::storage::{Keys, encryption::DataKey};
use kontiki_command::session::Session;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings, backups::LocationArguments};
use kontiki_pki::{Directory, Secrets, keyring::Keyring};
use kontiki_raft::{KeyRange, KeyValue, RangeRequest, backup::Unpacked};
use tempfile::NamedTempFile;

use crate::{
    encrypted_keys::{self, PassphraseArguments, SECRETS},
    encrypted_state,
    server::reader::namespace,
    snapshot::{restore, restore::attachment, save},
};

const PAGE_KEYS: u64 = 32;

pub struct State {
    store: Unpacked,
    data_keys: Vec<DataKey>,
    pub secrets: Secrets,
    pub settings: ClusterSettings,
}

impl State {
    pub async fn from_cluster(session: &Session, scratch: &Path) -> Result<State> {
        let secrets = save::secrets(session).await?;
        let file = scratch.join("backup");
        save::online(session, None, false, &file).await?;
        let store = unpack(&file, scratch)?;
        fs::remove_file(file)?;
        State::new(store, secrets)
    }

    /// Finds a backup as `snapshot restore` does. Without a passphrase, or if the backup has no
    /// keys, the keys are those of the server in `data_dir`.
    pub async fn from_backup(
        backup: &Path,
        location: &LocationArguments,
        passphrase: &PassphraseArguments,
        data_dir: &Path,
        scratch: &Path,
    ) -> Result<State> {
        let copy = match restore::download(backup, location, passphrase, scratch).await? {
            None => encrypted_state::decrypt_file(backup, scratch, || passphrase.read())?,
            downloaded => downloaded,
        };
        let store = unpack(copy.as_ref().map_or(backup, NamedTempFile::path), scratch)?;
        let sealed = attachment(&store.inspection, SECRETS);
        let secrets = match sealed.zip(passphrase.read()?) {
            Some((sealed, passphrase)) => encrypted_keys::open(sealed, &passphrase)?,
            None => Directory::new(data_dir).load()?.context(match sealed {
                Some(_) => "the cluster's keys are in this backup: give --passphrase-file",
                None => "the cluster's keys are not in this backup: give a server's --data-dir",
            })?,
        };
        State::new(store, secrets)
    }

    fn new(store: Unpacked, own: Secrets) -> Result<State> {
        let settings = attachment(&store.inspection, CLUSTER_ATTACHMENT).context(
            "the backup lacks the cluster's settings; restore it with `kontiki snapshot restore`, \
             and use the running cluster",
        )?;
        let settings = serde_json::from_slice(settings).context("the backup's settings")?;
        let data_keys = namespace::data_keys(&store, Some(&own), None)?;
        // The keyring has the newer keys if a rotation has not reached the given ones.
        let keyring = namespace::find(&store, Keys::default().keyring())?;
        let keyring = keyring.and_then(|stored| Keyring::open(&stored.value, &own).ok());
        let secrets = keyring.map_or(own, |keyring| keyring.secrets);
        Ok(State { store, data_keys, secrets, settings })
    }

    pub fn revision(&self) -> u64 {
        self.store.inspection.manifest.revision.0
    }

    pub fn encrypts_secrets(&self) -> bool {
        !self.data_keys.is_empty() || self.settings.fixed.encrypts_secrets
    }

    /// Returns the decrypted value of a key.
    pub fn value(&self, key: &str) -> Result<Option<Bytes>> {
        let found = namespace::find(&self.store, key.to_owned())?;
        found.map(|kv| namespace::decrypt(&kv, &self.data_keys)).transpose()
    }

    /// Returns the next few keys after `last`, with decrypted values. The end is an empty page.
    pub fn page_after(&self, last: &[u8]) -> Result<Vec<KeyValue>> {
        let start = [last, &[0]].concat().into();
        let mut request = RangeRequest::new(KeyRange { start, end: None });
        request.query.limit = PAGE_KEYS;
        request.with_count = false;
        let mut page = self.store.range(&request)?.kvs;
        for kv in &mut page {
            kv.value = namespace::decrypt(kv, &self.data_keys)?;
        }
        Ok(page)
    }
}

fn unpack(backup: &Path, scratch: &Path) -> Result<Unpacked> {
    let directory = scratch.join("state");
    fs::create_dir(&directory)?;
    Ok(Unpacked::new(backup, &directory)?)
}

/// Encrypts a file in the format of backups.
pub async fn encrypt(plain: File, passphrase: &str, target: &mut File) -> Result<()> {
    let mut segments = encrypted_state::encrypt(encrypted_state::chunks_of(plain), passphrase)?;
    while let Some(segment) = segments.try_next().await? {
        target.write_all(&segment)?;
    }
    Ok(())
}

/// Decrypts what [`encrypt`] has written.
pub fn decrypt(sealed: &Path, passphrase: Option<String>, scratch: &Path) -> Result<NamedTempFile> {
    ensure!(sealed.is_file(), "{} is not a file", sealed.display());
    let copy = encrypted_state::decrypt_file(sealed, scratch, || Ok(passphrase))?;
    copy.with_context(|| format!("{} cannot be read, or is not encrypted", sealed.display()))
}
