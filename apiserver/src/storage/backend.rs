//! The store as the API server uses it; tests put faults in between.

use std::time::Duration;

use async_trait::async_trait;
use kontiki_api::{Status, status::ConflictReason};
use kontiki_base::tasks::leadership::FenceReceiver;
use kontiki_raft::types::{
    LeaseId, RangeReply, RangeRequest, Revision, Txn, TxnReply, WatchBatch, WatchRequest,
};

/// A multi-version store.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    async fn txn(&self, txn: Txn) -> Result<TxnReply, BackendError>;
    async fn range(&self, request: RangeRequest) -> Result<RangeReply, BackendError>;
    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn WatchStream>, BackendError>;
    /// A revision that covers everything acknowledged so far, applied here.
    async fn read_index(&self) -> Result<Revision, BackendError>;
    /// Compacts history below a revision.
    async fn compact(&self, revision: Revision) -> Result<(), BackendError>;
    /// Fails when this member may not serve any more: it is removed, or its data differs.
    fn may_serve(&self) -> Result<(), BackendError>;
    /// Returns the reason as soon as this member may not serve any more.
    async fn wait_not_serving(&self) -> BackendError;
    /// Waits until this member is, or is no longer, cut off from a quorum.
    async fn wait_isolated(&self, _is_isolated: bool) {
        std::future::pending().await
    }
    /// See [`kontiki_api::cluster_version`].
    fn cluster_version(&self) -> u32 {
        kontiki_api::cluster_version::LATEST
    }
    /// Waits until the cluster has reached the given version.
    async fn wait_cluster_version(&self, _version: u32) {}
    /// See [`kontiki_api::generation`]; 0 while it is unknown.
    fn generation(&self) -> u64 {
        0
    }
    /// Returns the write fence that this member holds while it leads and has a quorum.
    fn fence(&self) -> FenceReceiver;
    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, BackendError>;
    /// Renews a lease, in the leader's memory.
    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<(), BackendError>;
}

#[async_trait]
pub trait WatchStream: Send {
    async fn next(&mut self) -> Result<WatchBatch, BackendError>;
}

/// An error of the store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackendError {
    /// The revision is compacted.
    #[error("revision {requested} is compacted, the oldest kept is {oldest}")]
    Compacted {
        /// What was asked for.
        requested: Revision,
        oldest: Revision,
    },
    #[error("revision {requested} is in the future, the current is {current}")]
    FutureRevision {
        /// What was asked for.
        requested: Revision,
        /// The latest revision.
        current: Revision,
    },
    /// The leadership that the write was valid under has ended.
    #[error("{0}")]
    Fenced(String),
    /// The lease is gone.
    #[error("lease not found")]
    LeaseNotFound,
    /// No leader answered in time. Whether a write was applied is unknown.
    #[error("{0}")]
    Timeout(String),
    /// The disks of the servers are full.
    #[error(
        "etcdserver: mvcc: database space exceeded: no majority of the voters has free disk space; \
         delete objects, or free space on the servers"
    )]
    NoSpace,
    /// The store refuses the request for good.
    #[error("{0}")]
    Refused(String),
    /// The store is stopping, has failed or has no quorum. A write was not applied.
    #[error("{0}")]
    Unavailable(String),
}

impl BackendError {
    /// The member is cut off from a quorum.
    pub(crate) fn no_leader() -> BackendError {
        BackendError::Unavailable("etcdserver: no leader".to_owned())
    }
}

impl From<BackendError> for Status {
    fn from(error: BackendError) -> Status {
        match error {
            BackendError::Compacted { requested, oldest } => {
                Status::expired(format!("too old resource version: {requested} ({oldest})"))
            }
            BackendError::FutureRevision { requested, current } => Status::timeout(
                &format!("Too large resource version: {requested}, current: {current}"),
                1,
            ),
            BackendError::Fenced(reason) => Status::conflict(
                ConflictReason::LeadershipLost,
                "",
                "leases",
                "leadership",
                &reason,
            ),
            BackendError::LeaseNotFound => {
                Status::internal_error("etcdserver: requested lease not found")
            }
            BackendError::Timeout(reason) => {
                tracing::debug!("request to the store timed out: {reason}");
                Status::timeout("etcdserver: request timed out", 1)
            }
            BackendError::NoSpace => Status::service_unavailable(error.to_string()),
            BackendError::Refused(reason) => Status::service_unavailable(reason),
            // Another server, or this one after its restart, can serve the request.
            BackendError::Unavailable(reason) => Status::not_ready(reason, 1),
        }
    }
}
