//! The health of nodes, and the taints that follow from it.
//!
//! A node that has not [reported](crate::cluster_cache::NodeHealth) for the grace period gets the
//! status Unknown. Its pods are marked not ready, which removes them from endpoints. The node is
//! tainted NoSchedule, and then NoExecute at a [limited rate](zone). Another controller
//! ([`eviction`]) deletes pods when their tolerations expire.
//!
//! The grace period is measured by the monotonic clock of this process. It begins no earlier than
//! the leadership, the end of a stall of this process, or the end of a loss of all nodes.
//!
//! A machine that the servers and its peers cannot reach gets the NoSchedule taint at once
//! ([`reachability`]), and may lose its pods [`early`]. A node that does not do its [`work`] gets
//! no new pods.

mod conditions;
mod early;
mod eviction;
mod reachability;
mod taints;
mod work;
mod zone;

use std::time::Duration;

use k8s_openapi::{
    api::core::v1::{Node, PodCondition},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_api::{Object, import::awaits_takeover, taints::is_unreachable};
use kontiki_heartbeat::Fault;

pub(crate) use self::eviction::TaintEvictionController;
use self::taints::Eviction;
use crate::{
    Options,
    action::{Action, Concurrency, Context, EventNote, Plan},
    cluster_cache::{CachedPod, Change, ClusterCache, Key},
    controller::{Controller, Keys},
    pods,
};

const LEASE_EXTENSIONS_MAX: u32 = 3;

/// The controller of the status and taints of nodes.
pub(crate) struct NodeLifecycleController {
    options: Options,
}

impl NodeLifecycleController {
    pub(crate) fn new(options: &Options) -> NodeLifecycleController {
        NodeLifecycleController { options: options.clone() }
    }
}

impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "node-lifecycle-controller"
    }

    fn event_source(&self) -> &'static str {
        "node-controller"
    }

    fn queue_name(&self) -> &'static str {
        "node_lifecycle_controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Node(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::Lease(delta) => {
                let key = delta.new.map(|lease| Key::new("", lease.name()));
                let is_tainted =
                    |node: &Node| is_unreachable(node) || Fault::from_node(node).is_some();
                keys.extend(
                    key.filter(|key| cache.nodes.get(key).is_some_and(|node| is_tainted(node))),
                );
            }
            // A pod that became ready on an unreachable node.
            Change::Pod(delta) => {
                let ready = delta.new.filter(|pod| pods::is_ready(pod));
                let key = ready.and_then(CachedPod::bound_node).map(|name| Key::new("", name));
                let is_unknown = |key: &Key| {
                    let node = cache.nodes.get(key);
                    node.is_some_and(|node| conditions::readiness(node) == Some("Unknown"))
                };
                keys.extend(key.filter(is_unknown));
            }
            _ => {}
        }
    }

    fn wake_by_verdict(&self, _: &ClusterCache, node: &str, keys: &mut Keys) {
        keys.insert(Key::new("", node));
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.nodes.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(&self.options, cache, key, context)
    }
}

/// Whether a node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeLiveness {
    /// The node has reported within the grace period. The value is a lower bound on the time left.
    Alive(Duration),
    /// Did not report within the grace period.
    Unreachable,
}

fn liveness(
    options: &Options,
    cache: &ClusterCache,
    node: &Node,
    context: Context<'_>,
) -> NodeLiveness {
    let grace = if conditions::readiness(node).is_none() {
        options.node_startup_grace_period
    } else {
        options.node_monitor_grace_period
    };
    let name = node.name();
    let reported = cache.health.last_seen(name).max(cache.watching_since(context.instant));
    let (since, limit) = match cache.outages.verdict(name) {
        _ if !cache.health.has_slow_lease(name) => (reported, grace),
        // The node's heartbeats replaced Lease renewals until the outage began. The verdict's own
        // time is not used, because it moves whenever any server stalls.
        Some(_) => (reported.max(cache.outages.latest(name).map(|outage| outage.began)), grace),
        // The grace period is extended while the servers are overloaded, because marking nodes
        // would add to the load. The extension is bounded, because many kubelets may also really
        // hang at once.
        None => {
            let duration = cache.health.lease_duration(name);
            let latest = reported.map(|at| at + duration * LEASE_EXTENSIONS_MAX);
            (reported.max(cache.outages.congested.min(latest)), grace.max(duration))
        }
    };
    let elapsed = since.map_or(Duration::ZERO, |at| context.instant.saturating_duration_since(at));
    match limit.checked_sub(elapsed) {
        Some(remaining) if !remaining.is_zero() => NodeLiveness::Alive(remaining.min(grace)),
        _ => NodeLiveness::Unreachable,
    }
}

/// Plans the next writes of one node.
pub(crate) fn plan(
    options: &Options,
    cache: &ClusterCache,
    key: &Key,
    context: Context<'_>,
) -> Plan {
    let Some(node) = cache.nodes.get(key) else { return Plan::nothing("it does not exist") };
    if node.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    if awaits_takeover(node) {
        return Plan::nothing("it has not been taken over from the old cluster");
    }
    let mut plan = Plan::default();
    let liveness = liveness(options, cache, node, context);
    match liveness {
        NodeLiveness::Alive(remaining) => plan.recheck(remaining),
        NodeLiveness::Unreachable => {
            if let Some(updated) = conditions::unknown(node, context.now) {
                plan.then(Action::update_status(&**node, &updated).map(|action| {
                    let message = format!("Node {} status is now: NodeNotReady", node.name());
                    action.note(EventNote::normal(&**node, "NodeNotReady", message))
                }));
                // The next plan sets the taints, from the updated conditions.
                mark_pods_not_ready(options, cache, node, context, &mut plan);
                return plan;
            }
        }
    }
    if conditions::readiness(node) != Some("True") {
        plan.recheck(options.node_monitor_period);
    }
    if conditions::readiness(node) == Some("Unknown") {
        mark_pods_not_ready(options, cache, node, context, &mut plan);
    }
    let is_lost = reachability::is_lost(cache, node, context.instant, &mut plan);
    let fault = work::fault(cache, node, context.instant, &mut plan);
    let eviction = || eviction_time(options, cache, node, context);
    let taints = taints::plan(node, is_lost, fault, eviction, context, &mut plan);
    plan.then(taints);
    plan
}

/// Returns the time at which a node that is not ready gets the NoExecute taint.
fn eviction_time(
    options: &Options,
    cache: &ClusterCache,
    node: &Node,
    context: Context<'_>,
) -> Eviction {
    if conditions::readiness(node) == Some("Unknown") && taints::evicting(node).next().is_none() {
        // Evictions halt as soon as all nodes are lost. Their Leases expire at different times, so
        // the first node would otherwise look like a single failure.
        if cache.outages.is_total() {
            return Eviction::Halted;
        }
        let since = cache.watching_since(context.instant);
        let end = since.map(|since| since + options.node_monitor_grace_period);
        if let Some(end) = end.filter(|end| *end > context.instant) {
            return Eviction::AfterGrace(end - context.instant);
        }
    }
    zone::eviction(options, cache, node, context.instant, |node| {
        is_unhealthy(options, cache, node, context)
    })
}

fn is_unhealthy(
    options: &Options,
    cache: &ClusterCache,
    node: &Node,
    context: Context<'_>,
) -> bool {
    let is_silent = || liveness(options, cache, node, context) == NodeLiveness::Unreachable;
    conditions::readiness(node) != Some("True") || (!awaits_takeover(node) && is_silent())
}

/// Marks the pods of an unreachable node not ready, which removes them from endpoints.
fn mark_pods_not_ready(
    options: &Options,
    cache: &ClusterCache,
    node: &Node,
    context: Context<'_>,
    plan: &mut Plan,
) {
    if cache.nodes.len() > 1
        && cache.nodes.iter().all(|node| is_unhealthy(options, cache, node, context))
    {
        plan.because("all nodes are unreachable, so this server may be disconnected");
        return;
    }
    let actions = cache
        .pod_index
        .on_node(node.name())
        .filter(|pod| pods::is_ready(pod))
        .filter_map(|pod| not_ready(pod, context));
    let actions: Vec<Action> = actions.collect();
    plan.step(actions, Concurrency::Together);
}

fn not_ready(pod: &CachedPod, context: Context<'_>) -> Option<Action> {
    let mut updated = pod.clone();
    let conditions = updated.status.conditions.as_mut()?;
    let ready = conditions.iter_mut().find(|condition| condition.type_ == "Ready")?;
    *ready = PodCondition {
        status: "False".to_owned(),
        last_transition_time: Some(Time(context.now)),
        ..PodCondition::from(&*ready)
    }
    .into();
    let note = EventNote::warning(pod, "NodeNotReady", "Node is not ready");
    Action::update_status(pod, &updated).map(|action| action.note(note))
}

#[cfg(test)]
mod tests;
