//! Watches the vote, the role, the leader and the membership of this member.
//!
//! openraft's server metrics also have the time of the last contact with the leader, which changes
//! with every heartbeat and append. It is left out here, so that watchers rarely have work.

use openraft::{
    alias::WatchReceiverOf,
    async_runtime::watch::{RecvError, WatchReceiver},
    metrics::RaftServerMetrics,
};

use crate::{raft_types::TypeConfig, state::Raft};

type Metrics = RaftServerMetrics<TypeConfig>;
type Receiver = WatchReceiverOf<TypeConfig, Metrics>;

pub(super) struct ServerChanges {
    receiver: Receiver,
    seen: Metrics,
}

impl ServerChanges {
    pub(super) fn new(raft: &Raft) -> ServerChanges {
        let mut receiver = raft.server_metrics();
        ServerChanges { seen: read(&mut receiver), receiver }
    }

    /// Returns the current metrics, and marks them as seen.
    pub(super) fn current(&mut self) -> &Metrics {
        self.seen = read(&mut self.receiver);
        &self.seen
    }

    /// Waits until the metrics differ from those that were seen. Fails when Raft has stopped.
    pub(super) async fn changed(&mut self) -> Result<(), RecvError> {
        while read(&mut self.receiver) == self.seen {
            self.receiver.changed().await?;
        }
        Ok(())
    }
}

fn read(receiver: &mut Receiver) -> Metrics {
    let mut metrics = receiver.borrow_and_update().clone();
    metrics.last_leader_contact = None;
    metrics
}
