//! The cluster version: the newest version of stored data that all members understand.
//!
//! Each member announces the version that its release knows ([`crate::DATA_LEVEL`]). The leader
//! raises the cluster version when all members announce a higher one, and never lowers it.
//! An operator can hold it back, so that members can still be downgraded.

use std::sync::Arc;

use kontiki_base::CancellationToken;
use openraft::ServerState;
use tokio::sync::watch;

use super::server_changes::ServerChanges;
use super::{Inner, Store};
use crate::{command::Command, raft_types::MemberNode};

impl Store {
    /// Lets the cluster version rise, up to `max`. For a store that was opened with a limit which
    /// the cluster version had reached already.
    pub fn allow_cluster_version(&self, max: Option<u32>) {
        self.0.version_limit.0.send_replace(max);
    }
}

/// The highest cluster version that this member may use, if an operator or an upgrade holds it back.
///
/// The limit also applies to the versions that this member writes into the membership. After a
/// rollback, the earlier release has no limit. If that release found a higher version recorded for
/// all members, it would raise the cluster version and then be unable to read its own store.
pub(super) struct VersionLimit(watch::Sender<Option<u32>>);

impl VersionLimit {
    pub(super) fn new(max: Option<u32>) -> VersionLimit {
        VersionLimit(watch::Sender::new(max))
    }

    /// Lowers a version to the limit.
    pub(super) fn cap(&self, version: u32) -> u32 {
        self.0.borrow().map_or(version, |max| version.min(max))
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<u32>> {
        self.0.subscribe()
    }
}

/// The version that the cluster should be raised to. Pure.
fn version_to_set<'a>(
    nodes: impl Iterator<Item = &'a MemberNode>,
    present: u32,
    max: Option<u32>,
) -> Option<u32> {
    let common = nodes.map(|node| node.version).min()?;
    let wanted = max.map_or(common, |max| common.min(max));
    (wanted > present).then_some(wanted)
}

/// Raises the cluster's version while this member leads.
pub(super) async fn run(inner: Arc<Inner>, shutdown: CancellationToken) {
    let mut limit = inner.version_limit.subscribe();
    let mut server = ServerChanges::new(&inner.raft);
    loop {
        let wanted = {
            let max = *limit.borrow_and_update();
            let server = server.current();
            let present = inner.state.applied().cluster_version;
            let nodes = server.membership_config.nodes().map(|(_, node)| node);
            let leads = server.state == ServerState::Leader;
            version_to_set(nodes, present, max).filter(|_| leads)
        };
        if let Some(version) = wanted {
            let raised = tokio::select! { biased;
                () = shutdown.cancelled() => return,
                raised = inner.propose(Command::SetClusterVersion { version }) => raised,
            };
            match raised {
                Ok(_) => tracing::info!(version, "cluster version raised"),
                Err(error) => {
                    tracing::info!(version, "failed to raise the cluster version: {error}")
                }
            }
        }
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            changed = server.changed() => if changed.is_err() { return },
            _ = limit.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_version_rises_once_all_members_speak_it_up_to_the_maximum() {
        let check = |versions: &[u32], present, max| {
            let nodes: Vec<MemberNode> = versions
                .iter()
                .map(|version| MemberNode { version: *version, ..MemberNode::default() })
                .collect();
            version_to_set(nodes.iter(), present, max)
        };
        assert_eq!(check(&[2, 2, 2], 1, None), Some(2));
        assert_eq!(check(&[2, 1, 2], 1, None), None);
        assert_eq!(check(&[2, 2, 2], 1, Some(1)), None);
        assert_eq!(check(&[2, 2, 2], 2, None), None);
        // A member whose version is unknown holds all others back.
        assert_eq!(check(&[2, 0], 1, None), None);
        // The version is never lowered.
        assert_eq!(check(&[1, 1], 2, None), None);
    }
}
