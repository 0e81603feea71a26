//! The store's handle: cheap to clone, and the same on every member.
//!
//! A write becomes a proposal that is sent to the leader, and sent again under the same identity
//! until it is answered or times out. For a linearizable read, this member first asks the leader
//! how far it must have applied.

mod alarm;
mod batching;
mod compactor;
mod corruption;
mod discovery;
mod election_timeouts;
mod hash_check;
mod health;
mod isolation;
mod large_delete;
mod leadership;
mod leases;
mod log_bound;
mod members;
mod membership;
mod open;
mod peer_requests;
mod propose;
mod read_index;
mod reclaimer;
mod reserve;
mod retention;
mod server_changes;
mod serving;
mod status;
mod topics;
mod versions;

use std::{sync::Arc, time::Duration};

use kontiki_base::{Fence, tasks::Tasks};
use parking_lot::Mutex;
use tokio::{runtime::Runtime, sync::watch, time::timeout};

pub use self::{
    alarm::Alarm,
    members::{MemberReport, MemberStatus},
    status::Status,
    topics::AskError,
};
use self::{corruption::Corruption, health::Health, read_index::ReadIndexes};
use crate::{
    backup::{self, Attachment, Backup},
    command::{Command, Reply},
    disk::space::DiskSpace,
    error::{CommandError, Error},
    identity::MemberIdentity,
    log::LogStore,
    mvcc,
    peer::Peers,
    proposals::Sequencer,
    runtime::blocking,
    stall_detector::{Handover, StallDetector},
    state::{AppliedState, Raft},
    types::{
        Consistency, Leadership, MemberId, RangeReply, RangeRequest, Revision, Txn, TxnReply,
        WatchRequest,
    },
    watch::Watch,
};

/// How long a stopping leader waits for another member to take over.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

/// How long a requested snapshot or purge may take.
const MAINTENANCE_MAX: Duration = Duration::from_secs(60);

/// A member's handle to the replicated store.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    identity: Arc<MemberIdentity>,
    version_limit: versions::VersionLimit,
    raft: Raft,
    state: Arc<AppliedState>,
    log: LogStore,
    sequencer: Sequencer,
    peers: Peers,
    leadership: watch::Sender<Leadership>,
    isolated: watch::Sender<bool>,
    fence: watch::Sender<Option<Fence>>,
    stall_detector: Arc<StallDetector>,
    handover: Handover,
    /// Serializes changes of the membership.
    membership: tokio::sync::Mutex<()>,
    read_indexes: ReadIndexes,
    batching: batching::ProposalSender,
    health: Health,
    reserve: reserve::Reserve,
    corruption: Corruption,
    topics: topics::Topics,
    ready: tokio::sync::OnceCell<()>,
    tasks: Tasks,
    runtime: Mutex<Option<Runtime>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.id()).finish()
    }
}

impl Store {
    pub fn id(&self) -> MemberId {
        self.0.identity.member
    }

    /// The id of its cluster; 0 until it has been added to one.
    pub fn cluster_id(&self) -> u64 {
        self.0.identity.cluster().map_or(0, |cluster| cluster.id)
    }

    /// Returns the cluster's generation, which each restore raises, or 0 until this member has
    /// joined a cluster.
    pub fn generation(&self) -> u64 {
        self.0.identity.cluster().map_or(0, |cluster| cluster.generation)
    }

    /// The applied state, for readers.
    pub(crate) fn state(&self) -> Arc<AppliedState> {
        self.0.state.clone()
    }

    /// Executes a transaction. It is applied at most once, and acknowledged once it is durable on a
    /// majority. After [`Error::Timeout`] it may or may not have been applied. A read-only
    /// transaction is answered from this member's state and is linearizable. A transaction that
    /// only deletes more than half a GiB is split into several, each with its own revision.
    pub async fn txn(&self, txn: Txn) -> Result<TxnReply, Error> {
        if let Some(key) = mvcc::duplicates::find(&txn) {
            let key = String::from_utf8_lossy(&key).into_owned();
            return Err(Error::Refused(CommandError::DuplicateKey { key }));
        }
        if txn.fence.is_none() && txn.is_read_only() {
            return self.read_txn(txn).await;
        }
        let large =
            large_delete::single_delete(&txn).map(|delete| (txn.fence, delete.range.clone()));
        match (self.0.propose(Command::Txn(txn)).await, large) {
            (Ok(Reply::Txn(reply)), _) => Ok(reply),
            (Ok(other), _) => Err(unexpected(&other)),
            (Err(Error::Refused(CommandError::TooLarge { .. })), Some((fence, range))) => {
                self.delete_in_steps(fence, range).await
            }
            (Err(error), _) => Err(error),
        }
    }

    async fn read_txn(&self, txn: Txn) -> Result<TxnReply, Error> {
        self.read_index().await?;
        let state = self.0.state.clone();
        let read = move || mvcc::txn::read(&state.db().read(), &txn);
        let read = blocking(read).await.map_err(|_| Error::ShutDown)?;
        read.map_err(Error::from)
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeReply, Error> {
        self.0.may_serve()?;
        // A single lookup is faster than a switch to another thread.
        let small = request.query.range.single().is_some();
        if request.consistency == Consistency::Linearizable {
            self.read_index().await?;
        }
        let state = self.0.state.clone();
        let read = move || {
            let db = state.db();
            // Pages of a long list are read once, and would push everything else out of the cache.
            let is_page = !small && request.query.revision.is_some();
            mvcc::range::range(&if is_page { db.read_once() } else { db.read() }, &request)
        };
        if small {
            return read();
        }
        blocking(read).await.map_err(|_| Error::ShutDown)?
    }

    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, Error> {
        self.0.may_serve()?;
        if let Some(from) = request.from {
            let oldest = self.0.state.applied().compact_revision;
            if from < oldest {
                return Err(Error::Compacted { requested: from, oldest });
            }
        }
        Ok(Watch::new(self.0.state.clone(), request))
    }

    /// Waits until this member has applied everything that was acknowledged by any member before
    /// the call, and returns its revision.
    pub async fn read_index(&self) -> Result<Revision, Error> {
        self.0.may_serve()?;
        let _place = self.0.read_indexes.enter()?;
        let index = self.0.read_indexes.next().await?;
        let mut applied = self.0.state.watch_applied();
        let reached = applied.wait_for(|applied| applied.next_index > index);
        match timeout(read_index::READ_INDEX_MAX, reached).await {
            Ok(Ok(applied)) => Ok(applied.revision),
            Ok(Err(_)) => Err(Error::ShutDown),
            Err(_) => Err(Error::Timeout {
                waited: read_index::READ_INDEX_MAX,
                last: format!("this member has not applied entry {index}"),
            }),
        }
    }

    /// Waits until this member has applied `revision`, so that later reads on this member see it.
    /// Gives up silently when the member is far behind.
    pub async fn wait_applied(&self, revision: Revision) {
        if self.revision() >= revision {
            return;
        }
        let mut applied = self.0.state.watch_applied();
        let reached = applied.wait_for(|applied| applied.revision >= revision);
        let _ = timeout(read_index::READ_INDEX_MAX, reached).await;
    }

    /// The revision that this member has applied.
    pub fn revision(&self) -> Revision {
        self.0.state.applied().revision
    }

    /// Marks this member as removed, without telling the cluster.
    #[cfg(test)]
    pub(crate) fn mark_removed(&self, reason: &str) {
        self.0.identity.mark_removed(reason);
    }

    /// Marks this member as corrupt.
    #[cfg(test)]
    pub(crate) async fn mark_corrupt(&self, finding: &str) {
        self.0.handle_hash_mismatch(finding, true).await;
    }

    /// Changes a stored value without Raft, as a broken disk might, to test that it is detected.
    #[cfg(feature = "failpoints")]
    #[doc(hidden)]
    pub fn corrupt(&self, key: &[u8]) -> Result<(), Error> {
        use mvcc::{Space, View};
        let db = self.0.state.db();
        let found = db.read().get(Space::Current, key)?;
        let mut value = found.map(|value| value.to_vec()).unwrap_or_default();
        if let Some(last) = value.last_mut() {
            *last ^= 1;
        }
        db.write([((Space::Current, key.to_vec()), Some(value.into()))])?;
        Ok(())
    }

    /// The leader, and the fence while this member is the leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Subscribes to the write fence, which is `None` unless this member leads and has a quorum. An
    /// isolated leader may keep its Raft term, but cannot write and accepts no node heartbeats.
    pub fn fence(&self) -> watch::Receiver<Option<Fence>> {
        self.0.fence.subscribe()
    }

    /// Compacts the history before `revision`; [`Error::Compacted`] if that was done already.
    pub async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.0.propose(Command::Compact { revision }).await.map(drop)
    }

    /// Waits until this member has deleted the history that was compacted below `revision`.
    pub async fn wait_reclaimed(&self, revision: Revision) -> Result<(), Error> {
        let mut reclaimed = self.0.state.watch_reclaimed();
        let reached = reclaimed.wait_for(|reclaimed| *reclaimed >= revision).await;
        reached.map(drop).map_err(|_| Error::ShutDown)
    }

    /// Waits like [`Store::wait_reclaimed`], and then rewrites the files of this member's state, so
    /// that they and the backups made from them no longer hold the deleted values.
    pub async fn erase_history(&self, revision: Revision) -> Result<(), Error> {
        self.wait_reclaimed(revision).await?;
        let state = self.0.state.clone();
        Ok(blocking(move || state.db().rewrite()).await.map_err(|_| Error::ShutDown)??)
    }

    /// The hash of this member's state at a revision (the latest if `None`): equal on all members
    /// that have applied it and have the same compact revision.
    pub async fn hash(&self, at: Option<Revision>) -> Result<(Revision, u64), Error> {
        let state = self.0.state.clone();
        let hash = move || mvcc::hash::hash(&state.db().read_once(), at);
        blocking(hash).await.map_err(|_| Error::ShutDown)?
    }

    /// Makes a backup of the applied state, with attachments.
    pub async fn backup(&self, attachments: Vec<Attachment>) -> Result<Backup, Error> {
        self.0.may_serve()?;
        let cluster = self.0.identity.cluster().ok_or_else(|| Error::Declined {
            reason: "this member has not been added to a cluster yet".to_owned(),
        })?;
        // A backup begins with a flush, whose failure would stop this member.
        let state = self.0.state.clone();
        let fits = move || {
            let space = DiskSpace::measure(&state.snapshot_directory());
            space.map_or(true, |space| space.available > state.db().unflushed_bytes())
        };
        if !blocking(fits).await.map_err(|_| Error::ShutDown)? {
            let reason = "the disk of the data folder is full; free space on it".to_owned();
            return Err(Error::Declined { reason });
        }
        backup::save(self.0.state.clone(), self.id(), cluster, attachments).await
    }

    /// Flushes the state and purges the log before it, which otherwise happens as the log grows.
    pub async fn snapshot_and_purge(&self) -> Result<(), Error> {
        let index = self.0.flush_state().await?;
        self.0.purge_log(index).await
    }

    /// Stops at once, as if the machine had crashed: without a handover and without a flush. For
    /// tests.
    #[doc(hidden)]
    pub fn crash(&self) {
        self.0.topics.clear();
        self.0.state.watch_hub().close();
        if let Some(runtime) = self.0.runtime.lock().take() {
            runtime.shutdown_background();
        }
        // The tasks on the caller's runtime would keep the files open.
        self.0.tasks.shutdown().cancel();
    }

    /// Hands leadership over if this member has it, then stops and flushes.
    pub async fn shutdown(&self) -> Result<(), Error> {
        let inner = &self.0;
        if let Err(error) = timeout(HANDOVER_MAX, inner.hand_over()).await {
            tracing::info!("leadership was not handed over before the shutdown: {error}");
        }
        inner.topics.clear();
        inner.sequencer.close();
        inner.state.watch_hub().close();
        inner.tasks.stop().await;
        inner
            .raft
            .shutdown()
            .await
            .map_err(|error| Error::Storage(std::io::Error::other(error)))?;
        inner.state.prefetches_ended().await;
        let (state, log) = (inner.state.clone(), inner.log.clone());
        let flush = move || {
            state.db().flush()?;
            log.close();
            Ok::<(), std::io::Error>(())
        };
        blocking(flush).await.map_err(|_| Error::ShutDown)??;
        let runtime = inner.runtime.lock().take();
        if let Some(runtime) = runtime {
            // Waits for running tasks, so that the directory can be opened again when this returns.
            let stop = move || runtime.shutdown_timeout(HANDOVER_MAX);
            blocking(stop).await.map_err(|_| Error::ShutDown)?;
        }
        Ok(())
    }
}

impl Inner {
    /// Flushes the state, and returns an entry up to which the log may be purged.
    async fn flush_state(&self) -> Result<u64, Error> {
        let index = self.state.applied().next_index.saturating_sub(1);
        self.raft.trigger().snapshot().await.map_err(|_| Error::ShutDown)?;
        self.raft
            .wait(Some(MAINTENANCE_MAX))
            .metrics(|m| m.snapshot.as_ref().is_some_and(|id| id.index >= index), "snapshot")
            .await
            .map_err(|error| Error::Storage(std::io::Error::other(error)))?;
        Ok(index)
    }

    async fn purge_log(&self, index: u64) -> Result<(), Error> {
        self.raft.trigger().purge_log(index).await.map_err(|_| Error::ShutDown)?;
        self.raft
            .wait(Some(MAINTENANCE_MAX))
            .metrics(|m| m.purged.as_ref().is_some_and(|id| id.index >= index), "purge")
            .await
            .map_err(|error| Error::Storage(std::io::Error::other(error)))?;
        Ok(())
    }
}

fn unexpected(reply: &Reply) -> Error {
    Error::Storage(std::io::Error::other(format!("unexpected reply: {reply:?}")))
}
