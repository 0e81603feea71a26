//! Implements [`Backend`] for the replicated store.

use std::time::Duration;

use async_trait::async_trait;
use kontiki_base::tasks::leadership::FenceReceiver;
use kontiki_raft::{
    CommandError, Error, Store, WatchError,
    types::{
        Consistency, LeaseGrant, LeaseId, RangeReply, RangeRequest, Revision, Txn, TxnReply,
        WatchBatch, WatchRequest,
    },
};

use super::backend::{Backend, BackendError, WatchStream};

fn backend_error(error: Error) -> BackendError {
    match error {
        Error::Compacted { requested, oldest } => BackendError::Compacted { requested, oldest },
        Error::FutureRevision { requested, current } => {
            BackendError::FutureRevision { requested, current }
        }
        Error::Refused(CommandError::Fenced { .. }) => BackendError::Fenced(error.to_string()),
        Error::Refused(CommandError::LeaseNotFound { .. }) => BackendError::LeaseNotFound,
        Error::Refused(CommandError::NoSpace) => BackendError::NoSpace,
        Error::Timeout { .. } => BackendError::Timeout(error.to_string()),
        Error::Refused(_) => BackendError::Refused(error.to_string()),
        other => BackendError::Unavailable(other.to_string()),
    }
}

/// Converts the error of a write. A write that may already be in the log is reported as a timeout,
/// because clients would retry a 503 on another server.
fn write_error(error: Error) -> BackendError {
    match error {
        Error::ShutDown | Error::Removed { .. } => BackendError::Timeout(error.to_string()),
        other => backend_error(other),
    }
}

/// Fails at once where a request would time out, so that its client tries another server.
fn require_quorum(store: &Store) -> Result<(), BackendError> {
    store.may_serve().map_err(backend_error)?;
    if store.is_isolated() { Err(BackendError::no_leader()) } else { Ok(()) }
}

#[async_trait]
impl Backend for Store {
    async fn txn(&self, txn: Txn) -> Result<TxnReply, BackendError> {
        require_quorum(self)?;
        Store::txn(self, txn).await.map_err(write_error)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeReply, BackendError> {
        if request.consistency == Consistency::Linearizable {
            require_quorum(self)?;
        }
        Store::range(self, request).await.map_err(backend_error)
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn WatchStream>, BackendError> {
        let watch = Store::watch(self, request).await.map_err(backend_error)?;
        Ok(Box::new(watch))
    }

    async fn read_index(&self) -> Result<Revision, BackendError> {
        require_quorum(self)?;
        Store::read_index(self).await.map_err(backend_error)
    }

    async fn compact(&self, revision: Revision) -> Result<(), BackendError> {
        match Store::compact(self, revision).await {
            // Compacted already.
            Ok(()) | Err(Error::Compacted { .. }) => Ok(()),
            Err(error) => Err(backend_error(error)),
        }
    }

    fn may_serve(&self) -> Result<(), BackendError> {
        Store::may_serve(self).map_err(backend_error)
    }

    async fn wait_not_serving(&self) -> BackendError {
        backend_error(Store::wait_not_serving(self).await)
    }

    async fn wait_isolated(&self, is_isolated: bool) {
        // The sender lives as long as `self`.
        let _ = self.isolation().wait_for(|now| *now == is_isolated).await;
    }

    fn cluster_version(&self) -> u32 {
        Store::cluster_version(self)
    }

    fn generation(&self) -> u64 {
        Store::generation(self)
    }

    async fn wait_cluster_version(&self, version: u32) {
        Store::wait_cluster_version(self, version).await;
    }

    fn fence(&self) -> FenceReceiver {
        Store::fence(self)
    }

    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, BackendError> {
        require_quorum(self)?;
        // Each key expires at a revision of its own, so that no revision has two events of one
        // watch.
        let grant = LeaseGrant { id: None, ttl, single_revision: false };
        Ok(Store::lease_grant(self, grant).await.map_err(backend_error)?.id)
    }

    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<(), BackendError> {
        Store::lease_keep_alive(self, lease).await.map(drop).map_err(backend_error)
    }
}

#[async_trait]
impl WatchStream for kontiki_raft::Watch {
    async fn next(&mut self) -> Result<WatchBatch, BackendError> {
        self.recv().await.map_err(|error| match error {
            WatchError::Compacted { requested, oldest } => {
                BackendError::Compacted { requested, oldest }
            }
            other => BackendError::Unavailable(other.to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::Status;

    use super::*;

    #[test]
    fn write_with_an_unknown_outcome_is_not_answered_with_503() {
        for (error, code) in [
            (Error::ShutDown, 504),
            (Error::Removed { reason: String::new() }, 504),
            (Error::TooManyRequests, 503),
        ] {
            assert_eq!(Status::from(write_error(error)).code, code);
        }
    }
}
