//! The order in which surplus pods are deleted.

use std::{cmp::Ordering, collections::HashMap};

use jiff::Timestamp;
use kontiki_api::{Object, taints, time::elapsed};

use crate::cluster_cache::{CachedPod, ClusterCache, Key};
use crate::pods;

/// The `count` pods to delete first.
pub(super) fn to_delete<'a>(
    cache: &ClusterCache,
    active: &[&'a CachedPod],
    related_per_node: &HashMap<&str, usize>,
    count: usize,
    now: Timestamp,
) -> Vec<&'a CachedPod> {
    let mut ranked: Vec<&CachedPod> = active.to_vec();
    let related = |pod: &CachedPod| {
        pod.bound_node().and_then(|node| related_per_node.get(node)).copied().unwrap_or(0)
    };
    ranked.sort_by(|a, b| order(cache, a, b, related(a), related(b), now));
    ranked.truncate(count);
    ranked
}

/// The lesser pod is deleted first. The criteria and their order are those of Kubernetes.
fn order(
    cache: &ClusterCache,
    a: &CachedPod,
    b: &CachedPod,
    near_a: usize,
    near_b: usize,
    now: Timestamp,
) -> Ordering {
    let assigned = |pod: &CachedPod| pod.bound_node().is_some();
    assigned(a)
        .cmp(&assigned(b))
        .then_with(|| phase_rank(a).cmp(&phase_rank(b)))
        .then_with(|| is_serving(cache, a).cmp(&is_serving(cache, b)))
        .then_with(|| a.deletion_cost.cmp(&b.deletion_cost))
        .then_with(|| near_b.cmp(&near_a))
        .then_with(|| youth(pods::ready_since(a), pods::ready_since(b), now))
        .then_with(|| b.status.restarts.cmp(&a.status.restarts))
        .then_with(|| youth(created(a), created(b), now))
        .then_with(|| a.uid().cmp(b.uid()))
}

/// Returns whether a pod is ready on a reachable node. Its condition outlasts the loss of its node.
fn is_serving(cache: &ClusterCache, pod: &CachedPod) -> bool {
    let node = pod.bound_node().and_then(|name| cache.nodes.get(&Key::new("", name)));
    pods::is_ready(pod) && node.is_none_or(|node| !taints::is_unreachable(node))
}

fn phase_rank(pod: &CachedPod) -> u8 {
    match pods::phase(pod) {
        "Pending" | "" => 0,
        "Running" => 2,
        _ => 1,
    }
}

fn created(pod: &CachedPod) -> Option<Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// The younger pod is deleted first. Ages of the same order of magnitude compare equal, so that the
/// uid breaks ties within a batch and deletions are spread over nodes.
fn youth(a: Option<Timestamp>, b: Option<Timestamp>, now: Timestamp) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => magnitude(a, now).cmp(&magnitude(b, now)),
        (None, Some(_)) => Ordering::Less,
        (Some(_), None) => Ordering::Greater,
        (None, None) => Ordering::Equal,
    }
}

fn magnitude(since: Timestamp, now: Timestamp) -> u32 {
    let nanoseconds = elapsed(since, now).as_nanos();
    128 - nanoseconds.leading_zeros()
}
