//! Chooses the node of a volume's second copy.

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    Object,
    quantity::Quantity,
    replicated_volumes::{copy_key, room},
    taints,
};
use kontiki_base::digest::sha256;
use kontiki_replication::Side;

use crate::{
    action::Context,
    cluster_cache::{CachedPod, ClusterCache, PersistentVolume},
    nodes,
};

pub(super) const NONE: &str =
    "no other node that can hold a copy is ready, is uncordoned and has room";
const ZONE: &str = "topology.kubernetes.io/zone";

/// A copy that needs a node.
pub(super) struct Wanted<'a> {
    /// The node of the other copy.
    pub first: &'a Node,
    pub pod: Option<&'a CachedPod>,
    /// The uid that spreads copies without a pod over the nodes.
    pub owner: &'a str,
    pub size: u64,
    /// The volume, if it has a standby already.
    pub replaced: Option<&'a PersistentVolume>,
}

/// Returns the number of a new pair of nodes. A count would repeat after a restore.
pub(super) fn new_pair(context: Context<'_>, former: u64) -> u64 {
    context.now.as_microsecond().unsigned_abs().max(former + 1)
}

pub(super) fn bytes(size: Quantity) -> u64 {
    u64::try_from(size.units()).unwrap_or_default()
}

pub(super) fn takes_copy(node: &Node, size: u64) -> bool {
    let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    room(node).is_some_and(|room| size <= room)
        && nodes::is_ready(node)
        && !taints::is_unreachable(node)
        && !is_cordoned
}

/// Chooses so that the volumes of a pod get the same node, also if they are planned at once.
pub(super) fn choose<'a>(cache: &'a ClusterCache, wanted: &Wanted<'_>) -> Option<&'a Node> {
    let Wanted { first, pod, owner, size, replaced } = *wanted;
    let zone = |node: &Node| node.metadata.labels.as_ref()?.get(ZONE).cloned();
    let rank = |node: &&Node| {
        let mut all = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let repels_pod = all.any(|taint| {
            let is_tolerated = |pod: &CachedPod| {
                pod.tolerations.iter().any(|toleration| taints::tolerates(toleration, taint))
            };
            !pod.is_some_and(is_tolerated)
        });
        let labels = replaced.and_then(|volume| volume.metadata().labels.as_ref());
        let has_failed = labels.is_some_and(|labels| labels.contains_key(&copy_key(node.name())));
        let owner = pod.map_or(owner, |pod| pod.uid());
        let lot = sha256(format!("{owner} {}", node.name()));
        (repels_pod, has_failed, zone(node) == zone(first), lot)
    };
    let has_copy = |node: &Node| {
        node.name() == first.name()
            || replaced.is_some_and(|volume| Side::on_node(volume, node.name()).is_some())
    };
    let others = cache.nodes.iter().map(|node| &**node).filter(|node| !has_copy(node));
    others.filter(|node| takes_copy(node, size)).min_by_key(rank)
}
