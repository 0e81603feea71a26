//! A backend that injects faults between API server and store.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use kontiki_apiserver::storage::backend::{Backend, BackendError, WatchStream};
use kontiki_base::{CancellationToken, tasks::leadership::FenceReceiver};
use kontiki_raft::{
    Store,
    types::{
        KeyRange, LeaseId, Op, Put, RangeReply, RangeRequest, Revision, Txn, TxnReply, WatchRequest,
    },
};

/// Forwards everything to the store, unless a fault is set.
pub(crate) struct FaultyStore {
    store: Store,
    /// Cancelled when the member may not serve any more.
    pub(crate) not_serving: CancellationToken,
    /// Number of updates of deployments that are to lose their race.
    pub(crate) lost_races: AtomicUsize,
    pub(crate) cluster_version: u32,
    /// Whether puts are refused unless they ask for the reserve.
    pub(crate) is_full: AtomicBool,
    /// Writes of ConfigMaps wait while this is set. Each of them has a receiver.
    pub(crate) holds_config_maps: tokio::sync::watch::Sender<bool>,
}

impl FaultyStore {
    pub(crate) fn new(store: &Store) -> FaultyStore {
        FaultyStore {
            store: store.clone(),
            not_serving: CancellationToken::new(),
            lost_races: AtomicUsize::new(0),
            cluster_version: kontiki_raft::DATA_LEVEL,
            is_full: AtomicBool::new(false),
            holds_config_maps: tokio::sync::watch::Sender::default(),
        }
    }

    /// Writes the same deployment right before the update, so that its revision changes.
    async fn overtake(&self, txn: &Txn) -> Result<(), BackendError> {
        let Some(Op::Put(put)) = txn.success.first() else { return Ok(()) };
        let is_left = |left: usize| left.checked_sub(1);
        if !put.key.starts_with(b"/registry/deployments/")
            || self.lost_races.try_update(Ordering::Relaxed, Ordering::Relaxed, is_left).is_err()
        {
            return Ok(());
        }
        let range = RangeRequest::new(KeyRange::key(put.key.clone()));
        for kv in Backend::range(&self.store, range).await?.kvs {
            let again = Txn::from_ops([Op::Put(Put::new(kv.key, kv.value))]);
            Backend::txn(&self.store, again).await?;
        }
        Ok(())
    }
}

fn reason() -> BackendError {
    BackendError::Unavailable("its state differs".to_owned())
}

#[async_trait]
impl Backend for FaultyStore {
    async fn txn(&self, txn: Txn) -> Result<TxnReply, BackendError> {
        if format!("{txn:?}").contains("/registry/configmaps/default/") {
            drop(self.holds_config_maps.subscribe().wait_for(|holds| !holds).await);
        }
        let puts = txn.success.iter().any(|op| matches!(op, Op::Put(_)));
        if self.is_full.load(Ordering::Relaxed) && puts && txn.reserve_use().is_none() {
            return Err(BackendError::NoSpace);
        }
        self.overtake(&txn).await?;
        Backend::txn(&self.store, txn).await
    }
    async fn range(&self, request: RangeRequest) -> Result<RangeReply, BackendError> {
        Backend::range(&self.store, request).await
    }
    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn WatchStream>, BackendError> {
        Backend::watch(&self.store, request).await
    }
    async fn read_index(&self) -> Result<Revision, BackendError> {
        Backend::read_index(&self.store).await
    }
    async fn compact(&self, revision: Revision) -> Result<(), BackendError> {
        Backend::compact(&self.store, revision).await
    }
    fn may_serve(&self) -> Result<(), BackendError> {
        if self.not_serving.is_cancelled() { Err(reason()) } else { Ok(()) }
    }
    async fn wait_not_serving(&self) -> BackendError {
        self.not_serving.cancelled().await;
        reason()
    }
    fn cluster_version(&self) -> u32 {
        self.cluster_version
    }
    fn fence(&self) -> FenceReceiver {
        self.store.fence()
    }
    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, BackendError> {
        Backend::lease_grant(&self.store, ttl).await
    }
    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<(), BackendError> {
        Backend::lease_keep_alive(&self.store, lease).await
    }
}
