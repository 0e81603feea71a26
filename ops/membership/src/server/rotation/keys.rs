//! A server's view of the keyring: reads it, puts its keys to use, and changes it.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::Result;
use async_trait::async_trait;
use futures::future::BoxFuture;
use kontiki_access::authn::service_account::TokenKeys;
use kontiki_api::{Status, cluster_version::Feature};
use kontiki_apiserver::storage::{
    Keys,
    backend::{Backend, BackendError},
    encrypting::{DataKeys, Encrypting, KeySource},
};
use kontiki_controllers::ClusterKeys;
use kontiki_pki::{
    Secrets,
    keyring::{Encryption, Keyring, OpenError},
    restored_keyring,
};
use kontiki_raft::{
    Compare, Consistency, KeyRange, KeyValue, Op, Put, RangeRequest, Revision, Store, Txn,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::server::{certificates::Certificates, tokens};

/// Longest wait for the cluster version that allows the keyring.
const VERSION_WAIT_MAX: Duration = Duration::from_secs(3);
/// The maximum number of attempts at an update that conflicts with concurrent updates.
const ATTEMPTS_MAX: usize = 8;

/// The keyring at one revision.
pub(super) struct Loaded {
    pub(super) keyring: Keyring,
    /// Its encryption keys, with that revision.
    pub(super) data: Arc<DataKeys>,
}

/// Why the keyring could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Store(#[from] BackendError),
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl From<ReadError> for BackendError {
    fn from(error: ReadError) -> BackendError {
        match error {
            ReadError::Store(error) => error,
            ReadError::Open(error) => BackendError::Unavailable(error.to_string()),
        }
    }
}

/// Removes what copies of the store's files have of erased history.
type EraseCopies = Box<dyn Fn() -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// The keys of a server.
pub struct ServerKeys {
    pub(super) store: Store,
    pub(super) layout: Keys,
    pub(super) certificates: Arc<Certificates>,
    pub(super) directory: PathBuf,
    /// Whether Secrets must always be encrypted at rest.
    must_encrypt: bool,
    pub(super) erase_copies: EraseCopies,
    /// `None` until the keyring has been read.
    pub(super) loaded: watch::Sender<Option<Arc<Loaded>>>,
    /// Why the keyring is not in use, or not saved. Locked while it is put to use.
    problem: Mutex<Option<String>>,
    token_keys: OnceLock<TokenKeys>,
    controller_keys: watch::Sender<ClusterKeys>,
}

impl ServerKeys {
    /// Starts with the keys from the `pki` directory, which are used until the keyring is loaded.
    pub fn new(
        store: Store,
        certificates: Arc<Certificates>,
        directory: PathBuf,
        must_encrypt: bool,
        erase_copies: EraseCopies,
    ) -> ServerKeys {
        ServerKeys {
            controller_keys: watch::Sender::new(controller_keys(&certificates.secrets())),
            store,
            layout: Keys::default(),
            certificates,
            directory,
            must_encrypt,
            erase_copies,
            loaded: watch::Sender::new(None),
            problem: Mutex::default(),
            token_keys: OnceLock::new(),
        }
    }

    /// The store for the API server, which encrypts Secrets with these keys.
    pub fn backend(self: &Arc<Self>) -> Arc<dyn Backend> {
        Arc::new(Encrypting::new(Arc::new(self.store.clone()), self.clone(), &self.layout))
    }

    /// The current keys for the controllers.
    pub fn controller_keys(&self) -> watch::Receiver<ClusterKeys> {
        self.controller_keys.subscribe()
    }

    /// The cluster's secrets, as far as this member has applied their rotations. Needs no quorum.
    pub async fn secrets(&self) -> Secrets {
        let was_read = self.loaded.borrow().is_some();
        if was_read && let Err(error) = self.read(Consistency::Serializable).await {
            tracing::debug!("cannot read the keyring: {error}");
        }
        self.certificates.secrets()
    }

    /// Keeps the API server's keys of service account tokens current.
    pub(super) fn attach(&self, token_keys: TokenKeys) -> Result<()> {
        let _locked = self.problem.lock();
        self.token_keys.get_or_init(|| token_keys);
        self.use_secrets(&self.certificates.secrets())
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Reads the keyring and puts it to use. The first read has to be linearizable: the keyring of a
    /// member that is catching up may be for authorities that this server no longer has.
    pub(super) async fn read(&self, consistency: Consistency) -> Result<Arc<Loaded>, ReadError> {
        let request = RangeRequest::new(KeyRange::key(self.layout.keyring()));
        let reply = Backend::range(&self.store, RangeRequest { consistency, ..request }).await?;
        Ok(self.accept(reply.kvs.first())?)
    }

    fn accept(&self, found: Option<&KeyValue>) -> Result<Arc<Loaded>, OpenError> {
        let mut problem = self.problem.lock();
        let revision = found.map_or(Revision(0), |kv| kv.mod_revision);
        let known = self.loaded.borrow().clone();
        if let Some(known) = known.filter(|known| known.data.revision >= revision) {
            return Ok(known);
        }
        let own = self.certificates.secrets();
        let keyring = match found {
            Some(kv) => {
                let keyring = restored_keyring::open(&kv.value, &own, &self.directory)?;
                *problem = self.apply(&keyring);
                keyring
            }
            None => Keyring::new(own),
        };
        let keys = keyring.encryption.as_ref().map(Encryption::data_keys).unwrap_or_default();
        let loaded = Arc::new(Loaded { keyring, data: Arc::new(DataKeys { revision, keys }) });
        self.loaded.send_replace(Some(loaded.clone()));
        Ok(loaded)
    }

    /// Puts the keyring to use again, if that failed before.
    pub(super) fn repair(&self) {
        let mut problem = self.problem.lock();
        let loaded = self.loaded.borrow().clone();
        if let Some(loaded) = loaded.filter(|_| problem.is_some()) {
            *problem = self.apply(&loaded.keyring);
        }
    }

    /// Puts the keyring to use, and returns the error message if that fails. Files are written
    /// last, so that new keys are used even if the disk is full.
    fn apply(&self, keyring: &Keyring) -> Option<String> {
        let apply = || {
            self.certificates.adopt(&keyring.secrets)?;
            self.use_secrets(&keyring.secrets)?;
            self.certificates.save()?;
            tokens::update_files(&self.directory, &keyring.secrets.fingerprint()?, &keyring.tokens)
        };
        let problem = format!("{:#}", apply().err()?);
        tracing::error!("cannot follow the rotation of keys: {problem}");
        Some(problem)
    }

    fn use_secrets(&self, secrets: &Secrets) -> Result<()> {
        if let Some(token_keys) = self.token_keys.get() {
            token_keys.replace(&secrets.service_account_key, &secrets.verifying_keys())?;
        }
        let new = controller_keys(secrets);
        self.controller_keys.send_if_modified(|keys| std::mem::replace(keys, new.clone()) != new);
        Ok(())
    }

    /// Reads the latest keyring, for a request.
    pub(super) async fn current(&self) -> Result<Arc<Loaded>, Status> {
        Ok(self.read(Consistency::Linearizable).await.map_err(BackendError::from)?)
    }

    /// Whether Secrets are encrypted, according to the cluster's settings or the last loaded
    /// keyring.
    pub fn encrypts_secrets(&self) -> bool {
        self.must_encrypt
            || self.loaded.borrow().as_ref().is_some_and(|loaded| !loaded.data.keys.is_empty())
    }

    fn lacks_first_key(&self, data: &DataKeys) -> bool {
        self.must_encrypt && data.keys.is_empty()
    }

    /// Changes the latest keyring. An error of `change` is a refusal, and nothing is written.
    pub(super) async fn update(
        &self,
        change: impl Fn(&mut Keyring) -> Result<()>,
    ) -> Result<(), Status> {
        let refused = |error: anyhow::Error| Status::bad_request(format!("{error:#}"));
        self.require_cluster_version().await?;
        for _ in 0..ATTEMPTS_MAX {
            let loaded = self.current().await?;
            let mut keyring = loaded.keyring.clone();
            change(&mut keyring).map_err(refused)?;
            if keyring == loaded.keyring {
                return Ok(());
            }
            if self.replace(&loaded, &keyring).await? {
                return Ok(());
            }
        }
        Err(Status::too_many_requests("other rotations keep changing the keyring", 1))
    }

    /// Fails unless the cluster version supports the keyring. Waits briefly, because a new cluster
    /// reaches that version just after its start.
    async fn require_cluster_version(&self) -> Result<(), Status> {
        let needed = Feature::Keyring.since();
        let reached = self.store.wait_cluster_version(needed);
        tokio::time::timeout(VERSION_WAIT_MAX, reached).await.map_err(|_| {
            Status::bad_request(format!(
                "keys can be rotated when all servers know how: the cluster version is {}, and \
                 {needed} is needed. Upgrade all servers, and start them without a lower \
                 --cluster-version",
                self.store.cluster_version()
            ))
        })
    }

    /// Replaces the keyring `old` with `new`. Returns `false` if the store no longer had `old`.
    pub(super) async fn replace(&self, old: &Loaded, new: &Keyring) -> Result<bool, Status> {
        let value = new.seal().map_err(|error| Status::internal_error(&format!("{error:#}")))?;
        let put = Op::Put(Put::new(self.layout.keyring(), value));
        let txn = Txn { compares: vec![self.unchanged(old)], ..Txn::from_ops([put]) };
        Ok(Backend::txn(&self.store, txn).await?.succeeded)
    }

    /// Returns a compare that holds while the store still has this keyring.
    pub(super) fn unchanged(&self, loaded: &Loaded) -> Compare {
        match loaded.data.revision {
            Revision(0) => Compare::absent(self.layout.keyring()),
            revision => Compare::mod_revision(self.layout.keyring(), revision),
        }
    }
}

#[async_trait]
impl KeySource for ServerKeys {
    async fn known(&self) -> Result<Arc<DataKeys>, BackendError> {
        let known = self.loaded.borrow().as_ref().map(|loaded| loaded.data.clone());
        match known {
            Some(known) if !self.lacks_first_key(&known) => Ok(known),
            _ => self.latest().await,
        }
    }

    async fn latest(&self) -> Result<Arc<DataKeys>, BackendError> {
        let data = self.read(Consistency::Linearizable).await?.data.clone();
        if !self.lacks_first_key(&data) {
            return Ok(data);
        }
        // Every write of a Secret passes here first, so no Secret is stored before the key, even
        // after a crash.
        let added = self.update(|keyring| {
            keyring.encryption.get_or_insert_with(Encryption::initial);
            Ok(())
        });
        added.await.map_err(|status| BackendError::Unavailable(status.message))?;
        Ok(self.read(Consistency::Linearizable).await?.data.clone())
    }
}

fn controller_keys(secrets: &Secrets) -> ClusterKeys {
    ClusterKeys {
        signer: Some(secrets.cluster.authority()),
        service_account_key: secrets.service_account_key.clone(),
        root_ca: secrets.cluster.published(),
    }
}
