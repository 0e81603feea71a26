//! On which nodes pods need a volume, and when it may leave a node.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, import::awaits_takeover};

use super::CsiVolume;
use crate::{
    action::Context,
    cluster_cache::{CachedPod, ClusterCache, Key},
    fencing, nodes, pods,
};

/// How long the kubelet of a node that is not ready has to unmount a volume.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(360);

/// The pods that need a volume, by node.
pub(super) fn by_node<'a>(
    cache: &'a ClusterCache,
    volume: &CsiVolume<'_>,
) -> BTreeMap<&'a str, Vec<&'a CachedPod>> {
    let mut by_node: BTreeMap<&str, Vec<&CachedPod>> = BTreeMap::new();
    let Some(owner) = volume.volume.claim_ref() else { return by_node };
    let key = owner.key();
    let claim = cache.persistent_volume_claims.get(&key);
    if claim
        .is_none_or(|claim| claim.uid() != owner.uid || claim.volume_name() != volume.volume.name())
    {
        return by_node;
    }
    let pods = cache.volume_index.pods_of_claim(&key).filter_map(|key| cache.pods.get(key));
    for pod in pods.filter(|pod| !pods::is_terminal(pod)) {
        let mut claims = pod.claims.iter().filter(|used| used.name == key.name);
        let is_user = claims.any(|used| {
            !used.ephemeral
                || claim.is_some_and(|claim| pods::is_controlled_by(claim.metadata(), pod.uid()))
        });
        if let Some(node) = pod.bound_node().filter(|_| is_user) {
            by_node.entry(node).or_default().push(pod);
        }
    }
    by_node
}

/// Whether a volume that no pod needs may leave a node.
#[derive(Debug, PartialEq)]
pub(super) enum Departure {
    /// The volume is not mounted.
    Safe,
    /// The volume is detached without waiting for an unmount. Holds the reason for the metric.
    Forced(&'static str),
    /// The volume is mounted. Holds the time left until a forced detach, if a timeout applies.
    Mounted(Option<Duration>),
}

pub(super) fn departure(
    cache: &ClusterCache,
    volume: &CsiVolume<'_>,
    node: &str,
    context: Context<'_>,
) -> Departure {
    let claim = volume.volume.claim_ref().map(|owner| owner.key()).unwrap_or_default();
    let elapsed = match cache.nodes.get(&Key::new("", node)) {
        // The status of such a node is frozen, so it does not tell what is mounted.
        Some(node) if awaits_takeover(node) && !nodes::is_out_of_service(node) => {
            return Departure::Mounted(None);
        }
        Some(node) if !is_in_use(node, &volume.unique_name()) => return Departure::Safe,
        Some(node) if nodes::is_out_of_service(node) => return Departure::Forced("out-of-service"),
        Some(node) if fencing::has_released(node, &claim) => return Departure::Forced("fenced"),
        Some(node) if nodes::is_ready(node) => return Departure::Mounted(None),
        _ if volume.never_times_out => return Departure::Mounted(None),
        Some(_) => cache.unused_for(&claim, node, context.instant),
        None => cache.missing_for(node, context.instant),
    };
    let remaining = UNMOUNT_TIMEOUT.saturating_sub(elapsed);
    if remaining.is_zero() {
        Departure::Forced("timeout")
    } else {
        Departure::Mounted(Some(remaining))
    }
}

/// Whether the kubelet has mounted a volume, or is about to.
pub(super) fn is_in_use(node: &Node, unique_name: &str) -> bool {
    let in_use = node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref());
    in_use.into_iter().flatten().any(|name| name == unique_name)
}
