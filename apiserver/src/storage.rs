//! Objects in the replicated store: keys, encoding and transactions.
//!
//! A write is one transaction on one object and its reservations (service addresses and node
//! ports), so no revision has two events of one watch. A write has a precondition; if that fails,
//! the same round trip returns the current object.

pub mod backend;
pub mod compressed;
pub mod encrypting;
pub mod encryption;
pub mod envelope;
mod keys;
mod leases;
mod pages;
mod replicated;
pub mod upgrade;

use std::{sync::Arc, time::Duration};

use backend::{Backend, BackendError};
use bytes::Bytes;
pub(crate) use keys::DEFAULT_PREFIX;
pub use keys::{Keys, object_key};
use kontiki_api::{Status, cluster_version::Feature};
use kontiki_base::Fence;
use kontiki_raft::{
    mutations::Mutation,
    types::{
        Compare, Consistency, Delete, KeyRange, KeyValue, LeaseId, Op, OpResult, Put, Range,
        RangeReply, RangeRequest, ReserveUse, Revision, Txn, TxnReply,
    },
};
use kontiki_resources::strategy::Reservation;
use leases::SharedLeases;

/// Longest wait for the cluster version to allow a feature.
const VERSION_WAIT_MAX: Duration = Duration::from_secs(5);

// The store announces the cluster version without knowing its meaning, so the two constants must
// match.
const _: () = assert!(kontiki_raft::DATA_LEVEL == kontiki_api::cluster_version::LATEST);

/// Reads and writes objects.
pub struct Storage {
    backend: Arc<dyn Backend>,
    keys: Keys,
    leases: SharedLeases,
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precondition {
    Absent,
    /// The object as this revision wrote it.
    Revision(Revision),
}

/// A ResourceQuota that is updated in the same transaction.
pub struct QuotaUpdate {
    pub key: Bytes,
    /// The quota as this revision wrote it.
    pub revision: Revision,
    /// The encoded new quota.
    pub value: Vec<u8>,
}

/// A write of one object.
#[derive(Clone)]
pub struct Write<'a> {
    pub key: Bytes,
    /// The expected current object.
    pub precondition: Precondition,
    /// The encoded object; `None` deletes it.
    pub value: Option<Bytes>,
    pub reserve: &'a [Reservation],
    pub release: Vec<String>,
    /// Time to live; `None` is unlimited.
    pub time_to_live: Option<Duration>,
    /// The leadership that the write is valid under.
    pub fence: Option<Fence>,
    /// The quota that the write is charged to.
    pub quota: Option<&'a QuotaUpdate>,
    /// Why it may be made on a full disk.
    pub reserve_use: Option<ReserveUse>,
}

/// The result of a write.
#[derive(Debug)]
pub enum WriteOutcome {
    /// Written at this revision.
    Written(Revision),
    /// The precondition failed; this is the current object.
    Changed(Option<KeyValue>),
    /// Another object has the reservation with this index.
    ReservationTaken(usize),
    /// The quota has changed since it was read.
    QuotaChanged,
}

impl Storage {
    /// Stores objects under `prefix`.
    pub fn new(backend: Arc<dyn Backend>, prefix: &str) -> Storage {
        Storage { backend, keys: Keys::new(prefix), leases: SharedLeases::default() }
    }

    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.backend
    }

    /// Returns whether all servers can read the feature's data.
    pub fn allows(&self, feature: Feature) -> bool {
        feature.is_allowed_by(self.backend.cluster_version())
    }

    /// Returns a 503 error unless the cluster version allows the feature. Waits briefly first,
    /// because a new cluster raises its version just after startup. `what` is the start of the
    /// error message.
    pub async fn require(&self, feature: Feature, what: &str) -> Result<(), Status> {
        let wanted = feature.since();
        if !self.allows(feature) {
            let waiting = self.backend.wait_cluster_version(wanted);
            let _ = tokio::time::timeout(VERSION_WAIT_MAX, waiting).await;
        }
        let version = self.backend.cluster_version();
        if feature.is_allowed_by(version) {
            return Ok(());
        }
        Err(Status::service_unavailable(format!(
            "{what} when all servers know them: the cluster version is {version}, and {wanted} is \
             needed. Upgrade all servers, and start them without a lower --cluster-version"
        )))
    }

    /// Whether all members read compressed objects.
    pub fn reads_compressed(&self) -> bool {
        self.allows(Feature::CompressedDefinitions)
    }

    /// The layout of the keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    pub async fn write(&self, write: Write<'_>) -> Result<WriteOutcome, BackendError> {
        let lease = match write.time_to_live {
            Some(ttl) => self.leases.get(&*self.backend, ttl).await?,
            None => LeaseId(0),
        };
        let reply = match self.commit(&write, lease).await {
            Err(BackendError::LeaseNotFound) => {
                // The shared lease expired before the write: get a new one, once.
                let lease = match write.time_to_live {
                    Some(ttl) => self.leases.renew(&*self.backend, ttl).await?,
                    None => LeaseId(0),
                };
                self.commit(&write, lease).await?
            }
            other => other?,
        };
        if reply.succeeded {
            return Ok(WriteOutcome::Written(reply.revision));
        }
        let mut found = reply.results.into_iter().map(|result| match result {
            OpResult::Range(range) => range.kvs.into_iter().next(),
            _ => None,
        });
        let current = found.next().flatten();
        let as_expected = match (write.precondition, &current) {
            (Precondition::Absent, None) => true,
            (Precondition::Revision(revision), Some(kv)) => kv.mod_revision == revision,
            _ => false,
        };
        if !as_expected {
            return Ok(WriteOutcome::Changed(current));
        }
        let taken = found.by_ref().take(write.reserve.len()).position(|claim| claim.is_some());
        match taken {
            Some(taken) => Ok(WriteOutcome::ReservationTaken(taken)),
            // All other preconditions hold, so the quota must have changed.
            None if write.quota.is_some() => Ok(WriteOutcome::QuotaChanged),
            None => Ok(WriteOutcome::Changed(current)),
        }
    }

    /// Asks for the reserve only after a refusal, because that adds a compare to the transaction.
    async fn commit(&self, write: &Write<'_>, lease: LeaseId) -> Result<TxnReply, BackendError> {
        match (self.backend.txn(self.transaction(write, lease)).await, write.reserve_use) {
            (Err(BackendError::NoSpace), Some(purpose)) => {
                self.backend.txn(self.transaction(write, lease).using_reserve(purpose)).await
            }
            (outcome, _) => outcome,
        }
    }

    fn transaction(&self, write: &Write<'_>, lease: LeaseId) -> Txn {
        let claim_key = |claim: &str| Bytes::from(self.keys.reservation(claim));
        let mut compares = vec![match write.precondition {
            Precondition::Absent => Compare::absent(write.key.clone()),
            Precondition::Revision(revision) => Compare::mod_revision(write.key.clone(), revision),
        }];
        let mut success = vec![match &write.value {
            Some(value) => {
                Op::Put(Put { lease: Some(lease), ..Put::new(write.key.clone(), value.clone()) })
            }
            None => Op::Delete(Delete::new(KeyRange::key(write.key.clone()))),
        }];
        let read = |key: Bytes| Op::Range(Range::new(KeyRange::key(key)));
        let mut failure = vec![read(write.key.clone())];
        for claim in write.reserve {
            let key = claim_key(&claim.key);
            if !(Mutation::DoubleAllocatePort.is_on() && claim.key.starts_with("nodeports/")) {
                compares.push(Compare::absent(key.clone()));
            }
            failure.push(read(key.clone()));
            success.push(Op::Put(Put::new(key, write.key.clone())));
        }
        if let Some(charge) = write.quota {
            compares.push(Compare::mod_revision(charge.key.clone(), charge.revision));
            success.push(Op::Put(Put::new(charge.key.clone(), charge.value.clone())));
        }
        for claim in &write.release {
            success.push(Op::Delete(Delete::new(KeyRange::key(claim_key(claim)))));
        }
        Txn { compares, success, failure, fence: write.fence }
    }

    /// Reads the latest value of a key.
    pub async fn read(&self, key: Bytes) -> Result<Option<KeyValue>, BackendError> {
        let reply = self.backend.range(RangeRequest::new(KeyRange::key(key))).await?;
        Ok(reply.kvs.into_iter().next())
    }

    /// Reads a page of a range at a revision.
    pub async fn page(
        &self,
        range: KeyRange,
        revision: Revision,
        limit: u64,
    ) -> Result<RangeReply, BackendError> {
        self.backend
            .range(RangeRequest {
                query: Range { revision: Some(revision), limit, ..Range::new(range) },
                consistency: Consistency::Serializable,
                with_count: false,
            })
            .await
    }
}
