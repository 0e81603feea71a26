//! StatefulSets: pods with stable names and their own volume claims.
//!
//! A plan goes through the phases of Kubernetes in order: each ordinal gets its pod ([`replicas`]),
//! surplus pods are deleted ([`scale_down`]), then pods of an old template ([`rolling`]). With
//! `podManagementPolicy: OrderedReady` the first pod that is not available ends the plan.
//!
//! Invariants of every plan: an ordinal has one pod; with OrderedReady a pod is created only if all
//! before it are available, and the highest surplus pod is deleted first; an update deletes pods
//! from the highest ordinal, one at a time unless the gate `MaxUnavailableStatefulSet` allows more.
//!
//! Where a bad template would block its own correction, this goes further than Kubernetes: a pod that
//! is not ready is replaced if its revision is outdated and never worked ([`replicas`]).

mod events;
mod identity;
mod members;
mod replicas;
mod retention;
mod revision;
mod rolling;
mod scale_down;
mod status;
mod volume_claims;

use std::{collections::BTreeMap, ops::Range};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use kontiki_api::{Object, selector::labels};

use self::revision::Rollout;
use crate::{
    Options,
    action::{Context, Plan, UNREADABLE_RECHECK},
    cluster_cache::{CachedPod, Change, ClusterCache, ControllerRevision, Key, Kind},
    controller::{Controller, Keys},
    pods::{self, Availability},
    revisions::Revisions,
};

pub(crate) struct StatefulSetController {
    updates: rolling::UpdateMode,
}

impl StatefulSetController {
    pub(crate) fn new(options: &Options) -> StatefulSetController {
        let updates = if options.stateful_set_max_unavailable {
            rolling::UpdateMode::UpToMaxUnavailable
        } else {
            rolling::UpdateMode::OneByOne
        };
        StatefulSetController { updates }
    }
}

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn queue_name(&self) -> &'static str {
        "statefulset"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::StatefulSet(delta) => keys.extend(delta.sides().map(Key::from_object)),
            // The name of a pod contains that of its StatefulSet.
            Change::Pod(delta) => {
                let pods = delta.sides();
                let sets = pods.filter_map(|pod| {
                    Some(Key::new(pod.namespace(), members::set_name(pod.name())?))
                });
                keys.extend(sets.filter(|key| cache.stateful_sets.contains(key)));
            }
            Change::PersistentVolumeClaim(delta) => {
                if let Some(claim) = delta.latest() {
                    let sets = volume_claims::possible_set_names(claim.name());
                    let sets = sets.map(|name| Key::new(claim.namespace(), name));
                    keys.extend(sets.filter(|key| cache.stateful_sets.contains(key)));
                }
            }
            Change::ControllerRevision(delta) => {
                for revision in delta.sides() {
                    keys.extend(sets_of_revision(cache, revision));
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.stateful_sets.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context, self.updates)
    }
}

/// The StatefulSets that a change of a revision concerns: its controller, or those that may adopt
/// it.
fn sets_of_revision(cache: &ClusterCache, revision: &ControllerRevision) -> Vec<Key> {
    let namespace = revision.namespace();
    if let Some(owner) = pods::controller_of(revision.metadata()) {
        let is_set = owner.kind == StatefulSet::KIND;
        return is_set.then(|| Key::new(namespace, owner.name.as_str())).into_iter().collect();
    }
    let sets = cache.stateful_sets.in_namespace(namespace).filter(|set| {
        let selector = set.spec.as_ref().map(|spec| &spec.selector);
        selector.is_some_and(|selector| labels::matches(selector, &revision.metadata().labels))
    });
    sets.map(|set| Key::from_object(&**set)).collect()
}

/// What a plan is made from.
struct Observed<'a> {
    cache: &'a ClusterCache,
    set: &'a StatefulSet,
    spec: &'a StatefulSetSpec,
    /// Its pods by ordinal, those that are surplus as well.
    pods: BTreeMap<i64, &'a CachedPod>,
    now: Timestamp,
}

impl Observed<'_> {
    /// The ordinals that should have a pod.
    fn ordinals(&self) -> Range<i64> {
        let start = self.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start);
        let start = i64::from(start.unwrap_or(0));
        start..start + i64::from(self.spec.replicas.unwrap_or(1).max(0))
    }

    /// Whether pods wait for those before them.
    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    /// The ordinals that a rolling update replaces.
    fn updated_ordinals(&self) -> Range<i64> {
        let ordinals = self.ordinals();
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("OnDelete")) {
            return ordinals.end..ordinals.end;
        }
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let partition = rolling.and_then(|rolling| rolling.partition).unwrap_or(0);
        ordinals.start + i64::from(partition)..ordinals.end
    }

    fn availability(&self, pod: &CachedPod) -> Availability {
        pods::availability(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    /// Why the next pod has to wait for this one.
    fn obstacle(&self, pod: &CachedPod) -> Option<String> {
        let name = pod.name();
        if pod.is_deleting() {
            return Some(format!("{name} is being deleted"));
        }
        if pods::is_terminal(pod) {
            return Some(format!("{name} has ended"));
        }
        if !is_running_and_ready(pod) {
            return Some(format!("{name} is not ready"));
        }
        let is_available = self.availability(pod) == Availability::Available;
        (!is_available).then(|| format!("{name} is not available yet"))
    }
}

fn is_running_and_ready(pod: &CachedPod) -> bool {
    pods::phase(pod) == "Running" && pods::is_ready(pod)
}

/// Plans the next writes of one StatefulSet.
fn plan(
    cache: &ClusterCache,
    key: &Key,
    context: Context<'_>,
    updates: rolling::UpdateMode,
) -> Plan {
    let Some(set) = cache.stateful_sets.get(key) else { return Plan::nothing("it does not exist") };
    let Some(spec) = set.spec.as_ref() else { return Plan::nothing("it has no spec") };
    let mut plan = Plan::default();
    let mut dependents = cache.graph.dependents(set.uid());
    let unreadable = dependents
        .find(|entry| entry.kind == Kind::Pod && cache.unreadable.contains(entry.kind, &entry.key));
    if let Some(entry) = unreadable {
        plan.because(format!("its pod {} cannot be decoded", entry.key.name));
        plan.recheck(UNREADABLE_RECHECK);
        return plan;
    }
    let revisions = match Revisions::new(cache, &**set, &spec.selector) {
        Ok(revisions) => revisions,
        Err(reason) => {
            plan.because(reason);
            plan.recheck(UNREADABLE_RECHECK);
            return plan;
        }
    };
    let claimed = members::claim(cache, set, spec);
    plan.then(claimed.actions);
    plan.then(revisions.adoptions.iter().cloned());
    if !plan.is_idle() {
        plan.because("pods and revisions are adopted and released first");
        return plan;
    }
    let observed = Observed { cache, set, spec, pods: claimed.pods, now: context.now };
    let namespace = cache.namespaces.get(&Key::new("", set.namespace()));
    let is_ending = set.is_deleting() || namespace.is_some_and(|one| one.is_deleting());
    if is_ending {
        let rollout = Rollout::last_known(set);
        status::plan(&observed, &rollout, &mut plan);
        plan.because("it or its namespace is being deleted");
        return plan;
    }
    let (rollout, write) = Rollout::new(&observed, &revisions);
    plan.then(write.or_else(|| rollout.mark_rolled_out(&observed, &revisions)));
    status::plan(&observed, &rollout, &mut plan);
    if replicas::plan(&observed, &rollout, &mut plan) && scale_down::plan(&observed, &mut plan) {
        rolling::plan(&observed, &rollout, updates, &mut plan);
    }
    plan.then(rollout.outdated(&observed, &revisions));
    plan
}

#[cfg(test)]
mod tests;
