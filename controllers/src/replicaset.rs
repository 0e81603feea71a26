//! ReplicaSets and ReplicationControllers: keep `spec.replicas` active pods.
//!
//! A pod that is terminal or being deleted does not count, so pods on a failed node are replaced.
//! Matching pods without a controller are adopted. Pods that no longer match are released. A
//! [`drain`] can request a pod's replacement before its eviction, or delay it until the pod has
//! exited.

mod claim;
mod drain;
mod rank;
mod replicated;
mod replicationcontroller;
mod status;
pub(crate) mod surge;
mod urgency;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::{
    api::{apps::v1::ReplicaSet, core::v1},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{Object, drain::Order, selector::labels};
use kontiki_replacement::Obstacle;

pub(crate) use self::replicationcontroller::ReplicationManager;
use self::{claim::Claimed, replicated::Replicated};
use crate::{
    action::{
        Action, Concurrency, Context, EventNote, Plan, Target, UNREADABLE_RECHECK,
        controller_reference,
    },
    cluster_cache::{CachedPod, Change, ClusterCache, Key},
    controller::{Controller, Keys, Urgency},
    pods,
};

/// Maximum number of pods that one plan creates or deletes.
const BURST_REPLICAS: usize = 500;

pub(crate) struct ReplicaSetController;

impl Controller for ReplicaSetController {
    fn name(&self) -> &'static str {
        "replicaset-controller"
    }

    fn workers(&self) -> usize {
        crate::controller::POD_CHURN_WORKERS
    }

    fn batch_period(&self, pause: Duration) -> Duration {
        pause / 16
    }

    fn queue_name(&self) -> &'static str {
        "replicaset"
    }

    fn urgency(&self, _: &ClusterCache, change: &Change<'_>, _: &Key) -> Urgency {
        urgency::of(change)
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::ReplicaSet(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::Pod(delta) => {
                for pod in delta.sides() {
                    keys.extend(controllers_of::<ReplicaSet>(cache, pod));
                }
            }
            Change::ResourceQuota(_) => {
                keys.extend(refused_by_quota::<ReplicaSet>(
                    cache,
                    change.metadata().sides().next(),
                ));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.replica_sets.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan::<ReplicaSet>(cache, key, context)
    }
}

/// The objects that a change of a pod concerns: its controller, or those that may adopt it.
fn controllers_of<T: Replicated>(cache: &ClusterCache, pod: &CachedPod) -> Vec<Key> {
    if let Some(owner) = pods::controller_of(&pod.metadata) {
        let is_one = owner.kind == T::KIND;
        return is_one
            .then(|| Key::new(pod.namespace(), owner.name.as_str()))
            .into_iter()
            .collect();
    }
    T::table(cache)
        .in_namespace(pod.namespace())
        .filter(|rs| rs.selects(pod))
        .map(|rs| Key::from_object(&**rs))
        .collect()
}

/// Returns the objects that wait for room in a quota's namespace. Its change ends their back-off.
fn refused_by_quota<T: Replicated>(cache: &ClusterCache, quota: Option<&ObjectMeta>) -> Vec<Key> {
    let Some(namespace) = quota.and_then(|quota| quota.namespace.as_deref()) else {
        return Vec::new();
    };
    let all = T::table(cache).in_namespace(namespace).map(|rs| &**rs);
    all.filter(|rs| exceeds_quota(*rs)).map(Key::from_object).collect()
}

/// Returns whether a quota has refused the last pod that was to be created.
fn exceeds_quota<T: Replicated>(rs: &T) -> bool {
    let conditions = rs.status().conditions.unwrap_or_default();
    let mut messages = conditions.into_iter().filter_map(|condition| condition.message);
    messages.any(|message| Obstacle::Quota.is_named_in(&message))
}

/// Plans the next writes of one ReplicaSet or ReplicationController.
fn plan<T: Replicated>(cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
    let Some(rs) = T::table(cache).get(key) else { return Plan::nothing("it does not exist") };
    let rs = &**rs;
    let claimed = claim::plan(cache, rs);
    let mut plan = Plan::default();
    let (status, recheck) = status::plan(rs, &claimed, context);
    plan.recheck_after = recheck;
    plan.then(status);
    plan.then(claimed.actions.clone());
    if rs.is_deleting() {
        plan.because("it is being deleted");
        return plan;
    }
    let namespace = cache.namespaces.get(&Key::new("", rs.namespace()));
    if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        plan.because("its namespace is being deleted");
        return plan;
    }
    if claimed.unreadable > 0 {
        plan.because(format!("{} of its pods cannot be decoded", claimed.unreadable));
        plan.recheck(UNREADABLE_RECHECK);
    }
    scale(cache, rs, &claimed, context.now, &mut plan);
    plan
}

/// Creates missing pods or deletes surplus ones.
///
/// Pods that cannot be decoded count as existing when pods are missing, or each would be replaced
/// again and again. They do not count when there are too many.
fn scale<T: Replicated>(
    cache: &ClusterCache,
    rs: &T,
    claimed: &Claimed<'_>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let active = &claimed.active;
    // Without the limit, a template with a replacement request would create pods endlessly.
    let surge = drain::count(active, Order::BeforeEviction, now, plan).min(replicas(rs));
    let exiting = drain::count(&claimed.terminating, Order::AfterExit, now, plan);
    let desired = replicas(rs) + surge;
    if active.len() < desired {
        let existing = active.len() + claimed.unreadable + exiting;
        let missing = desired.saturating_sub(existing).min(BURST_REPLICAS);
        let pod = new_pod(rs);
        let actions = (0..missing).map(|_| {
            Action::create(&pod)
                .note(EventNote::normal(rs, "SuccessfulCreate", "Created pod: {name}"))
                .note_failure(EventNote::warning(rs, "FailedCreate", "Error creating: {error}"))
        });
        plan.step(actions, Concurrency::SlowStart);
    } else if active.len() > desired {
        let surplus = (active.len() - desired).min(BURST_REPLICAS);
        let dispensable = surge::dispensable(active, now);
        let pods = rank::to_delete(cache, &dispensable, &related_per_node(cache, rs), surplus, now);
        let actions = pods.into_iter().map(|pod| {
            Action::delete(Target::from_object(pod).any_version())
                .note(EventNote::normal(rs, "SuccessfulDelete", "Deleted pod: {name}"))
                .note_failure(EventNote::warning(rs, "FailedDelete", "Error deleting: {error}"))
        });
        plan.step(actions, Concurrency::Together);
    }
}

/// `spec.replicas`.
fn replicas<T: Replicated>(rs: &T) -> usize {
    usize::try_from(rs.replicas().unwrap_or(1)).unwrap_or_default()
}

/// A pod from the template.
fn new_pod<T: Replicated>(rs: &T) -> v1::Pod {
    let template = rs.template().cloned().unwrap_or_default();
    let metadata = template.metadata.unwrap_or_default();
    v1::Pod {
        metadata: ObjectMeta {
            generate_name: Some(format!("{}-", rs.name())),
            namespace: Some(rs.namespace().to_owned()),
            labels: metadata.labels,
            annotations: metadata.annotations,
            finalizers: metadata.finalizers,
            owner_references: Some(vec![controller_reference(rs)]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

/// The number of active pods of this object and of others with the same controller, by node.
fn related_per_node<'a, T: Replicated>(
    cache: &'a ClusterCache,
    rs: &'a T,
) -> std::collections::HashMap<&'a str, usize> {
    let siblings: Vec<&str> = match pods::controller_of(rs.metadata()) {
        Some(owner) => cache
            .graph
            .dependents(&owner.uid)
            .filter(|entry| entry.kind == T::CACHED_KIND)
            .map(|entry| entry.uid.as_str())
            .collect(),
        None => vec![rs.uid()],
    };
    let mut per_node = std::collections::HashMap::new();
    for uid in siblings {
        for pod in cache.owned::<CachedPod>(uid).filter(|pod| pods::is_active(pod)) {
            if let Some(node) = pod.bound_node() {
                *per_node.entry(node).or_default() += 1;
            }
        }
    }
    per_node
}

fn has_template_labels<T: Replicated>(rs: &T, pod: &CachedPod) -> bool {
    let labels = rs
        .template()
        .and_then(|template| template.metadata.as_ref())
        .and_then(|metadata| metadata.labels.as_ref());
    labels.is_none_or(|labels| labels::contain(&*pod.labels, labels))
}

#[cfg(test)]
mod tests;
