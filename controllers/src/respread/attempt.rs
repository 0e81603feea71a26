//! One attempt to move a displaced pod.
//!
//! The scheduler is asked by starting a replacement. If it binds that to the returned node, the old
//! pod is deleted once the replacement is available. Otherwise the replacement is withdrawn.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kontiki_api::{Object, meta, time::elapsed};
use kontiki_json::json;

use super::{is_cordoned, node, takes_pods};
use crate::{
    action::{Action, EventNote, Plan, Target},
    cluster_cache::{
        CachedPod, ClusterCache, DISPLACED_FROM, PodDisruptionBudget, ReplacementCause,
        ReplacementReason, declines_spreading,
    },
    disruption::budgets_of,
    nodes,
    pods::{self, Availability, controller},
    replicaset::surge::{self, Replicas},
};

const BINDING_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an attempt may take, not counting `minReadySeconds`.
const TIMEOUT: Duration = Duration::from_mins(10);
/// The recheck is quick, so that a replacement on the wrong node rarely gets to serve requests.
const BINDING_RECHECK: Duration = Duration::from_millis(100);

enum Progress {
    Waiting(Duration),
    Replaced,
    Abandoned(&'static str),
}

/// Returns whether a pod would lose data by moving, must not run twice, has opted out, or is
/// the only replica, whose move would spread nothing.
pub(super) fn must_stay(cache: &ClusterCache, pod: &CachedPod) -> bool {
    let Some(set) = controller::<ReplicaSet>(cache, &pod.metadata) else { return true };
    let deployment = controller::<Deployment>(cache, &set.metadata);
    let strategy = deployment
        .and_then(|deployment| deployment.spec.as_ref()?.strategy.as_ref()?.type_.as_deref());
    pod.has_empty_dir
        || set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1) <= 1
        || pod.has_host_path
        || pod.has_claim()
        || pod.requests_fencing
        || pod.declines_spreading
        || strategy == Some("Recreate")
        || declines_spreading(deployment.map_or(&set.metadata, Object::metadata))
}

/// Returns whether a pod's workload is complete and at rest, and meets its disruption budgets.
pub(super) fn can_start(cache: &ClusterCache, pod: &CachedPod, now: Timestamp) -> bool {
    let Some(replicas) = Replicas::of(cache, pod) else { return false };
    // Creation times have whole seconds, so a pod of this second would pass for the replacement.
    let is_settled = |replica: &&CachedPod| {
        is_available(cache, replica, now)
            && !surge::is_requested(replica, now)
            && !surge::is_created_since(replica, now - Duration::from_secs(1))
    };
    replicas.active.len() == replicas.desired
        && replicas.active.iter().all(is_settled)
        && !is_rolling_out(cache, pod)
        && budgets_of(cache, pod)
            .all(|budget| count(budget, "currentHealthy") >= count(budget, "desiredHealthy"))
}

/// Returns whether pods are leaving a cordoned node. A cordon alone may last for good, and so may a
/// pod that has outlived its grace period.
pub(super) fn is_draining(cache: &ClusterCache, now: Timestamp) -> bool {
    let cordoned = cache.nodes.iter().filter(|node| is_cordoned(node) && nodes::is_ready(node));
    cordoned.flat_map(|node| cache.pod_index.on_node(node.name())).any(|pod| {
        let is_requested = pod.replacement.is_some_and(|request| now < request.expires);
        let is_exiting = pod.metadata.deletion_timestamp.as_ref().is_some_and(|end| now < end.0);
        is_exiting || (is_requested && pod.replacement_cause.is_none())
    })
}

fn is_rolling_out(cache: &ClusterCache, pod: &CachedPod) -> bool {
    let Some(set) = controller::<ReplicaSet>(cache, &pod.metadata) else { return false };
    let Some(deployment) = controller::<Deployment>(cache, &set.metadata) else { return false };
    let observed = deployment.status.as_ref().and_then(|status| status.observed_generation);
    let mut others =
        cache.owned::<ReplicaSet>(deployment.uid()).filter(|other| other.uid() != set.uid());
    observed < deployment.metadata.generation
        || others.any(|other| other.spec.as_ref().is_some_and(|spec| spec.replicas != Some(0)))
}

fn min_ready_seconds(cache: &ClusterCache, pod: &CachedPod) -> i32 {
    let set = controller::<ReplicaSet>(cache, &pod.metadata);
    set.and_then(|set| set.spec.as_ref()?.min_ready_seconds).unwrap_or(0)
}

/// The node is checked too, because the pods of an unreachable one look ready for a while.
fn is_available(cache: &ClusterCache, pod: &CachedPod, now: Timestamp) -> bool {
    pods::availability(pod, min_ready_seconds(cache, pod), now) == Availability::Available
        && pod.bound_node().and_then(|name| node(cache, name)).is_some_and(nodes::takes_traffic)
}

pub(super) fn start(pod: &CachedPod, target: &str, now: Timestamp) -> Option<Action> {
    let cause =
        ReplacementCause { reason: ReplacementReason::Spread, node: target.to_owned(), since: now };
    surge::request(pod, &cause, now)
}

/// Plans the next step of an attempt that has started.
pub(super) fn advance(
    cache: &ClusterCache,
    pod: &CachedPod,
    cause: &ReplacementCause,
    now: Timestamp,
    plan: &mut Plan,
) {
    if pod.displaced_from.is_some() {
        // The mark goes first, so that the pod gets no second attempt however this one ends.
        plan.then([surge::annotate(pod, &json!({DISPLACED_FROM: null}))]);
        return;
    }
    if !surge::is_requested(pod, now) {
        surge::withdraw(cache, pod, now, plan);
        return;
    }
    let target = &cause.node;
    match progress(cache, pod, cause, now) {
        Progress::Waiting(recheck) => {
            plan.then(surge::request(pod, cause, now));
            plan.recheck(recheck);
        }
        Progress::Abandoned(reason) => {
            let message = format!("The pod does not move to node {target} because {reason}");
            plan.notes.push(EventNote::normal(pod, "RespreadAbandoned", message));
            surge::withdraw(cache, pod, now, plan);
        }
        Progress::Replaced => {
            plan.then(budgets_of(cache, pod).filter_map(|budget| charge(budget, pod, now)));
            let message = format!("Deleting the pod because its replacement runs on node {target}");
            let delete = Action::delete(Target::from_object(pod).any_version());
            plan.then([delete.note(EventNote::normal(pod, "Respread", message))]);
        }
    }
}

fn progress(
    cache: &ClusterCache,
    pod: &CachedPod,
    cause: &ReplacementCause,
    now: Timestamp,
) -> Progress {
    let Some(replicas) = Replicas::of(cache, pod).filter(|_| !must_stay(cache, pod)) else {
        return Progress::Abandoned("its workload no longer allows that");
    };
    if is_rolling_out(cache, pod) || is_draining(cache, now) {
        return Progress::Abandoned("a rollout or a drain has begun");
    }
    if !node(cache, &cause.node).is_some_and(takes_pods) {
        return Progress::Abandoned("that node takes no pods");
    }
    // The absolute difference also ends an attempt during which the clock was set back.
    let age = elapsed(cause.since, now).max(elapsed(now, cause.since));
    let others = replicas.active.iter().filter(|other| other.uid() != pod.uid());
    let new = others.clone().filter(|other| surge::is_created_since(other, cause.since));
    let chosen: Vec<&str> = new.filter_map(|other| other.bound_node()).collect();
    if chosen.is_empty() && age < BINDING_TIMEOUT {
        return Progress::Waiting(BINDING_RECHECK);
    }
    if !chosen.contains(&cause.node.as_str()) {
        return Progress::Abandoned("no replacement was scheduled there");
    }
    let available = others.filter(|other| is_available(cache, other, now)).count();
    let min_ready = Duration::from_secs(min_ready_seconds(cache, pod).unsigned_abs().into());
    if age >= TIMEOUT + min_ready {
        Progress::Abandoned("too few replicas became available for it or its disruption budget")
    } else if available >= replicas.desired
        && budgets_of(cache, pod).all(|budget| allows(budget, pod))
    {
        Progress::Replaced
    } else {
        Progress::Waiting(surge::RECHECK)
    }
}

fn count(budget: &PodDisruptionBudget, field: &str) -> i64 {
    budget.status()[field].as_i64().unwrap_or(0)
}

fn is_charged(budget: &PodDisruptionBudget, pod: &CachedPod) -> bool {
    !budget.status()["disruptedPods"][pod.name()].is_null()
}

fn allows(budget: &PodDisruptionBudget, pod: &CachedPod) -> bool {
    let is_current = Some(count(budget, "observedGeneration")) >= budget.metadata().generation;
    is_charged(budget, pod) || (is_current && count(budget, "disruptionsAllowed") > 0)
}

/// Uses up a disruption as an eviction does. The write conflicts with an eviction that came first.
fn charge(budget: &PodDisruptionBudget, pod: &CachedPod, now: Timestamp) -> Option<Action> {
    if is_charged(budget, pod) {
        return None;
    }
    let mut charged = budget.clone();
    let status = charged.field_mut("status");
    status["disruptionsAllowed"] = json!(count(budget, "disruptionsAllowed") - 1);
    status["disruptedPods"][pod.name()] = json!(meta::time(now));
    Action::update_status(budget, &charged)
}
