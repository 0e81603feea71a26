//! Moves the replacements of early evicted pods to their node once it has been back for a while.
//!
//! While a node is lost, those replacements are marked as displaced. After a wait that grows with
//! the node's [`losses`], each gets one [`attempt`] to move. The controller has a single key, so one
//! pod of the cluster moves at a time. All state is in annotations, where a new leader finds it.

mod attempt;
mod losses;

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, taints};
use kontiki_json::json;

use crate::{
    Options, VersionGate,
    action::{Action, Concurrency, Context, Plan},
    cluster_cache::{
        CachedPod, Change, ClusterCache, DISPLACED_FROM, Key, ReplacementCause, ReplacementReason,
    },
    controller::{Controller, Keys},
    nodes, pods,
    replicaset::surge::{self, Replicas},
};

/// How often the controller looks for the end of what it waits for, such as a rollout.
const RECHECK: Duration = Duration::from_secs(5);

pub(crate) struct RespreadController {
    delay: Duration,
    gate: VersionGate,
}

impl RespreadController {
    pub(crate) fn new(options: &Options) -> RespreadController {
        RespreadController { delay: options.respread_delay, gate: options.respread_gate.clone() }
    }
}

impl Controller for RespreadController {
    // This controller undoes early evictions, so `--controllers` switches the two together.
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn queue_name(&self) -> &'static str {
        "respread"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let is_relevant = match change {
            Change::Pod(delta) => delta
                .sides()
                .any(|pod| pod.replacement_cause.is_some() || pod.displaced_from.is_some()),
            Change::Node(delta) => delta.sides().any(losses::concerns),
            _ => false,
        };
        if is_relevant {
            self.all(cache, keys);
        }
    }

    fn all(&self, _: &ClusterCache, keys: &mut Keys) {
        keys.insert(Key::new("", "cluster"));
    }

    fn plan(&self, cache: &ClusterCache, _: &Key, context: Context<'_>) -> Plan {
        let is_on = !self.delay.is_zero() && self.gate.is_open();
        let mut plan = Plan::default();
        let moving = all_pods(cache)
            .filter(|pod| pods::is_active(pod))
            .find_map(|pod| Some((pod, cause(pod, ReplacementReason::Spread)?)));
        match moving {
            Some((pod, cause)) if is_on => {
                attempt::advance(cache, pod, cause, context.now, &mut plan)
            }
            Some((pod, _)) => surge::withdraw(cache, pod, context.now, &mut plan),
            None => {}
        }
        if !is_on {
            plan.because("--respread-delay is 0, or the cluster version is below 6");
            if self.delay.is_zero() {
                plan.step(remove_marks(cache), Concurrency::Together);
            }
            return plan;
        }
        let mut actions = mark_displaced(cache, &mut plan);
        for node in cache.nodes.iter() {
            actions.extend(losses::record(node, self.delay, context.now, &mut plan));
        }
        if moving.is_none() {
            actions.extend(start_next(cache, self.delay, context, &mut plan));
        }
        plan.step(actions, Concurrency::Together);
        plan
    }
}

fn all_pods(cache: &ClusterCache) -> impl Iterator<Item = &CachedPod> {
    cache.pods.iter().map(|pod| &**pod)
}

fn node<'a>(cache: &'a ClusterCache, name: &str) -> Option<&'a Node> {
    cache.nodes.get(&Key::new("", name)).map(|node| &**node)
}

fn cause(pod: &CachedPod, reason: ReplacementReason) -> Option<&ReplacementCause> {
    pod.replacement_cause.as_deref().filter(|cause| cause.reason == reason)
}

fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

fn takes_pods(node: &Node) -> bool {
    nodes::takes_traffic(node) && !is_cordoned(node)
}

/// Marks one new replica for each evicted pod, which stays listed for as long as its node is lost.
fn mark_displaced(cache: &ClusterCache, plan: &mut Plan) -> Vec<Action> {
    let mut marks: BTreeMap<&str, Action> = BTreeMap::new();
    for node in cache.nodes.iter().filter(|node| taints::is_unreachable(node)) {
        let mut by_owner: BTreeMap<&str, Vec<(Timestamp, &CachedPod)>> = BTreeMap::new();
        for pod in cache.pod_index.on_node(node.name()).filter(|pod| pod.is_deleting()) {
            if let Some(cause) = cause(pod, ReplacementReason::Unreachable)
                && let Some(owner) = pods::controller_of(&pod.metadata)
            {
                by_owner.entry(&owner.uid).or_default().push((cause.since, pod));
            }
        }
        for evicted in by_owner.values() {
            let Some(&(since, first)) = evicted.iter().min_by_key(|(since, _)| *since) else {
                continue;
            };
            let Some(Replicas { active: mut new, .. }) = Replicas::of(cache, first) else {
                continue;
            };
            new.retain(|pod| surge::is_created_since(pod, since));
            new.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
            let marked =
                new.iter().filter(|pod| pod.displaced_from.as_deref() == Some(node.name()));
            let missing = evicted.len().saturating_sub(marked.count());
            if missing > 0 {
                plan.recheck(RECHECK);
            }
            for pod in new.into_iter().filter(|pod| pod.displaced_from.is_none()).take(missing) {
                marks
                    .insert(pod.uid(), surge::annotate(pod, &json!({DISPLACED_FROM: node.name()})));
            }
        }
    }
    marks.into_values().collect()
}

/// Removes the annotations that were written while the delay was not 0.
fn remove_marks(cache: &ClusterCache) -> Vec<Action> {
    let displaced = all_pods(cache).filter(|pod| pod.displaced_from.is_some());
    displaced
        .map(|pod| surge::annotate(pod, &json!({DISPLACED_FROM: null})))
        .chain(cache.nodes.iter().filter_map(|node| losses::forget(node)))
        .collect()
}

/// Starts the next move, and removes the marks of pods that will not move.
fn start_next(
    cache: &ClusterCache,
    delay: Duration,
    context: Context<'_>,
    plan: &mut Plan,
) -> Vec<Action> {
    let mut actions = Vec::new();
    let mut movable = Vec::new();
    let bound = all_pods(cache).filter(|pod| pods::is_active(pod) && pod.bound_node().is_some());
    let lowest_priority = bound.map(|pod| pod.priority).min().unwrap_or_default();
    for pod in all_pods(cache).filter(|pod| pods::is_active(pod)) {
        let Some(name) = pod.displaced_from.as_deref() else { continue };
        let target = node(cache, name);
        if target.is_some_and(|node| !losses::has_waited(node, delay, context.now)) {
            continue;
        }
        // The replacement is an ordinary pod, for which the scheduler would preempt others.
        let may_preempt = !pod.never_preempts && pod.priority > lowest_priority;
        if target.is_none()
            || may_preempt
            || pod.bound_node() == Some(name)
            || attempt::must_stay(cache, pod)
        {
            actions.push(surge::annotate(pod, &json!({DISPLACED_FROM: null})));
            continue;
        }
        plan.recheck(RECHECK);
        if target.is_some_and(takes_pods) && attempt::can_start(cache, pod, context.now) {
            movable.push((pod, name));
        }
    }
    if movable.is_empty() || attempt::is_draining(cache, context.now) {
        return actions;
    }
    // After a refusal the choice varies, so that a pod that cannot be changed does not block the rest.
    let offset = context.last_failure.map_or(0, |_| context.now.as_millisecond());
    let (pod, target) = movable[usize::try_from(offset).unwrap_or_default() % movable.len()];
    actions.extend(attempt::start(pod, target, context.now));
    actions
}

#[cfg(test)]
mod tests;
