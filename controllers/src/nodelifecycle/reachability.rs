//! Decides whether a node has the taint `unreachable:NoSchedule` although its Lease has not run
//! out.
//!
//! The taint is the only stored trace of a verdict. The scheduler, endpoints and addresses follow
//! it. A taint suits this purpose because kubelets do not write taints, a new leader finds it, and
//! a leader of an older release removes it.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, taints};
use kontiki_heartbeat::Impairment;
use tokio::time::Instant;

use crate::{
    action::{EventNote, Plan},
    cluster_cache::ClusterCache,
};

/// How long the taint stays after a node seems to have returned. This gives a new leader or a
/// restarted server time to notice missing heartbeats, and gives a rebooted kubelet of release
/// 0.3.0 time to report its dead pods.
pub(super) const SETTLING: Duration = Duration::from_secs(3);

/// Returns whether a node's machine is unreachable, or was unreachable and its agent has not
/// returned yet. Schedules a recheck during the settling time.
///
/// Only heartbeats or a report from the node remove the taint. Other signs are too weak: a verdict
/// can be withdrawn for lack of evidence, and a booting machine answers probes before it runs pods.
pub(super) fn is_lost(cache: &ClusterCache, node: &Node, now: Instant, plan: &mut Plan) -> bool {
    let name = node.name();
    if cache.unreachable_since(name).is_some() {
        return true;
    }
    let Some(tainted) = cache.tainted_at(node, now) else { return false };
    // Unreported pods only prolong the taint. If they caused it, every restart of an agent would
    // take its running pods out of their Services.
    if cache.outages.has_impairment(name, Impairment::UnreportedPods) {
        return true;
    }
    let has_reported = cache.health.last_seen(name) >= cache.leading_since.max(Some(tainted));
    if !has_reported && cache.outages.verdict(name).is_some() {
        return true;
    }
    let silent = cache.outages.latest(name).map(|outage| outage.observed);
    let returned = silent.max(cache.outages.withdrawn(name)).max(cache.leading_since);
    let Some(end) = returned.map(|at| at + SETTLING).filter(|end| *end > now) else { return false };
    plan.recheck(end - now);
    true
}

/// Returns the `NodeUnreachable` or `NodeReachable` Event for a change of the taint. `is_tainted`
/// is the state after the write. Returns `None` if the taint is unchanged, or is added to a node
/// that is not lost.
pub(super) fn event(node: &Node, is_lost: bool, is_tainted: bool) -> Option<EventNote> {
    let name = node.name();
    match (taints::is_unreachable(node), is_tainted) {
        (false, true) if is_lost => {
            let message =
                format!("Node {name} answers neither the servers nor most nodes, or has rebooted");
            Some(EventNote::warning(node, "NodeUnreachable", message))
        }
        (true, false) => {
            Some(EventNote::normal(node, "NodeReachable", format!("Node {name} answers again")))
        }
        _ => None,
    }
}
