//! DaemonSets: one pod on every node that fits the template.
//!
//! Pods are bound by the scheduler; their node affinity names the node. A plan first corrects the
//! nodes one by one ([`per_node`]). If there is nothing to correct it continues an update
//! ([`rolling`]).
//!
//! Invariants of every plan: no node gets a second pod, except the one that replaces it during a
//! surge; and an update deletes no available pod if as many nodes as `maxUnavailable` have none.

mod claim;
mod fit;
mod new_pod;
mod nodes;
mod per_node;
mod rolling;
mod status;
mod tolerations;

use std::collections::BTreeSet;

use k8s_openapi::api::{apps::v1::DaemonSet, core::v1::Node};
use kontiki_api::{Object, selector::labels};

use self::{
    claim::Claimed,
    fit::{Fit, Requirements, taints_of},
    nodes::{Nodes, Template},
    rolling::Budget,
};
use crate::{
    action::{Action, Concurrency, Context, EventNote, Plan, Target, UNREADABLE_RECHECK},
    cluster_cache::{CachedPod, Change, ClusterCache, Delta, Key},
    controller::{Controller, Keys},
    pods,
    revisions::{Current, POD_LABEL, Revisions},
};

/// Maximum number of pods that one plan creates, and that it deletes.
const BURST_REPLICAS: usize = 250;
const DEFAULT_HISTORY_LIMIT: usize = 10;

pub(crate) struct DaemonSetController;

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn queue_name(&self) -> &'static str {
        "daemonset"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::DaemonSet(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::Pod(delta) => {
                for pod in delta.sides() {
                    keys.extend(daemon_sets_of(cache, pod));
                }
            }
            Change::Node(delta) => wake_by_node(cache, *delta, keys),
            Change::ControllerRevision(delta) if delta.old.is_some() => {
                let owners = delta.sides().filter_map(|one| pods::controller_of(one.metadata()));
                let owners = owners.filter(|owner| owner.kind == "DaemonSet");
                let namespace = delta.latest().map_or("", |one| one.namespace());
                keys.extend(owners.map(|owner| Key::new(namespace, owner.name.as_str())));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.daemon_sets.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context)
    }
}

/// The DaemonSets that a change of a pod concerns: its controller, or those that may adopt it.
fn daemon_sets_of(cache: &ClusterCache, pod: &CachedPod) -> Vec<Key> {
    if let Some(owner) = pods::controller_of(&pod.metadata) {
        let key = Key::new(pod.namespace(), owner.name.as_str());
        return (owner.kind == "DaemonSet").then_some(key).into_iter().collect();
    }
    let selects = |one: &&std::sync::Arc<DaemonSet>| {
        one.spec.as_ref().is_some_and(|spec| {
            !labels::is_empty(&spec.selector) && labels::matches(&spec.selector, &*pod.labels)
        })
    };
    let candidates = cache.daemon_sets.in_namespace(pod.namespace());
    candidates.filter(selects).map(|daemon_set| Key::from_object(&**daemon_set)).collect()
}

/// Adds the DaemonSets for which the node's `Fit` has changed.
///
/// Nodes report often, so whatever cannot matter is left out first.
fn wake_by_node(cache: &ClusterCache, delta: Delta<'_, Node>, keys: &mut Keys) {
    if let (Some(old), Some(new)) = (delta.old, delta.new)
        && old.metadata.labels == new.metadata.labels
        && taints_of(old) == taints_of(new)
    {
        return;
    }
    for daemon_set in cache.daemon_sets.iter() {
        let requirements = Requirements::new(daemon_set);
        let fit = |node: Option<&Node>| node.map_or(Fit::Rejects, |node| requirements.fit(node));
        if fit(delta.old) != fit(delta.new) {
            keys.insert(Key::from_object(&**daemon_set));
        }
    }
}

/// Pods to create and to delete.
#[derive(Default)]
struct Changes<'a> {
    /// The nodes that get a pod.
    create_on: Vec<&'a str>,
    delete: Vec<&'a CachedPod>,
}

/// Plans the next writes of one DaemonSet.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
    let Some(daemon_set) = cache.daemon_sets.get(key) else {
        return Plan::nothing("it does not exist");
    };
    let Some(spec) = daemon_set.spec.as_ref() else { return Plan::nothing("it has no spec") };
    if labels::is_empty(&spec.selector) {
        let message = "This daemon set is selecting all pods. A non-empty selector is required.";
        let mut plan = Plan::nothing("its selector is empty");
        plan.notes.push(EventNote::warning(&**daemon_set, "SelectingAll", message));
        return plan;
    }
    if daemon_set.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    let namespace = cache.namespaces.get(&Key::new("", daemon_set.namespace()));
    if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        return Plan::nothing("its namespace is being deleted");
    }
    let revisions = match Revisions::new(cache, &**daemon_set, &spec.selector) {
        Ok(revisions) => revisions,
        Err(reason) => {
            let mut plan = Plan::nothing(reason);
            plan.recheck(UNREADABLE_RECHECK);
            return plan;
        }
    };
    if !revisions.adoptions.is_empty() {
        let mut plan = Plan::nothing("its ControllerRevisions are being adopted");
        plan.then(revisions.adoptions);
        return plan;
    }
    with_revisions(cache, daemon_set, &revisions, context)
}

fn with_revisions(
    cache: &ClusterCache,
    daemon_set: &DaemonSet,
    revisions: &Revisions<'_>,
    context: Context<'_>,
) -> Plan {
    let mut plan = Plan::default();
    let Some(spec) = &daemon_set.spec else { return plan };
    let collisions = daemon_set.status.as_ref().and_then(|status| status.collision_count);
    let current = revisions.current(cache, daemon_set, POD_LABEL, collisions.unwrap_or(0));
    plan.then(current.write.clone());
    let claimed = claim::plan(cache, daemon_set, &spec.selector);
    let template = Template::new(daemon_set, &current.hash);
    let nodes = Nodes::new(cache, daemon_set, &claimed.pods, template, context.now);
    let (status, recheck) = status::plan(daemon_set, &nodes, current.collision_count);
    plan.then(status);
    if let Some(delay) = recheck {
        plan.recheck(delay);
    }
    plan.then(claimed.actions.clone());
    let budget = Budget::new(daemon_set, nodes.desired());
    let surges = matches!(budget, Budget::Surge(_));
    let mut changes = per_node::plan(cache, daemon_set, &nodes, surges, context, &mut plan);
    if changes.create_on.is_empty() && changes.delete.is_empty() && rolling::is_rolling(daemon_set)
    {
        changes = rolling::plan(&nodes, budget);
    }
    write(daemon_set, &claimed, &nodes.template, changes, &mut plan);
    plan.then(old_revisions(daemon_set, revisions, &current, &claimed));
    plan
}

/// Deletes and creates pods.
fn write(
    daemon_set: &DaemonSet,
    claimed: &Claimed<'_>,
    template: &Template<'_>,
    changes: Changes<'_>,
    plan: &mut Plan,
) {
    let delete = changes.delete.into_iter().take(BURST_REPLICAS).map(|pod| {
        Action::delete(Target::from_object(pod).any_version())
            .note(EventNote::normal(daemon_set, "SuccessfulDelete", "Deleted pod: {name}"))
            .note_failure(EventNote::warning(daemon_set, "FailedDelete", "Error deleting: {error}"))
    });
    plan.step(delete, Concurrency::Together);
    let mut create_on = changes.create_on;
    if !claimed.unreadable.is_empty() {
        // Undecodable pods count as existing. Otherwise they would be replaced endlessly.
        create_on.retain(|node| !claimed.may_have_unreadable(node));
        plan.because(format!("{} of its pods cannot be decoded", claimed.unreadable.len()));
        plan.recheck(UNREADABLE_RECHECK);
    }
    if create_on.is_empty() {
        return;
    }
    let pod = new_pod::build(daemon_set, template);
    let create = create_on.into_iter().take(BURST_REPLICAS).map(|node| {
        Action::create(&new_pod::on_node(&pod, node))
            .note(EventNote::normal(daemon_set, "SuccessfulCreate", "Created pod: {name}"))
            .note_failure(EventNote::warning(daemon_set, "FailedCreate", "Error creating: {error}"))
    });
    plan.step(create, Concurrency::SlowStart);
}

/// Deletes the oldest revisions beyond `revisionHistoryLimit` that no pod has.
fn old_revisions(
    daemon_set: &DaemonSet,
    revisions: &Revisions<'_>,
    current: &Current,
    claimed: &Claimed<'_>,
) -> Vec<Action> {
    let limit = daemon_set.spec.as_ref().and_then(|spec| spec.revision_history_limit);
    let limit = limit.map_or(DEFAULT_HISTORY_LIMIT, |limit| usize::try_from(limit).unwrap_or(0));
    let old = revisions.all.iter().filter(|revision| revision.name() != current.name).count();
    let surplus = old.saturating_sub(limit);
    if surplus == 0 {
        return Vec::new();
    }
    let hash = |labels: &Option<std::collections::BTreeMap<String, String>>| {
        labels.as_ref().and_then(|labels| labels.get(POD_LABEL)).cloned()
    };
    let used: BTreeSet<String> =
        claimed.pods.iter().filter_map(|pod| pod.labels.get(POD_LABEL).cloned()).collect();
    revisions.delete_oldest(surplus, |revision| {
        revision.name() == current.name
            || hash(&revision.metadata().labels).is_some_and(|hash| used.contains(&hash))
    })
}

#[cfg(test)]
mod tests;
