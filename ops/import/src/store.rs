//! Writes the objects of the old cluster into a new store.
//!
//! They pass no admission and no validation: the old cluster has judged them, and its webhooks may
//! be out of reach. Only so do they keep their UIDs, times and status.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::{StreamExt, stream};
use kontiki_api::{Catalogue, cluster_version, meta};
use kontiki_apiserver::storage::{
    Keys, Precondition, Storage, Write, WriteOutcome, encryption::DataKey, envelope, object_key,
    upgrade,
};
use kontiki_base::{
    pki::{CertificateRequest, Usage},
    tasks::Tasks,
};
use kontiki_import_plan::Imported;
use kontiki_pki::{
    Secrets,
    keyring::{Encryption, Keyring},
};
use kontiki_raft::{Op, PeerTls, Put, Revision, Start, Store, Txn, backup};
use kontiki_resources::kinds;

use crate::steps;

/// Writes that wait together share one sync of the log.
const CONCURRENT_WRITES: usize = 256;
const PREFIX: &str = "/registry";

/// A store that is about to be written.
pub(crate) struct NewStore<'a> {
    pub(crate) node_name: &'a str,
    pub(crate) secrets: &'a Secrets,
    /// The last revision of the old cluster.
    pub(crate) old_revision: u64,
    pub(crate) encrypts_secrets: bool,
    /// How long Events are kept; zero is forever.
    pub(crate) event_ttl: Duration,
}

impl NewStore<'_> {
    /// Creates `store` in an empty folder.
    pub(crate) async fn write(&self, folder: &Path, objects: &[Imported]) -> Result<()> {
        let path = folder.join("store");
        self.create_above_old_revision(folder, &path).await?;
        let tasks = Tasks::new();
        let store = self.open(&path, Start::Resume, &tasks).await?;
        let data_key = self.write_keyring(&store).await?;
        let writer = Writer {
            storage: Storage::new(Arc::new(store.clone()), PREFIX),
            catalogue: Catalogue::builtin(),
            data_key,
            event_ttl: self.event_ttl,
        };
        let writes = stream::iter(objects).map(|imported| writer.write(imported));
        let mut written = writes.buffer_unordered(CONCURRENT_WRITES).enumerate();
        let mut show = steps::counter("wrote");
        while let Some((count, outcome)) = written.next().await {
            outcome?;
            show(count);
        }
        store.shutdown().await?;
        tasks.stop().await;
        Ok(())
    }

    /// Creates an empty store by restoring another. Clients that stay up through the import then
    /// find their resource versions compacted and list again, and no version ever goes down.
    async fn create_above_old_revision(&self, folder: &Path, path: &Path) -> Result<()> {
        let scratch = tempfile::tempdir_in(folder).context("cannot create the store")?;
        let empty = scratch.path().join("store");
        let tasks = Tasks::new();
        self.open(&empty, Start::Bootstrap, &tasks).await?.shutdown().await?;
        tasks.stop().await;
        let saved = scratch.path().join("backup");
        backup::save_directory(&empty, &saved, |_| Ok(Vec::new()))?;
        backup::restore_above(&saved, path, self.node_name, Revision(self.old_revision))?;
        Ok(())
    }

    async fn open(&self, path: &Path, start: Start, tasks: &Tasks) -> Result<Store> {
        let request = CertificateRequest::serving(self.node_name, vec![], vec![], Usage::Peer);
        let identity = self.secrets.store.signer().issue(&request)?.into();
        // The server announces its addresses when it starts.
        let options = kontiki_raft::Options {
            data_dir: path.to_owned(),
            name: self.node_name.to_owned(),
            listen: ([127, 0, 0, 1], 0).into(),
            peer_address: String::new(),
            api_address: String::new(),
            client_address: String::new(),
            tls: PeerTls { identity, roots: self.secrets.store.roots() },
            timing: Default::default(),
            start,
            tuning: Default::default(),
        };
        let store = Store::open(options, tasks).await.context("cannot create the store")?;
        store.ready().await?;
        // Earlier releases know nothing of the marks of an import, so they must not join.
        store.wait_cluster_version(cluster_version::LATEST).await;
        Ok(store)
    }

    /// Returns the key for Secrets, if they are encrypted.
    async fn write_keyring(&self, store: &Store) -> Result<Option<DataKey>> {
        if !self.encrypts_secrets {
            return Ok(None);
        }
        let encryption = Encryption::initial();
        let data_key = encryption.data_keys().pop();
        let keyring =
            Keyring { encryption: Some(encryption), ..Keyring::new(self.secrets.clone()) };
        let put = Put::new(Keys::default().keyring(), keyring.seal()?);
        store.txn(Txn::from_ops([Op::Put(put)])).await?;
        Ok(data_key)
    }
}

struct Writer {
    storage: Storage,
    catalogue: Catalogue,
    data_key: Option<DataKey>,
    event_ttl: Duration,
}

impl Writer {
    async fn write(&self, imported: &Imported) -> Result<()> {
        let Imported { group, resource, object, .. } = imported;
        let name = object_key(meta::namespace(object), meta::name(object));
        let keys = self.storage.keys();
        let mut reservations = Vec::new();
        let mut time_to_live = None;
        let (prefix, value) = if imported.is_custom {
            // Without the fingerprint of a schema, the object is checked against it when it is read.
            (keys.custom(group, resource), envelope::seal_as(object, ""))
        } else {
            let version = object["apiVersion"].as_str().unwrap_or_default();
            let version = version.rsplit('/').next().unwrap_or_default();
            let row = self.catalogue.resource(group, version, resource);
            let row = row.with_context(|| format!("{resource} {name} has an unknown version"))?;
            let strategy = kinds::strategy(group, resource);
            reservations = strategy.reservations(object);
            time_to_live = strategy.time_to_live().map(|_| self.event_ttl);
            let sealed = upgrade::seal(object, row);
            let value = if strategy.is_compressed() { envelope::compress(&sealed) } else { sealed };
            (keys.resource(row), value)
        };
        let key = Bytes::from(format!("{prefix}{name}"));
        let value = match self.data_key.as_ref().filter(|_| prefix == keys.secrets()) {
            Some(data_key) => data_key.encrypt(&key, &value).context("cannot encrypt a Secret")?,
            None => value.into(),
        };
        let write = Write {
            key,
            precondition: Precondition::Absent,
            value: Some(value),
            reserve: &reservations,
            release: Vec::new(),
            time_to_live: time_to_live.filter(|time| !time.is_zero()),
            fence: None,
            quota: None,
            reserve_use: None,
        };
        let outcome = self.storage.write(write).await;
        match outcome.with_context(|| format!("cannot write {resource} {name}"))? {
            WriteOutcome::Written(_) => Ok(()),
            WriteOutcome::ReservationTaken(index) => bail!(
                "{resource} {name} shares {} with another Service; give one of them another",
                reservations[index].key
            ),
            _ => bail!("the old cluster has listed {resource} {name} twice"),
        }
    }
}
