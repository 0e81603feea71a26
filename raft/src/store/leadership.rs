//! Follows openraft's metrics: who is the leader, and whether Raft still runs.

use std::sync::Arc;

use futures::future::join_all;
use kontiki_base::{CancellationToken, Fence, tasks::TaskKind};
use openraft::{ServerState, async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};

use super::{Inner, server_changes::ServerChanges};
use crate::{
    metrics,
    mutations::Mutation,
    raft_types::{LogId, TypeConfig, fence_of},
    types::{Leadership, MemberId},
};

/// Raft has stopped by itself: the disk failed, or an entry could not be applied.
#[derive(Debug, thiserror::Error)]
#[error("raft has stopped: {0}")]
pub(super) struct Stopped(String);

/// Publishes the leadership until shutdown; fails when Raft stops.
///
/// Openraft's data metrics change with every heartbeat, so they are only watched by a leader that
/// waits for its first entry to be applied.
pub(super) async fn follow(inner: Arc<Inner>, shutdown: CancellationToken) -> Result<(), Stopped> {
    let (mut server, mut data) = (ServerChanges::new(&inner.raft), inner.raft.data_metrics());
    loop {
        let (leads, leadership, others) = {
            let server = server.current();
            let mut others = Vec::new();
            for (id, node) in server.membership_config.nodes() {
                inner.peers.set_configured_address(MemberId(*id), &node.peer_address);
                others.extend((*id != server.id).then_some(MemberId(*id)));
            }
            inner.peers.set_members(&others);
            let voters = server.membership_config.membership().get_joint_config();
            inner.peers.acknowledgements().set_voters(voters);
            let leads = server.state == ServerState::Leader;
            let leadership = observe(server, data.borrow_and_update().last_applied.as_ref());
            (leads, leadership, others)
        };
        if inner.publish_leadership(leadership) {
            inner.publish_fence();
            inner.connect_to_members(others);
        }
        let changed = tokio::select! { biased;
            () = shutdown.cancelled() => return Ok(()),
            changed = server.changed() => changed,
            changed = data.changed(), if leads && leadership.fence.is_none() => changed,
        };
        if changed.is_err() {
            return if shutdown.is_cancelled() {
                Ok(())
            } else {
                Err(Stopped(inner.stop_reason()))
            };
        }
    }
}

/// The leadership according to Raft's metrics. The fence is set once an entry of the leader's own
/// term is applied here, because then everything before it is applied too.
fn observe(server: &RaftServerMetrics<TypeConfig>, last_applied: Option<&LogId>) -> Leadership {
    let leader = server.current_leader.map(MemberId);
    let own = Fence { term: server.vote.leader_id.term, member: server.id };
    let leads = server.state == ServerState::Leader && leader == Some(MemberId(server.id));
    let committed = last_applied.is_some_and(|id| fence_of(id) == own);
    Leadership { leader, fence: (leads && committed).then_some(own) }
}

impl Inner {
    /// Why openraft's core has stopped.
    fn stop_reason(&self) -> String {
        let raft = self.raft.metrics();
        let state = raft.borrow_watched().running_state.clone();
        state.err().map_or_else(|| "its core has ended".to_owned(), |fatal| fatal.to_string())
    }

    /// Connects to the other members before the next request needs it.
    fn connect_to_members(&self, others: Vec<MemberId>) {
        let (peers, shutdown) = (self.peers.clone(), self.tasks.shutdown());
        self.tasks.spawn_infallible(TaskKind::logged("peer connections"), async move {
            let greetings = others.into_iter().map(|member| peers.connect(member));
            let _ = shutdown.run_until_cancelled(join_all(greetings)).await;
        });
    }

    /// Updates the published write fence after leadership or isolation has changed.
    pub(super) fn publish_fence(&self) {
        self.fence.send_if_modified(|current| {
            let is_isolated = *self.isolated.borrow();
            let fence = self.leadership.borrow().fence.filter(|_| !is_isolated);
            if fence.is_none() && Mutation::SkipFence.is_on() {
                return false;
            }
            std::mem::replace(current, fence) != fence
        });
    }

    /// Returns `true` if the leadership has changed.
    fn publish_leadership(&self, now: Leadership) -> bool {
        self.leadership.send_if_modified(|before| {
            if *before == now {
                return false;
            }
            let metrics = metrics::store();
            if now.leader.is_some() && before.leader != now.leader {
                metrics.leader_changes.inc();
                let leader = now.leader.unwrap_or_default();
                tracing::info!(member = %self.identity.member, %leader, "leader changed");
            }
            metrics.has_leader.set(i64::from(now.leader.is_some()));
            metrics.is_leader.set(i64::from(now.fence.is_some()));
            *before = now;
            true
        })
    }
}
