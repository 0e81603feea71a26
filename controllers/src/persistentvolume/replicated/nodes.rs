//! Chooses the node of a volume's second copy.

use std::{collections::BTreeMap, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    Object,
    quantity::Quantity,
    replicated_volumes::{copy_key, room},
    taints,
};
use kontiki_base::digest::sha256;
use kontiki_replication::{Side, StoredRecord};

use crate::{
    action::Context,
    cluster_cache::{CachedPod, ClusterCache, PersistentVolume},
    nodes,
    persistentvolume::REMINDER,
};

pub(super) const NONE: &str =
    "no other node that can hold a copy is ready, is uncordoned and has room";
/// A Node reports its room every ten seconds, and a new copy takes a moment to be made.
const UNREPORTED_MAX: SignedDuration = SignedDuration::from_secs(30);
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

/// Returns whether a node may get new copies, if it has room for them.
pub(super) fn is_open(node: &Node) -> bool {
    room(node).is_some()
        && nodes::is_ready(node)
        && !taints::is_unreachable(node)
        && !is_cordoned(node)
}

/// Returns what of a Node decides whether it gets a new copy.
pub(super) fn offer(node: &Node) -> (Option<u64>, bool) {
    (room(node), is_open(node))
}

pub(super) fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

/// The bytes of the new copies of each node, which it may still report as free.
pub(super) struct Promised<'a> {
    bytes: BTreeMap<&'a str, u64>,
    /// The time until the oldest new copy no longer counts. Nothing wakes a volume for that.
    next_end: Option<Duration>,
}

impl<'a> Promised<'a> {
    pub(super) fn new(cache: &'a ClusterCache, now: Timestamp) -> Promised<'a> {
        let mut promised = Promised { bytes: BTreeMap::new(), next_end: None };
        for volume in cache.persistent_volumes.iter().map(|volume| &**volume) {
            let Some(stored) = StoredRecord::read(volume) else { continue };
            let age = paired_at(volume, stored.record.pair).map(|time| now.duration_since(time));
            let age = age.filter(|age| age.abs() < UNREPORTED_MAX);
            let end = age.map(|age| (UNREPORTED_MAX - age).unsigned_abs());
            promised.next_end = promised.next_end.into_iter().chain(end).min();
            let sides = [Side::First, Side::Second].into_iter();
            let unmade =
                sides.filter(|side| end.is_some() || stored.ports[*side as usize].is_none());
            for node in unmade.filter_map(|side| side.node(volume)) {
                let sum = promised.bytes.entry(node).or_default();
                *sum = sum.saturating_add(bytes(volume.capacity()));
            }
        }
        promised
    }

    /// Returns when a volume that has found no room should look again, unless a Node changes.
    pub(super) fn recheck_after(&self) -> Duration {
        // A copy that is still unmade stops counting when its volume is deleted.
        let interval = if self.bytes.is_empty() { REMINDER } else { UNREPORTED_MAX.unsigned_abs() };
        self.next_end.unwrap_or(interval)
    }

    pub(super) fn leaves_room(&self, node: &Node, size: u64) -> bool {
        let promised = self.bytes.get(node.name()).copied().unwrap_or_default();
        room(node).is_some_and(|room| size <= room.saturating_sub(promised))
    }
}

/// Returns the time from which no copy that exists now counts twice.
pub(super) fn all_reported(now: Timestamp) -> Timestamp {
    now.checked_add(UNREPORTED_MAX).unwrap_or(now)
}

fn paired_at(volume: &PersistentVolume, pair: u64) -> Option<Timestamp> {
    match pair {
        0 => volume.metadata().creation_timestamp.as_ref().map(|time| time.0),
        _ => Timestamp::from_microsecond(pair.try_into().ok()?).ok(),
    }
}

pub(super) fn takes_copy(cache: &ClusterCache, node: &Node, size: u64, now: Timestamp) -> bool {
    is_open(node) && Promised::new(cache, now).leaves_room(node, size)
}

/// Returns whether a pod's node selector and required node affinity allow a node.
pub(super) fn is_selected(pod: &CachedPod, node: &Node) -> bool {
    pod.node_constraints.as_ref().is_none_or(|constraints| constraints.allow(node))
}

/// Chooses so that the volumes of a pod get the same node, also if they are planned at once.
pub(super) fn choose<'a>(
    cache: &'a ClusterCache,
    wanted: &Wanted<'_>,
    now: Timestamp,
) -> Option<&'a Node> {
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
        let is_excluded = pod.is_some_and(|pod| !is_selected(pod, node));
        (is_excluded, repels_pod, has_failed, zone(node) == zone(first), lot)
    };
    let has_copy = |node: &Node| {
        node.name() == first.name()
            || replaced.is_some_and(|volume| Side::on_node(volume, node.name()).is_some())
    };
    let others = cache.nodes.iter().map(|node| &**node).filter(|node| !has_copy(node));
    let promised = Promised::new(cache, now);
    others.filter(|node| is_open(node) && promised.leaves_room(node, size)).min_by_key(rank)
}
