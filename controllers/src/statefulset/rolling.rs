//! Updates pods to the current template, by deleting them from the highest ordinal down to the
//! partition.

use kontiki_api::{
    Object,
    int_or_string::{self, Rounding},
};

use super::{Observed, Rollout, identity, is_running_and_ready, replicas, revision};
use crate::{
    action::{Concurrency, Plan},
    cluster_cache::CachedPod,
};

/// The feature gate `MaxUnavailableStatefulSet` chooses this, for all StatefulSets.
#[derive(Clone, Copy)]
pub(super) enum UpdateMode {
    OneByOne,
    UpToMaxUnavailable,
}

pub(super) fn plan(
    observed: &Observed<'_>,
    rollout: &Rollout<'_>,
    mode: UpdateMode,
    plan: &mut Plan,
) {
    match mode {
        UpdateMode::OneByOne => delete_next(observed, rollout, plan),
        UpdateMode::UpToMaxUnavailable => delete_several(observed, rollout, plan),
    }
}

fn delete_next(observed: &Observed<'_>, rollout: &Rollout<'_>, plan: &mut Plan) {
    for ordinal in observed.updated_ordinals().rev() {
        let Some(pod) = observed.pods.get(&ordinal) else {
            let name = identity::pod_name(observed.set, ordinal);
            return plan.because(format!("the update waits: {name} is missing"));
        };
        if needs_replacement(pod, rollout) {
            return plan.then([replicas::delete(observed, pod)]);
        }
        if let Some(obstacle) = observed.obstacle(pod) {
            return plan.because(format!("the update waits: {obstacle}"));
        }
    }
}

/// Unavailable pods below the partition use up the allowance too. Unlike upstream, a pod of a
/// template that never worked needs no allowance, or it would block its own rollback.
fn delete_several(observed: &Observed<'_>, rollout: &Rollout<'_>, plan: &mut Plan) {
    let pods_in = |ordinals| observed.pods.range(ordinals).map(|(_, pod)| *pod);
    let ordinals = observed.ordinals();
    let replicas = ordinals.end - ordinals.start;
    let available = pods_in(ordinals.clone()).filter(|pod| observed.obstacle(pod).is_none());
    let unavailable = usize::try_from(replicas).unwrap_or(0) - available.count();
    let allowed = max_unavailable(observed, replicas);
    // A partition may be beyond the last ordinal.
    let first_updated = observed.updated_ordinals().start.min(ordinals.end);
    let outdated = pods_in(first_updated..ordinals.end).rev();
    let outdated = outdated.filter(|pod| needs_replacement(pod, rollout));
    // Release 0.3.0 marked only the revisions of ordered sets as working, so the status counts too.
    let is_unproven =
        |pod: &CachedPod| rollout.has_failed(pod) && revision::from_pod(pod) != rollout.current;
    let (failed, others): (Vec<_>, Vec<_>) =
        outdated.partition(|pod| !is_running_and_ready(pod) && is_unproven(pod));
    if unavailable >= allowed && !others.is_empty() {
        plan.because(format!("the update waits: {unavailable} of {replicas} pods are unavailable"));
    }
    let deleted =
        failed.into_iter().chain(others.into_iter().take(allowed.saturating_sub(unavailable)));
    let deletions = Vec::from_iter(deleted.map(|pod| replicas::delete(observed, pod)));
    plan.step(deletions, Concurrency::Together);
}

/// A percentage is rounded down, but to no less than one pod.
fn max_unavailable(observed: &Observed<'_>, replicas: i64) -> usize {
    let strategy = observed.spec.update_strategy.as_ref();
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let given = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
    let count = given.and_then(|given| int_or_string::scaled(given, replicas, Rounding::Down).ok());
    count.and_then(|count| usize::try_from(count).ok()).unwrap_or(1).max(1)
}

fn needs_replacement(pod: &CachedPod, rollout: &Rollout<'_>) -> bool {
    let is_leaving = pod.is_deleting() || crate::pods::is_terminal(pod);
    revision::from_pod(pod) != rollout.update && !is_leaving
}
