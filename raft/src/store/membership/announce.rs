//! Announces this member's addresses to the cluster, and handles its own removal.

use std::{sync::Arc, time::Duration};

use kontiki_base::CancellationToken;
use openraft::ServerState;

use super::Inner;
use crate::{
    peer::MembershipRequest, raft_types::MemberNode, store::server_changes::ServerChanges,
};

/// The delay before an announcement is repeated.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(2);

/// Whether the membership entry `known` has this member's current addresses and an acceptable
/// version. `allowed` is the member's version after applying its limit.
///
/// A leader without a version limit records the full version, so a member can lower its recorded
/// version only once it leads.
fn is_announced(known: &MemberNode, own: &MemberNode, allowed: u32, leads: bool) -> bool {
    let has_addresses = *known == MemberNode { version: known.version, ..own.clone() };
    let highest = if leads { allowed } else { own.version };
    has_addresses && (allowed..=highest).contains(&known.version)
}

/// Updates this member's addresses and version in the membership when they have changed.
pub(super) async fn run(inner: Arc<Inner>, own: MemberNode, shutdown: CancellationToken) {
    let mut server = ServerChanges::new(&inner.raft);
    let mut limit = inner.version_limit.subscribe();
    loop {
        let metrics = server.current();
        let known = metrics.membership_config.get_node(&inner.identity.member.0);
        let allowed = inner.version_limit.cap(own.version);
        if known == Some(&own) && allowed == own.version {
            return;
        }
        let leads = metrics.state == ServerState::Leader;
        let is_due = known.is_some_and(|known| !is_announced(known, &own, allowed, leads));
        if is_due {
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
            _ = limit.changed() => {}
            // A leader with a version limit has recorded a lower version. There is no notification
            // when its limit ends, so the announcement is retried.
            () = tokio::time::sleep(ANNOUNCE_PAUSE), if is_due => {}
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_member_hides_its_version_and_lowers_it_when_it_leads() {
        let own = MemberNode { version: 6, ..MemberNode::default() };
        for (recorded, allowed, leads, expected) in [
            (5, 6, false, false),
            (5, 5, false, true),
            (5, 5, true, true),
            (4, 5, false, false),
            (6, 5, false, true),
            (6, 5, true, false),
            (7, 6, false, false),
        ] {
            let known = MemberNode { version: recorded, ..own.clone() };
            let outcome = is_announced(&known, &own, allowed, leads);
            assert_eq!(outcome, expected, "{recorded} {allowed} {leads}");
        }
        let moved = MemberNode { peer_address: "elsewhere".to_owned(), ..own.clone() };
        assert!(!is_announced(&moved, &own, 6, false));
    }
}
