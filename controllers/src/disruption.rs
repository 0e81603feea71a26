//! PodDisruptionBudgets: how many of the selected pods may be disrupted now.
//!
//! The expected number of pods is the scale of the workloads that control them. If it is unknown, no
//! disruption is allowed. An eviction records its pod in `status.disruptedPods` before it deletes it;
//! the pod counts as unhealthy until it does not exist or [`DELETION_TIMEOUT`] has passed.

mod scale;
mod stale_condition;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kontiki_api::{
    Object,
    int_or_string::{self, Rounding},
    meta,
    selector::labels,
    time::elapsed,
    typed,
};
use kontiki_json::{Map, Value, json};

pub(crate) use self::stale_condition::StalePodDisruption;
use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{CachedPod, Change, ClusterCache, Delta, Key, PodDisruptionBudget},
    controller::{Controller, Keys, Query},
    documents::Responses,
    pods,
};

/// How long an allowed eviction may take to delete its pod.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval for the `scale` subresource of custom resources, which is not watched.
const CUSTOM_SCALE_RECHECK: Duration = Duration::from_secs(30);

pub(crate) struct DisruptionController;

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn queue_name(&self) -> &'static str {
        "disruption"
    }

    fn event_source(&self) -> &'static str {
        "controllermanager"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PodDisruptionBudget(delta) => keys.extend(delta.new.map(Key::from_object)),
            Change::Pod(delta) => {
                for pod in delta.sides().filter(|_| affects_budgets(delta)) {
                    keys.extend(budgets_of(cache, pod).map(Key::from_object));
                }
            }
            Change::Deployment(delta) => {
                wake_scaled(cache, delta, |one| one.spec.as_ref()?.replicas.map(i64::from), keys);
            }
            Change::ReplicaSet(delta) => {
                wake_scaled(cache, delta, |one| one.spec.as_ref()?.replicas.map(i64::from), keys);
            }
            Change::ReplicationController(delta) => {
                wake_scaled(cache, delta, |one| one.spec.as_ref()?.replicas.map(i64::from), keys);
            }
            Change::StatefulSet(delta) => {
                wake_scaled(cache, delta, |one| one.spec.as_ref()?.replicas.map(i64::from), keys);
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.pod_disruption_budgets.keys().cloned());
    }

    fn query(&self, cache: &ClusterCache, key: &Key) -> Option<Query> {
        let budget = cache.pod_disruption_budgets.get(key)?;
        let pods = cache.pods.in_namespace(&key.namespace);
        let custom = pods.filter_map(|pod| {
            let owner = scale::custom(cache, &key.namespace, pods::controller_of(&pod.metadata)?)?;
            selects(budget, pod).then(|| owner.document())
        });
        Some(Query::Documents(custom.collect()))
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let mut plan = plan(cache, key, context.now, context.responses);
        if !context.responses.is_empty() {
            plan.recheck(CUSTOM_SCALE_RECHECK);
        }
        plan
    }
}

/// Whether a change of a pod may change the status of a budget.
fn affects_budgets(delta: &Delta<'_, CachedPod>) -> bool {
    let (Some(old), Some(new)) = (delta.old, delta.new) else { return true };
    let state = |pod: &CachedPod| (pods::is_ready(pod), pod.is_deleting());
    state(old) != state(new)
        || old.uid() != new.uid()
        || old.labels != new.labels
        || old.metadata.owner_references != new.metadata.owner_references
}

/// If a workload's scale changed, adds all budgets of its namespace.
fn wake_scaled<T: Object>(
    cache: &ClusterCache,
    delta: &Delta<'_, T>,
    scale: fn(&T) -> Option<i64>,
    keys: &mut Keys,
) {
    let (old, new) = (delta.old.and_then(scale), delta.new.and_then(scale));
    if let Some(changed) = delta.latest().filter(|_| old != new) {
        keys.extend(
            cache
                .pod_disruption_budgets
                .in_namespace(changed.namespace())
                .map(|budget| Key::from_object(&**budget)),
        );
    }
}

/// The budgets that select a pod.
pub(crate) fn budgets_of<'a>(
    cache: &'a ClusterCache,
    pod: &'a CachedPod,
) -> impl Iterator<Item = &'a PodDisruptionBudget> + 'a {
    let all = cache.pod_disruption_budgets.in_namespace(pod.namespace()).map(|budget| &**budget);
    all.filter(|budget| selects(budget, pod))
}

/// Whether a budget selects a pod. Without a selector it selects none.
fn selects(budget: &PodDisruptionBudget, pod: &CachedPod) -> bool {
    let selector = &budget.spec()["selector"];
    !selector.is_null()
        && typed::label_selector(selector)
            .is_ok_and(|selector| labels::matches(&selector, &*pod.labels))
}

/// `status.expectedPods` and `status.desiredHealthy`.
struct Desired {
    expected_pods: i64,
    healthy: i64,
}

/// Updates the status of one budget.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, now: Timestamp, responses: &Responses) -> Plan {
    let Some(budget) = cache.pod_disruption_budgets.get(key) else {
        return Plan::nothing("it does not exist");
    };
    let pods: Vec<&CachedPod> = match typed::label_selector(&budget.spec()["selector"]) {
        Ok(_) if budget.spec()["selector"].is_null() => Vec::new(),
        Ok(selector) => {
            cache.pod_index.selected(&key.namespace, |all| labels::matches(&selector, all))
        }
        Err(error) => return fail_safe(budget, &error.to_string(), now),
    };
    let desired = match desired(cache, budget, &pods, responses) {
        Ok(desired) => desired,
        Err(reason) => return fail_safe(budget, &reason, now),
    };
    let mut plan = Plan::default();
    let disrupted = disrupted(budget, &pods, now, &mut plan);
    let is_healthy = |pod: &&&CachedPod| {
        !pod.is_deleting() && !disrupted.contains_key(pod.name()) && pods::is_ready(pod)
    };
    let healthy = i64::try_from(pods.iter().filter(is_healthy).count()).unwrap_or(i64::MAX);
    // Without expected pods no disruption is allowed: pods may be created before the next update.
    let spare = (healthy - desired.healthy).max(0);
    let allowed = if desired.expected_pods <= 0 { 0 } else { spare };
    let generation = budget.metadata().generation.unwrap_or_default();
    let (state, reason) =
        if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let mut status = json!({
        "currentHealthy": healthy,
        "desiredHealthy": desired.healthy,
        "disruptionsAllowed": allowed,
        "expectedPods": desired.expected_pods,
        "observedGeneration": generation,
        "conditions": conditions(budget, state, reason, "", generation, now),
    });
    if !disrupted.is_empty() {
        status["disruptedPods"] = Value::Object(disrupted);
    }
    let mut updated = (**budget).clone();
    *updated.field_mut("status") = status;
    let mut write = Action::update_status(&**budget, &updated);
    if pods.is_empty() {
        let note = EventNote::normal(&**budget, "NoPods", "No matching pods found");
        write = write.map(|write| write.note(note));
    }
    plan.then(write);
    plan
}

/// The numbers that `maxUnavailable` or `minAvailable` ask for.
fn desired(
    cache: &ClusterCache,
    budget: &PodDisruptionBudget,
    pods: &[&CachedPod],
    responses: &Responses,
) -> Result<Desired, String> {
    if let Some(max_unavailable) = int_or_string::from_value(&budget.spec()["maxUnavailable"]) {
        let expected_pods = scale::expected(cache, pods, responses)?;
        let unavailable = share(&max_unavailable, expected_pods)?;
        return Ok(Desired { expected_pods, healthy: (expected_pods - unavailable).max(0) });
    }
    match int_or_string::from_value(&budget.spec()["minAvailable"]) {
        None => Ok(Desired { expected_pods: 0, healthy: 0 }),
        Some(IntOrString::Int(healthy)) => {
            let expected_pods = i64::try_from(pods.len()).unwrap_or(i64::MAX);
            Ok(Desired { expected_pods, healthy: healthy.into() })
        }
        Some(min_available) => {
            let expected_pods = scale::expected(cache, pods, responses)?;
            Ok(Desired { expected_pods, healthy: share(&min_available, expected_pods)? })
        }
    }
}

/// The number of pods that a field asks for.
fn share(value: &IntOrString, expected_pods: i64) -> Result<i64, String> {
    int_or_string::scaled(value, expected_pods, Rounding::Up).map_err(|error| error.to_string())
}

/// The pods of `status.disruptedPods` that still exist and may still be deleted.
fn disrupted(
    budget: &PodDisruptionBudget,
    pods: &[&CachedPod],
    now: Timestamp,
    plan: &mut Plan,
) -> Map {
    let allowed = &budget.status()["disruptedPods"];
    let mut kept = Map::new();
    for pod in pods.iter().filter(|pod| !pod.is_deleting()) {
        let Some(at) = allowed[pod.name()].as_str() else { continue };
        let since = at.parse::<Timestamp>().map_or(DELETION_TIMEOUT, |at| elapsed(at, now));
        match DELETION_TIMEOUT.checked_sub(since) {
            Some(remaining) if !remaining.is_zero() => {
                kept.insert(pod.name().to_owned(), at.into());
                plan.recheck(remaining);
            }
            _ => {
                let (namespace, name) = (budget.namespace(), budget.name());
                let message = format!(
                    "Pod was expected by PDB {namespace}/{name} to be deleted but it wasn't"
                );
                plan.notes.push(EventNote::warning(*pod, "NotDeleted", message));
            }
        }
    }
    kept
}

/// Allows no disruption, because the expected number of pods is unknown.
fn fail_safe(budget: &PodDisruptionBudget, reason: &str, now: Timestamp) -> Plan {
    let observed = budget.status()["observedGeneration"].as_i64().unwrap_or_default();
    let mut updated = budget.clone();
    let conditions = conditions(budget, "False", "SyncFailed", reason, observed, now);
    let status = updated.field_mut("status");
    status["disruptionsAllowed"] = 0.into();
    for count in ["currentHealthy", "desiredHealthy", "expectedPods"] {
        if status[count].is_null() {
            status[count] = 0.into();
        }
    }
    status["conditions"] = conditions;
    let mut plan = Plan::default();
    let message = format!("Failed to calculate the number of expected pods: {reason}");
    let note = EventNote::warning(budget, "CalculateExpectedPodCountFailed", message);
    plan.then(Action::update_status(budget, &updated).map(|write| write.note(note)));
    plan.because(reason);
    plan
}

/// The budget's conditions with `DisruptionAllowed` set; its time changes with its status.
fn conditions(
    budget: &PodDisruptionBudget,
    status: &str,
    reason: &str,
    message: &str,
    generation: i64,
    now: Timestamp,
) -> Value {
    const TYPE: &str = "DisruptionAllowed";
    let mut all = budget.status()["conditions"].as_array().cloned().unwrap_or_default();
    let known = all.iter_mut().find(|one| one["type"] == TYPE);
    let since = known
        .as_ref()
        .filter(|known| known["status"] == status)
        .map(|known| known["lastTransitionTime"].clone());
    let condition = json!({
        "type": TYPE, "status": status, "reason": reason, "message": message,
        "observedGeneration": generation,
        "lastTransitionTime": since.unwrap_or_else(|| meta::time(now).into()),
    });
    match known {
        Some(known) => *known = condition,
        None => all.push(condition),
    }
    Value::Array(all)
}

#[cfg(test)]
mod tests;
