//! Replaces the pods that a node's fencing guard has stopped, as the out-of-service taint would.
//!
//! First the Node gets a taint, which keeps the replacements away, and an annotation listing the
//! claims whose volumes may be detached. Then each pod is deleted, with the precondition that it is
//! unchanged since the controller saw the node's deadline pass. A returning node updates a pod
//! before restarting it, so the deletion and the restart can never both succeed.

mod marks;
pub(crate) mod movable;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, fencing::has_guard};
use kontiki_heartbeat::fencing::Finding;

pub(crate) use self::marks::has_released;
use crate::{
    action::{Action, Concurrency, Context, Count, EventNote, Plan, Target},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, fencing_marks::is_marked},
    controller::{Controller, Keys},
    pods,
};

pub(crate) const NAME: &str = "fencing-controller";

/// The controller. Its keys are nodes.
pub(crate) struct FencingController;

impl Controller for FencingController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn queue_name(&self) -> &'static str {
        "fencing"
    }

    /// Does nothing. Each step needs findings that are newer than the change, and new findings
    /// queue all keys anyway.
    fn wake(&self, _: &ClusterCache, _: &Change<'_>, _: &mut Keys) {}

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let nodes = cache.nodes.iter();
        let nodes = nodes.filter(|node| is_marked(node) || has_lapsed(cache, node));
        keys.extend(nodes.map(|node| Key::new("", node.name())));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(node) = cache.nodes.get(key) else { return Plan::nothing("it does not exist") };
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        if !info.is_some_and(|info| has_guard(&info.kubelet_version)) {
            return unmark(node, "its kubelet has no guard");
        }
        match cache.fencing.findings.get(&key.name) {
            None => Plan::nothing("no majority of the servers agrees on it"),
            Some(Finding::Promised) => unmark(node, "it reaches a majority of the servers"),
            Some(lapsed) => replace(cache, node, *lapsed, context),
        }
    }
}

/// Returns the nodes to ask the voters about: nodes with armed pods or with fencing marks.
pub(crate) fn nodes_to_examine(cache: &ClusterCache) -> BTreeSet<String> {
    &cache.fencing.nodes_with_armed_pods() | &cache.fencing.marked
}

fn has_lapsed(cache: &ClusterCache, node: &Node) -> bool {
    matches!(cache.fencing.findings.get(node.name()), Some(Finding::Lapsed { .. }))
}

fn has_lapsed_since(finding: Finding, object: &impl Object) -> bool {
    let version = object.metadata().resource_version.as_deref().and_then(|text| text.parse().ok());
    version.is_some_and(|version| finding.has_lapsed_since(version))
}

fn unmark(node: &Node, reason: &str) -> Plan {
    let mut plan = Plan::nothing(reason);
    let note = EventNote::normal(node, "NodeUnfenced", format!("Pods may be scheduled: {reason}"));
    plan.then(Action::update(node, &marks::unmarked(node)).map(|action| action.note(note)));
    plan
}

fn replace(cache: &ClusterCache, node: &Node, finding: Finding, context: Context<'_>) -> Plan {
    let mut plan = Plan::default();
    let mut stopped: Vec<&CachedPod> = Vec::new();
    for key in cache.fencing.armed_on(node.name()) {
        let Some(pod) = cache.pods.get(key).map(|pod| &**pod) else { continue };
        if let Some(obstacle) = movable::obstacle(cache, pod) {
            let message = format!("Pod waits for node {}, because {obstacle}", node.name());
            plan.lasting.push(EventNote::warning(pod, "NotReplaced", message));
        } else if has_lapsed_since(finding, pod) {
            stopped.push(pod);
        }
    }
    if stopped.is_empty() {
        plan.because("it has no stopped pod to replace");
    } else if let Some(action) = Action::update(node, &marks::marked(node, &stopped)) {
        let message = "Node has lost most servers, and has stopped its fenced pods";
        plan.then([action.note(EventNote::warning(node, "NodeFenced", message))]);
    } else if has_lapsed_since(finding, node) {
        let actions = stopped.iter().filter_map(|pod| remove(pod, node.name(), context));
        plan.step(actions, Concurrency::Together);
    } else {
        // During this wait, the scheduler sees the taint, and a server that was stalled reads
        // heartbeats.
        plan.because("the servers have to confirm their silence");
    }
    plan
}

/// Returns the action that force-deletes a pod. If a finalizer still holds the pod afterwards, the
/// action sets its phase to `Failed`, which releases its volumes and unblocks its Job.
fn remove(pod: &CachedPod, node: &str, context: Context<'_>) -> Option<Action> {
    let message = format!("Pod was stopped, because node {node} has lost most servers");
    if pod.metadata.deletion_grace_period_seconds == Some(0) {
        let mut failed = pods::disrupted(pod, "DeletionByFencing", &message, context.now);
        failed.status.phase = Some("Failed".to_owned());
        return Action::update_status(pod, &failed);
    }
    let count = Count::PodForceDeletion { namespace: pod.namespace().to_owned(), reason: "fenced" };
    let delete = Action::delete_now(Target::from_object(pod)).counted(count);
    Some(delete.note(EventNote::warning(pod, "Fenced", message)))
}

#[cfg(test)]
mod tests;
