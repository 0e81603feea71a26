//! The pod's containers: start, restart after a back-off, stop after failed probes.

use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use kontiki_api::time::seconds_or_zero;
use kontiki_kubelet_core::spec::{PodExt, ProbeKind};

use super::{KillReason, PlanInput, PodAction, PodPlan, Start, restart_all, should_restart};
use crate::pod::{
    observed::{ContainerState, ContainerStatus, SandboxStatus},
    worker_state::{Failure, Operation},
};

pub(super) fn plan(input: PlanInput<'_>, sandbox: &SandboxStatus, plan: &mut PodPlan) {
    let mut is_blocked = false;
    for container in &input.pod.pod_spec().containers {
        let latest = input.runtime.latest_in(&sandbox.id, &container.name);
        // Exits and back-offs survive a change of the sandbox.
        let latest = latest
            .or_else(|| input.runtime.latest(&container.name).filter(|last| last.is_exited()));
        let latest = latest.filter(|latest| restart_all::is_current(input, latest));
        if !is_blocked || latest.is_some_and(ContainerStatus::is_running) {
            ensure_running(input, container, latest, plan);
        }
        is_blocked |= is_running_post_start_hook(input, container, plan);
    }
}

/// Whether a container with a post-start hook is being started. Later containers wait for the hook,
/// and pods rely on that: an application starts only after its proxy is ready.
pub(super) fn is_running_post_start_hook(
    input: PlanInput<'_>,
    container: &Container,
    plan: &PodPlan,
) -> bool {
    let starts = Operation::Start(container.name.clone());
    container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some())
        && (input.state.is_in_flight(&starts)
            || plan.actions.iter().any(|action| action.operation() == starts))
}

/// Starts a container that should run. An exited one restarts by its restart policy.
pub(super) fn ensure_running(
    input: PlanInput<'_>,
    container: &Container,
    latest: Option<&ContainerStatus>,
    plan: &mut PodPlan,
) {
    match latest {
        Some(latest) if latest.is_running() && latest.settings.is_outdated(container) => {
            let (id, name) = (latest.id.clone(), container.name.clone());
            let (grace, reason) = (input.pod.grace_period(), KillReason::ImageChanged);
            plan.start(input.state, PodAction::Kill { id, name, grace, reason });
        }
        Some(latest) if latest.is_running() => kill_if_unhealthy(input, container, latest, plan),
        Some(latest) if latest.is_exited() => {
            if should_restart(input.pod, input.runtime, container, latest) {
                start(input, container, plan);
            }
        }
        _ => start(input, container, plan),
    }
}

fn kill_if_unhealthy(
    input: PlanInput<'_>,
    container: &Container,
    latest: &ContainerStatus,
    plan: &mut PodPlan,
) {
    let failed = |kind| input.state.probe_result(&latest.id, kind) == Some(false);
    let (kind, reason) = if failed(ProbeKind::Liveness) {
        (ProbeKind::Liveness, KillReason::Liveness)
    } else if failed(ProbeKind::Startup) {
        (ProbeKind::Startup, KillReason::Startup)
    } else {
        return;
    };
    let own = kind.probe(container).and_then(|probe| probe.termination_grace_period_seconds);
    let grace: Duration = own.map_or_else(|| input.pod.grace_period(), seconds_or_zero);
    let kill =
        PodAction::Kill { id: latest.id.clone(), name: container.name.clone(), grace, reason };
    plan.start(input.state, kill);
}

/// Starts or restarts a container, unless it is in back-off.
pub(super) fn start(input: PlanInput<'_>, container: &Container, plan: &mut PodPlan) {
    let PlanInput { pod, runtime, state, now } = input;
    let name = &container.name;
    let failure = state.failures.get(name);
    if let Some(failure) = failure {
        // The status shows the failure until a later attempt succeeds.
        let (reason, message) = displayed_reason(failure, container, input);
        plan.wait(name, reason, message);
    }
    if state.is_in_flight(&Operation::Start(name.clone())) {
        return;
    }
    if stop_duplicates(input, name, plan) {
        return;
    }
    if failure.is_some_and(|failure| plan.is_backing_off(failure, now)) {
        return;
    }
    let ended = runtime.latest(name).filter(|latest| latest.is_exited());
    if let Some(ended) = ended.filter(|ended| !runtime.resized.contains(&ended.id))
        && !ended.settings.is_outdated(container)
        && let Some(backoff) = state.backoffs.get(name)
    {
        let until = backoff.retry_at(ended.finished_at.unwrap_or(ended.created_at));
        // A wait beyond the limit means that the clock was set back after the container ended.
        if until > now && until.duration_since(now).unsigned_abs() <= crate::pod::backoff::LIMIT {
            let message = format!(
                "back-off {} restarting failed container={name} pod={}",
                kontiki_api::duration::format(backoff.delay),
                pod.log_name()
            );
            plan.wait(name, "CrashLoopBackOff", message);
            plan.recheck(Some(until));
            return;
        }
    }
    let (attempt, replaces) = match runtime.latest(name) {
        None => (0, None),
        // It was created and never started: reuse its attempt.
        Some(made) if made.state == ContainerState::Created => {
            (made.attempt, Some(made.id.clone()))
        }
        Some(last) => (last.attempt + 1, None),
    };
    let start = Start { name: name.clone(), attempt, replaces, target: None };
    plan.start(state, PodAction::Start(start));
}

/// Stops containers that may still run under the name of a container that is to be started, and
/// returns whether there are any. After a restart containerd may have lost a container whose
/// process still runs, and two instances would write to the same files.
fn stop_duplicates(input: PlanInput<'_>, name: &str, plan: &mut PodPlan) -> bool {
    let mut found = false;
    for duplicate in input.runtime.alive().filter(|container| container.name == name) {
        found = true;
        stop_duplicate(input, duplicate, plan);
    }
    found
}

/// Stops running containers for which there is a newer one of the same name.
pub(super) fn stop_older_duplicates(input: PlanInput<'_>, plan: &mut PodPlan) {
    let runtime = input.runtime;
    let is_older = |duplicate: &ContainerStatus| {
        runtime.latest(&duplicate.name).is_some_and(|last| last.id != duplicate.id)
    };
    for duplicate in runtime.alive().filter(|duplicate| is_older(duplicate)) {
        stop_duplicate(input, duplicate, plan);
    }
}

fn stop_duplicate(input: PlanInput<'_>, duplicate: &ContainerStatus, plan: &mut PodPlan) {
    let reason = match duplicate.state {
        ContainerState::Unknown => KillReason::Unknown,
        _ => KillReason::SandboxChanged,
    };
    let (id, name, grace) =
        (duplicate.id.clone(), duplicate.name.clone(), input.pod.grace_period());
    plan.start(input.state, PodAction::Kill { id, name, grace, reason });
}

/// The reason and message that `kubectl` shows: a failed pull is shown as an error first, then as a
/// back-off.
fn displayed_reason(
    failure: &Failure,
    container: &Container,
    input: PlanInput<'_>,
) -> (&'static str, String) {
    if failure.reason == "ErrImagePull" && failure.backoff_shown_at() <= input.now {
        let image = container.image.as_deref().unwrap_or_default();
        let message =
            format!("Back-off pulling image {image:?}: {}: {}", failure.reason, failure.message);
        return ("ImagePullBackOff", message);
    }
    (failure.reason, failure.message.clone())
}
