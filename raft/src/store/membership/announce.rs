//! Announces this member's addresses to the cluster, and handles its own removal.

use std::{sync::Arc, time::Duration};

use kontiki_base::CancellationToken;
use openraft::async_runtime::watch::WatchReceiver;

use super::Inner;
use crate::{peer::MembershipRequest, raft_types::MemberNode};

/// Pause after the leader could not be reached.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(2);

/// Whether the membership knows all that this member may tell it. Pure.
///
/// A member keeps a version above its `limit` to itself. If it goes back to its earlier release,
/// that has no limit, and would raise the cluster to an announced version which it cannot read.
fn is_announced(known: &MemberNode, own: &MemberNode, limit: Option<u32>) -> bool {
    let is_held = limit.is_some_and(|limit| limit <= known.version && known.version < own.version);
    let version = if is_held { known.version } else { own.version };
    *known == MemberNode { version, ..own.clone() }
}

/// Updates this member's addresses and version in the membership when they have changed.
pub(in crate::store) async fn run(
    inner: Arc<Inner>,
    limit: Option<u32>,
    shutdown: CancellationToken,
) {
    let own = inner.node.clone();
    let mut server = inner.raft.server_metrics();
    loop {
        let known = server
            .borrow_and_update()
            .membership_config
            .get_node(&inner.identity.member.0)
            .map(|known| is_announced(known, &own, limit));
        if known == Some(true) {
            return;
        }
        if known == Some(false) {
            let member = own.to_member(inner.identity.member, false);
            let announced = tokio::select! { biased;
                () = shutdown.cancelled() => return,
                announced = inner.request_membership_change(MembershipRequest::Add(member)) => announced,
            };
            if let Err(error) = announced {
                tracing::info!("failed to announce this member's addresses: {error}");
                tokio::select! { biased;
                    () = shutdown.cancelled() => return,
                    () = tokio::time::sleep(ANNOUNCE_PAUSE) => {}
                }
            }
        }
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            changed = server.changed() => if changed.is_err() { return },
        }
    }
}

/// Stops elections and heartbeats of a removed member. It learns of its removal from its own state
/// or from a peer that rejects it.
pub(super) async fn stop_when_removed(inner: Arc<Inner>, shutdown: CancellationToken) {
    let own = inner.identity.member;
    let (mut removal, mut applied) = (inner.identity.watch_removal(), inner.state.watch_removals());
    loop {
        if inner.state.is_removed(own) {
            inner.identity.mark_removed("it was removed from its cluster");
        }
        if removal.borrow_and_update().is_some() {
            inner.raft.runtime_config().elect(false);
            inner.raft.runtime_config().heartbeat(false);
            return;
        }
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            changed = removal.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}
