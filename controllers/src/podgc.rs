//! Deletes pods that no kubelet will delete.
//!
//! These are pods whose Node object was deleted, pods that were deleted before they were bound,
//! pods on nodes that are out of service, and terminated pods beyond a threshold.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::core::v1::{Node, PodCondition},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_api::{Object, import::awaits_takeover};

use crate::{
    Options,
    action::{Action, Concurrency, Context, Count, Plan, Target},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    garbagecollector::FOREGROUND,
    nodes, pods,
};

/// The reason for pods whose Node was deleted.
const ORPHANED: &str = "orphaned";
/// How long a pod that is deleted in the foreground keeps its phase. Kubernetes looks for such pods
/// only this often, so their owners expect them to vanish, and not to fail first.
const COLLECTION_MAX: Duration = Duration::from_secs(20);

pub(crate) struct PodGarbageCollector {
    options: Options,
}

impl PodGarbageCollector {
    pub(crate) fn new(options: &Options) -> PodGarbageCollector {
        PodGarbageCollector { options: options.clone() }
    }
}

/// The key for the threshold of terminated pods. No pod has an empty namespace.
fn terminated_pods() -> Key {
    Key::new("", "terminated")
}

impl Controller for PodGarbageCollector {
    fn name(&self) -> &'static str {
        "pod-garbage-collector-controller"
    }

    fn queue_name(&self) -> &'static str {
        "gc"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Pod(delta) => {
                let Some(pod) = delta.new else { return };
                if pods::is_terminal(pod) {
                    keys.insert(terminated_pods());
                }
                if concerns(cache, pod) {
                    keys.insert(Key::from_object(pod));
                }
            }
            Change::Node(delta) => {
                let gone = delta.new.is_none();
                let stopped = delta.new.is_some_and(nodes::is_out_of_service);
                let name = delta.latest().map(Object::name).unwrap_or_default();
                if gone || stopped {
                    keys.extend(cache.pod_index.on_node(name).map(Key::from_object));
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.insert(terminated_pods());
        keys.extend(
            cache
                .pods
                .iter()
                .filter(|pod| concerns(cache, pod))
                .map(|pod| Key::from_object(&**pod)),
        );
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        if *key == terminated_pods() {
            return delete_surplus(&self.options, cache);
        }
        plan(&self.options, cache, key, context)
    }
}

fn node_of<'a>(cache: &'a ClusterCache, pod: &CachedPod) -> Option<&'a Node> {
    cache.nodes.get(&Key::new("", pod.bound_node()?)).map(|node| &**node)
}

/// Whether a pod may have no kubelet to delete it.
fn concerns(cache: &ClusterCache, pod: &CachedPod) -> bool {
    match node_of(cache, pod) {
        None => pod.bound_node().is_some() || pod.is_deleting(),
        Some(node) => pod.is_deleting() && nodes::is_out_of_service(node),
    }
}

/// Deletes one pod if no kubelet will.
pub(crate) fn plan(
    options: &Options,
    cache: &ClusterCache,
    key: &Key,
    context: Context<'_>,
) -> Plan {
    let Some(pod) = cache.pods.get(key) else { return Plan::nothing("it does not exist") };
    let Some(name) = pod.bound_node() else {
        return plan_unscheduled(pod, context);
    };
    if let Some(node) = node_of(cache, pod) {
        let abandoned =
            pod.is_deleting() && nodes::is_out_of_service(node) && !nodes::is_ready(node);
        return if abandoned {
            force(pod, "out-of-service", context)
        } else {
            Plan::nothing("it has a node")
        };
    }
    if cache.unreadable.contains(Kind::Node, &Key::new("", name)) {
        return Plan::nothing("its node cannot be decoded");
    }
    let bound: u64 =
        pod.metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0);
    if cache.revision_seen(Kind::Node) < bound {
        let awaits = vec![(Kind::Node, bound)];
        return Plan { awaits, ..Plan::nothing("the cache may not show its node yet") };
    }
    let missing = cache.missing_for(name, context.instant);
    // A new pod gets a quarantine of its own, or a template that names the node would have its pods
    // created and deleted without a pause. The age is absolute, because the clock may be set back.
    let created = pod.metadata.creation_timestamp.as_ref();
    let age = created.map_or(missing, |time| context.now.duration_since(time.0).unsigned_abs());
    match options.orphaned_pod_quarantine.checked_sub(missing.min(age)) {
        Some(remaining) if !remaining.is_zero() => wait(remaining),
        _ => force(pod, ORPHANED, context),
    }
}

fn plan_unscheduled(pod: &CachedPod, context: Context<'_>) -> Plan {
    let Some(deleted) = &pod.metadata.deletion_timestamp else {
        return Plan::nothing("it has no node yet");
    };
    let age = context.now.duration_since(deleted.0).unsigned_abs();
    let is_collected = pod.metadata.finalizers.iter().flatten().any(|name| name == FOREGROUND);
    if is_collected && age < COLLECTION_MAX {
        let mut plan = Plan::nothing("the garbage collector is about to remove it");
        plan.recheck(COLLECTION_MAX.saturating_sub(age));
        return plan;
    }
    force(pod, "unscheduled", context)
}

fn wait(remaining: Duration) -> Plan {
    let mut plan = Plan::nothing("its node may be created again");
    plan.recheck(remaining);
    plan
}

/// Sets the phase Failed and deletes a pod without a grace period.
fn force(pod: &CachedPod, reason: &'static str, context: Context<'_>) -> Plan {
    let mut plan = Plan::default();
    if !pods::is_terminal(pod) {
        let mut failed = pod.clone();
        let status = &mut failed.status;
        status.phase = Some("Failed".to_owned());
        if reason == ORPHANED {
            let conditions = status.conditions.get_or_insert_default();
            conditions.retain(|known| known.type_ != "DisruptionTarget");
            conditions.push(
                PodCondition {
                    type_: "DisruptionTarget".to_owned(),
                    status: "True".to_owned(),
                    reason: Some("DeletionByPodGC".to_owned()),
                    message: Some("PodGC: node no longer exists".to_owned()),
                    last_transition_time: Some(Time(context.now)),
                    ..PodCondition::default()
                }
                .into(),
            );
        }
        plan.then(Action::update_status(pod, &failed));
    }
    plan.then([delete_now(pod, reason)]);
    plan
}

/// Deletes the oldest terminated pods beyond the threshold.
fn delete_surplus(options: &Options, cache: &ClusterCache) -> Plan {
    if options.terminated_pod_gc_threshold == 0 {
        return Plan::nothing("the threshold for terminated pods is disabled");
    }
    if cache.pod_index.terminal().len() <= options.terminated_pod_gc_threshold {
        return Plan::default();
    }
    let is_held = |pod: &CachedPod| node_of(cache, pod).is_some_and(awaits_takeover);
    let terminated = cache.pod_index.terminal().filter(|pod| !pod.is_deleting() && !is_held(pod));
    let mut by_age: BTreeMap<_, &CachedPod> = BTreeMap::new();
    for pod in terminated {
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        by_age.insert((created, Key::from_object(pod)), pod);
    }
    let surplus = by_age.len().saturating_sub(options.terminated_pod_gc_threshold);
    let mut plan = Plan::default();
    let oldest = by_age.into_values().take(surplus);
    plan.step(oldest.map(|pod| delete_now(pod, "terminated")), Concurrency::Together);
    plan
}

fn delete_now(pod: &CachedPod, reason: &'static str) -> Action {
    let namespace = pod.namespace().to_owned();
    Action::delete_now(Target::from_object(pod).any_version())
        .counted(Count::PodForceDeletion { namespace, reason })
}

#[cfg(test)]
mod tests;
