//! Deletes pods from nodes whose NoExecute taints they do not tolerate, or no longer.
//!
//! The time of a toleration counts from the taint, or from the binding of the pod if that is later.
//! So it does not start again after a change of the leader. Pods of an unreachable machine may be
//! evicted [`early`], if they can run [`elsewhere`]. A pod with an `emptyDir` on disk is only
//! replaced early, and takes over again if its machine returns in time.

mod elsewhere;
mod room;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use kontiki_api::{Object, import::awaits_takeover, taints, time::elapsed};
use kontiki_heartbeat::Impairment;

use super::early::{self, Decision};
use crate::{
    EarlyEviction, Options,
    action::{Action, Context, Count, EventNote, Plan, Target},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, ReplacementCause, ReplacementReason},
    controller::{Controller, Keys},
    nodes, pods,
    replicaset::surge::{self, Replicas},
};

/// How long after the end of a verdict the node's impairments are known. It is shorter than the
/// time for which the taint stays.
const IMPAIRMENT_DELAY: Duration = Duration::from_millis(1500);

/// The controller that evicts pods from tainted nodes.
pub(crate) struct TaintEvictionController {
    early: Option<EarlyEviction>,
}

impl TaintEvictionController {
    pub(crate) fn new(options: &Options) -> TaintEvictionController {
        TaintEvictionController { early: early::options(options) }
    }
}

impl Controller for TaintEvictionController {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn queue_name(&self) -> &'static str {
        "noexec_taint_pod"
    }

    fn workers(&self) -> usize {
        8
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Pod(delta) => {
                let on_tainted = delta.new.filter(|pod| {
                    let node = node_of(cache, pod);
                    node.is_some_and(may_evict) || own_cause(pod).is_some()
                });
                keys.extend(on_tainted.map(Key::from_object));
            }
            Change::Node(delta) => {
                let taints = |node: &Node| {
                    no_execute(node)
                        .chain(taints::unreachable(node))
                        .filter(|_| !awaits_takeover(node))
                        .cloned()
                        .collect::<Vec<Taint>>()
                };
                let (old, new) = (delta.old.map(taints), delta.new.map(taints));
                if old.unwrap_or_default() != new.unwrap_or_default()
                    && let Some(node) = delta.new
                {
                    keys.extend(cache.pod_index.on_node(node.name()).map(Key::from_object));
                }
            }
            _ => {}
        }
    }

    fn wake_by_verdict(&self, cache: &ClusterCache, node: &str, keys: &mut Keys) {
        let is_lost = cache.outages.verdict(node).is_some_and(|verdict| verdict.is_unreachable());
        let affected =
            cache.pod_index.on_node(node).filter(|pod| is_lost || own_cause(pod).is_some());
        keys.extend(affected.map(Key::from_object));
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let requested = cache.pods.iter().filter(|pod| own_cause(pod).is_some());
        keys.extend(requested.map(|pod| Key::from_object(&**pod)));
        for node in cache.nodes.iter().filter(|node| may_evict(node)) {
            keys.extend(cache.pod_index.on_node(node.name()).map(Key::from_object));
        }
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(self.early, cache, key, context)
    }
}

fn node_of<'a>(cache: &'a ClusterCache, pod: &CachedPod) -> Option<&'a Node> {
    cache.nodes.get(&Key::new("", pod.bound_node()?)).map(|node| &**node)
}

fn may_evict(node: &Node) -> bool {
    no_execute(node).next().is_some() || taints::is_unreachable(node)
}

fn no_execute(node: &Node) -> impl Iterator<Item = &Taint> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    taints.iter().filter(|taint| taint.effect == "NoExecute")
}

/// Deletes a pod whose tolerations have expired, or that may be evicted early.
pub(super) fn plan(
    early: Option<EarlyEviction>,
    cache: &ClusterCache,
    key: &Key,
    context: Context<'_>,
) -> Plan {
    let Some(pod) = cache.pods.get(key) else { return Plan::nothing("it does not exist") };
    if pod.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    let Some(node) = node_of(cache, pod) else { return Plan::nothing("it has no node") };
    if awaits_takeover(node) {
        return Plan::nothing("its node has not been taken over from the old cluster");
    }
    let mut plan = match remaining_toleration(cache, pod, node, context) {
        None => Plan::nothing("it tolerates its node's taints"),
        Some(remaining) if !remaining.is_zero() => {
            let mut plan = Plan::nothing("its toleration has not expired");
            plan.recheck(remaining);
            plan
        }
        Some(_) => {
            let message = format!("Marking for deletion Pod {key}");
            let note = EventNote::normal(&**pod, "TaintManagerEviction", message);
            let message = "Taint manager: deleting due to NoExecute taint";
            return evict(pod, Action::delete, message, note, context);
        }
    };
    let Some(options) = early.filter(|_| taints::is_unreachable(node)) else {
        match own_cause(pod) {
            Some(cause) if is_still_covered(cache, pod, node, context.now) => {
                plan.then(surge::request(pod, cause, context.now));
                plan.recheck(surge::RECHECK);
            }
            Some(_) => surge::withdraw(cache, pod, context.now, &mut plan),
            None => {}
        }
        return plan;
    };
    let decision =
        early::decide(options, cache, pod, node, bound_for(pod, context), context.instant);
    match decision {
        Decision::Never(reason) => plan.because(reason),
        Decision::In(remaining) | Decision::ReplaceOnly(remaining) => plan.recheck(remaining),
        Decision::ReplaceAndKeep => plan.because("its deletion would destroy its emptyDir"),
        Decision::Now => plan.recheck(surge::RECHECK),
    }
    // A fenced pod never has a second copy, so its replacement cannot come first.
    let replicas = Replicas::of(cache, pod).filter(|_| !pod.requests_fencing);
    if decision == Decision::Now {
        if can_run_elsewhere(cache, pod, replicas.as_ref(), context.now) {
            let message = format!("Deleting the pod because node {} is unreachable", node.name());
            let note = EventNote::warning(&**pod, "EarlyEviction", message.as_str());
            // A terminating pod holds its quota, and its node cannot confirm that it has ended.
            let holds_quota =
                replicas.is_some_and(|replicas| replicas.waits_for_quota(context.now));
            let delete = if holds_quota { Action::delete_now } else { Action::delete };
            return evict(pod, delete, &message, note, context);
        }
        plan.because("no other node has taken its place yet");
    }
    let is_due = replicas.is_some() && !matches!(decision, Decision::Never(_) | Decision::In(_));
    plan_replacement(cache, pod, node.name(), is_due, context, &mut plan);
    plan
}

/// Returns the cause of a pod's replacement, if this controller has requested it.
fn own_cause(pod: &CachedPod) -> Option<&ReplacementCause> {
    pod.replacement_cause.as_deref().filter(|cause| cause.reason == ReplacementReason::Unreachable)
}

/// Returns whether the replacement of a pod that was kept has to serve on, although the pod's node
/// has returned. After a reboot the pod needs time to become ready again.
fn is_still_covered(cache: &ClusterCache, pod: &CachedPod, node: &Node, now: Timestamp) -> bool {
    let serves = pods::is_ready(pod)
        && nodes::takes_traffic(node)
        && !cache.outages.has_impairment(node.name(), Impairment::UnreportedPods);
    pod.is_kept_for_its_data()
        && pods::is_active(pod)
        && !serves
        && surge::is_requested(pod, now)
        && Replicas::of(cache, pod)
            .is_some_and(|replicas| elsewhere::is_replaced(pod, &replicas, now))
}

fn can_run_elsewhere(
    cache: &ClusterCache,
    pod: &CachedPod,
    replicas: Option<&Replicas<'_>>,
    now: Timestamp,
) -> bool {
    let Some(replicas) = replicas else { return elsewhere::has_other_node(cache, pod, now) };
    surge::is_requested(pod, now)
        && (elsewhere::is_replaced(pod, replicas, now)
            || elsewhere::blocks_replacement(cache, pod, replicas, now))
}

/// Requests, renews or withdraws the replacement of a pod whose node is tainted unreachable.
fn plan_replacement(
    cache: &ClusterCache,
    pod: &CachedPod,
    node: &str,
    is_due: bool,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let now = context.now;
    // The request ends before the taint does, or a pending replacement would be bound to the
    // returned node. A new leader that has no verdict yet keeps the request. It is also kept until
    // the node has reported its pods, because one that died in a reboot looks ready until then.
    let has_returned = cache.outages.verdict(node).is_none()
        && cache.outages.withdrawn(node).is_some_and(|at| at + IMPAIRMENT_DELAY <= context.instant)
        && !cache.outages.has_impairment(node, Impairment::UnreportedPods);
    // A replacement that has a node stays as long as the taint keeps this pod out of its Services.
    let is_needed = || {
        !has_returned
            || Replicas::of(cache, pod)
                .is_some_and(|replicas| elsewhere::is_replaced(pod, &replicas, now))
    };
    match own_cause(pod) {
        Some(cause) if is_due || (is_needed() && surge::is_requested(pod, now)) => {
            plan.then(surge::request(pod, cause, now));
            plan.recheck(surge::RECHECK);
        }
        Some(_) => surge::withdraw(cache, pod, now, plan),
        None if is_due => {
            let reason = ReplacementReason::Unreachable;
            let cause = ReplacementCause { reason, node: node.to_owned(), since: now };
            let message = format!("Starting a replacement because node {node} is unreachable");
            let note = EventNote::warning(pod, "EarlyReplacement", message);
            plan.then(surge::request(pod, &cause, now).map(|action| action.note(note)));
        }
        None => {}
    }
}

/// How long the pod may stay; `None` if it tolerates all taints without a limit.
fn remaining_toleration(
    cache: &ClusterCache,
    pod: &CachedPod,
    node: &Node,
    context: Context<'_>,
) -> Option<Duration> {
    let bound = bound_for(pod, context);
    let remaining = |taint: &Taint| {
        let tainted = cache.taints.age(node.name(), taint, context.instant);
        let exposed = tainted.into_iter().chain(bound).min().unwrap_or_default();
        tolerated(taint, &pod.tolerations).map(|limit| limit.saturating_sub(exposed))
    };
    no_execute(node).filter_map(remaining).min()
}

/// How long a taint is tolerated; `None` for no limit.
fn tolerated(taint: &Taint, tolerations: &[Toleration]) -> Option<Duration> {
    // The first toleration that matches counts, as in Kubernetes.
    let matching = tolerations.iter().find(|toleration| taints::tolerates(toleration, taint));
    let Some(toleration) = matching else { return Some(Duration::ZERO) };
    let seconds = toleration.toleration_seconds?;
    Some(Duration::from_secs(u64::try_from(seconds).unwrap_or_default()))
}

fn bound_for(pod: &CachedPod, context: Context<'_>) -> Option<Duration> {
    // A binding time in the future was written before the clock was set back.
    bound_at(pod).filter(|at| *at <= context.now).map(|at| elapsed(at, context.now))
}

fn bound_at(pod: &CachedPod) -> Option<Timestamp> {
    let scheduled = pods::condition(pod, "PodScheduled")
        .filter(|condition| condition.status == "True")
        .and_then(|condition| condition.last_transition_time.as_ref());
    let created = pod.metadata.creation_timestamp.as_ref();
    scheduled.or(created).map(|time| time.0)
}

fn evict(
    pod: &CachedPod,
    delete: fn(Target) -> Action,
    message: &str,
    note: EventNote,
    context: Context<'_>,
) -> Plan {
    let mut plan = Plan::default();
    let marked = pods::disrupted(pod, "DeletionByTaintManager", message, context.now);
    plan.then(Action::update_status(pod, &marked));
    let deletion = delete(Target::from_object(pod).any_version());
    plan.then([deletion.note(note).counted(Count::TaintEviction)]);
    plan
}
