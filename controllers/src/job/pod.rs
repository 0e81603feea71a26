//! Pods as a Job sees them: tracked, failed, finished at a time, and what is written to them.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};

use crate::{
    action::{Action, Concurrency, EventNote, Plan, Target},
    cluster_cache::{CachedPod, TRACKING_FINALIZER},
    pods,
};

/// Whether a pod still has to be counted.
pub(super) fn is_tracked(pod: &CachedPod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|name| name == TRACKING_FINALIZER)
}

/// The completion index of an indexed Job's pod.
pub(super) fn completion_index(pod: &CachedPod) -> Option<i32> {
    pod.job.as_ref()?.completion_index
}

/// How many pods failed before this one at its index, and how many of them were ignored.
pub(super) fn index_failures(pod: &CachedPod) -> (i32, i32) {
    pod.job.as_ref().map_or((0, 0), |job| (job.index_failures, job.index_ignored_failures))
}

/// Whether pods are replaced only once their containers have ended.
pub(super) fn replaces_only_failed(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

/// Whether a pod counts as failed. A deleted pod does, because it may never reach the phase Failed.
/// If the Job replaces only failed pods, a deleted pod counts once its grace period is 0: its
/// kubelet has stopped it, or it never ran.
pub(super) fn has_failed(spec: &JobSpec, pod: &CachedPod) -> bool {
    match pods::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ if pod.metadata.deletion_timestamp.is_none() => false,
        _ => !replaces_only_failed(spec) || pod.metadata.deletion_grace_period_seconds == Some(0),
    }
}

/// When a pod ended: by its containers, its Ready condition, its deletion, or else its creation.
pub(super) fn finished_at(pod: &CachedPod) -> Timestamp {
    let by_containers = pod.job.as_ref().and_then(|job| job.finished_at);
    let by_condition = || {
        let ready = pods::condition(pod, "Ready").filter(|ready| ready.status == "False")?;
        ready.last_transition_time.as_ref().map(|time| time.0)
    };
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let by_deletion = || {
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        let deleted = pod.metadata.deletion_timestamp.as_ref()?.0;
        let began = deleted.checked_sub(jiff::SignedDuration::from_secs(grace)).ok();
        // The API server shortens very long periods, which then seem to begin before the pod.
        began.max(created)
    };
    let finished = by_containers.or_else(by_condition).or_else(by_deletion);
    finished.or(created).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// A copy of a pod without the tracking finalizer.
pub(super) fn without_finalizer(pod: &CachedPod) -> CachedPod {
    let mut changed = pod.clone();
    if let Some(finalizers) = &mut changed.metadata.finalizers {
        finalizers.retain(|name| name != TRACKING_FINALIZER);
    }
    changed
}

/// Removes the tracking finalizer, if the pod has it.
pub(super) fn stop_tracking(pod: &CachedPod) -> Option<Action> {
    is_tracked(pod).then(|| Action::update(pod, &without_finalizer(pod)))?
}

/// Adds the tracking finalizer, if the pod lacks it.
pub(super) fn track(pod: &CachedPod) -> Option<Action> {
    let mut changed = pod.clone();
    changed.metadata.finalizers.get_or_insert_default().push(TRACKING_FINALIZER.to_owned());
    (!is_tracked(pod)).then(|| Action::update(pod, &changed))?
}

/// Deletes pods. They count as failed if they are still tracked.
pub(super) fn delete(job: &Job, pods: &[&CachedPod], plan: &mut Plan) {
    let actions = pods.iter().map(|pod| {
        Action::delete(Target::from_object(*pod).any_version())
            .note(EventNote::normal(job, "SuccessfulDelete", "Deleted pod: {name}"))
            .note_failure(EventNote::warning(job, "FailedDelete", "Error deleting: {error}"))
    });
    plan.step(actions, Concurrency::Together);
}

/// Deletes pods that are not to be counted.
pub(super) fn delete_uncounted(job: &Job, pods: &[&CachedPod], plan: &mut Plan) {
    plan.step(pods.iter().filter_map(|pod| stop_tracking(pod)), Concurrency::Together);
    delete(job, pods, plan);
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    #[test]
    fn deleted_pod_has_ended_when_its_grace_period_began_but_not_before_its_creation() {
        let at = |second: i64| Timestamp::from_second(2_000_000_000 + second).unwrap();
        for (grace, end, expected) in
            [(30, 37, 7), (9_999_999_999, 10_000_000_006, 7), (9_999_999_999, 4_294_967_302, 0)]
        {
            let mut pod = CachedPod::default();
            pod.metadata.creation_timestamp = Some(Time(at(0)));
            pod.metadata.deletion_grace_period_seconds = Some(grace);
            pod.metadata.deletion_timestamp = Some(Time(at(end)));
            assert_eq!(finished_at(&pod), at(expected), "{grace} {end}");
        }
    }
}
