//! Takes a backup with the attachments of `kontiki snapshot save`.

use anyhow::{Context, Result};
use bytes::Bytes;
use kontiki_base::digest::sha256;
use kontiki_config::{CLUSTER_ATTACHMENT, ClusterSettings};
use kontiki_pki::Directory;
use kontiki_raft::{
    Store,
    backup::{Attachment, Backup},
};
use tokio::sync::Mutex;

use crate::{encrypted_keys, encrypted_keys::SECRETS};

/// What goes into the backups of one server.
pub(super) struct Contents {
    store: Store,
    cluster: Bytes,
    pki: Directory,
    /// The keys as they were last encrypted, with a hash of keys and passphrase. Encrypting them
    /// takes 64 MiB, so it is done one at a time, and again only after a change.
    sealed: Mutex<Option<([u8; 32], Bytes)>>,
}

impl Contents {
    pub(super) fn new(store: Store, cluster: &ClusterSettings, pki: Directory) -> Result<Contents> {
        let cluster = serde_json::to_vec(cluster)?.into();
        Ok(Contents { store, cluster, pki, sealed: Mutex::default() })
    }

    /// A backup of what this member has applied. With a passphrase it has the cluster's keys.
    pub(super) async fn take(&self, passphrase: Option<String>) -> Result<Backup> {
        let mut attachments = vec![Attachment {
            name: CLUSTER_ATTACHMENT.to_owned(),
            contents: self.cluster.clone(),
        }];
        if let Some(passphrase) = passphrase {
            let contents = self.sealed_keys(passphrase).await?;
            attachments.push(Attachment { name: SECRETS.to_owned(), contents });
        }
        self.store.backup(attachments).await.context("cannot make a checkpoint of the store")
    }

    async fn sealed_keys(&self, passphrase: String) -> Result<Bytes> {
        let mut last = self.sealed.lock().await;
        let secrets = self.pki.load()?.context("the data folder has no keys")?;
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
