//! The statuses of a pod's containers.

use k8s_openapi::{
    api::core::v1::{
        Container, ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated,
        ContainerStateWaiting, ContainerStatus as ApiStatus,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_kubelet_core::spec::{PodExt, ProbeKind, is_sidecar};

use super::{StatusInput, unstarted};
use crate::pod::{
    lifecycle::PodPlan,
    observed::{
        ContainerState, ContainerStatus, SIGKILL_EXIT_CODE, UNKNOWN_MESSAGE, UNKNOWN_REASON,
    },
};

/// The prefix of container ids in the API.
const ID_PREFIX: &str = "containerd://";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContainerType {
    /// An init container or sidecar.
    Init,
    Main,
    Ephemeral,
}

/// The statuses of `containers` in the order of Kubernetes: init containers as declared, the others
/// by name.
pub(super) fn statuses(
    input: StatusInput<'_>,
    containers: &[Container],
    container_type: ContainerType,
) -> Vec<ApiStatus> {
    let mut statuses: Vec<ApiStatus> = containers
        .iter()
        .map(|container| container_status(input, container, container_type))
        .collect();
    if container_type != ContainerType::Init {
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
    }
    statuses
}

fn container_status(
    input: StatusInput<'_>,
    container: &Container,
    container_type: ContainerType,
) -> ApiStatus {
    let latest = input.runtime.latest(&container.name);
    let running = latest.filter(|latest| latest.is_running());
    let started = running.is_some_and(|running| is_started(input, container, running));
    let ready = match container_type {
        ContainerType::Init if !is_sidecar(container) => {
            latest.is_some_and(ContainerStatus::succeeded)
        }
        ContainerType::Ephemeral => false,
        _ => started && running.is_some_and(|running| is_ready(input, container, running)),
    };
    let (mut state, last_state) = states(input, container, latest);
    if latest.is_none_or(|latest| latest.state == ContainerState::Created)
        && let Some(ended) = unstarted::final_state(input, container, container_type)
    {
        state = ended;
    }
    let settings = latest.map(|latest| latest.settings.clone()).unwrap_or_default();
    let spec_image = container.image.clone().unwrap_or_default();
    ApiStatus {
        name: container.name.clone(),
        image: latest.map(|l| l.image.clone()).filter(|i| !i.is_empty()).unwrap_or(spec_image),
        image_id: latest.map_or_else(String::new, |latest| latest.image_id.clone()),
        container_id: latest.map(|latest| format!("{ID_PREFIX}{}", latest.id)),
        ready,
        started: (container_type != ContainerType::Ephemeral).then_some(started),
        restart_count: latest.map_or(0, |latest| i32::try_from(latest.attempt).unwrap_or(i32::MAX)),
        state: Some(state),
        last_state,
        resources: running
            .and_then(|_| input.state.resize.applied.get(&container.name).cloned())
            .or_else(|| container.resources.clone()),
        allocated_resources: container.resources.as_ref().and_then(|own| own.requests.clone()),
        user: settings.user(),
        volume_mounts: settings.volume_mounts(container),
        ..ApiStatus::default()
    }
}

fn is_started(input: StatusInput<'_>, container: &Container, running: &ContainerStatus) -> bool {
    container.startup_probe.is_none()
        || input.state.probe_result(&running.id, ProbeKind::Startup) == Some(true)
}

fn is_ready(input: StatusInput<'_>, container: &Container, running: &ContainerStatus) -> bool {
    container.readiness_probe.is_none()
        || input.state.probe_result(&running.id, ProbeKind::Readiness) == Some(true)
}

fn states(
    input: StatusInput<'_>,
    container: &Container,
    latest: Option<&ContainerStatus>,
) -> (ApiState, Option<ApiState>) {
    let name = container.name.as_str();
    let previous = input.runtime.previous(name).filter(|previous| previous.is_exited());
    let previous = previous.map(terminated);
    let Some(latest) = latest else {
        return (waiting(input, name), previous);
    };
    match latest.state {
        ContainerState::Running => (running(latest), previous),
        ContainerState::Created => (waiting(input, name), previous),
        ContainerState::Unknown => (unknown(latest), previous),
        ContainerState::Exited if will_restart(input, name) => {
            (waiting(input, name), Some(terminated(latest)))
        }
        ContainerState::Exited => (terminated(latest), previous),
    }
}

/// Whether an exited container waits for its restart.
fn will_restart(input: StatusInput<'_>, name: &str) -> bool {
    let PodPlan { waiting, .. } = input.plan;
    waiting.contains_key(name)
}

fn waiting(input: StatusInput<'_>, name: &str) -> ApiState {
    let (reason, message) = match input.plan.waiting.get(name) {
        Some(waiting) => (waiting.reason, Some(waiting.message.clone())),
        None => (default_reason(input), None),
    };
    ApiState {
        waiting: Some(ContainerStateWaiting {
            reason: Some(reason.to_owned()),
            message: message.filter(|message| !message.is_empty()),
        }),
        ..ApiState::default()
    }
}

/// `PodInitializing` for all containers of a pod with init containers: `kubectl get pods` derives
/// the `Init:0/1` status from it.
fn default_reason(input: StatusInput<'_>) -> &'static str {
    if input.pod.init_containers().is_empty() { "ContainerCreating" } else { "PodInitializing" }
}

fn running(container: &ContainerStatus) -> ApiState {
    let started_at = container.started_at.map(Time);
    ApiState { running: Some(ContainerStateRunning { started_at }), ..ApiState::default() }
}

/// The runtime does not know whether it runs. It will be stopped.
fn unknown(container: &ContainerStatus) -> ApiState {
    terminated(&ContainerStatus {
        exit_code: SIGKILL_EXIT_CODE,
        reason: UNKNOWN_REASON.to_owned(),
        message: UNKNOWN_MESSAGE.to_owned(),
        ..container.clone()
    })
}

fn terminated(container: &ContainerStatus) -> ApiState {
    let reason = match (container.reason.as_str(), container.exit_code) {
        ("", 0) => "Completed",
        ("", _) => "Error",
        (reason, _) => reason,
    };
    ApiState {
        terminated: Some(ContainerStateTerminated {
            container_id: Some(format!("{ID_PREFIX}{}", container.id)),
            exit_code: container.exit_code,
            reason: Some(reason.to_owned()),
            message: Some(container.message.clone()).filter(|message| !message.is_empty()),
            started_at: container.started_at.map(Time),
            finished_at: container.finished_at.map(Time),
            signal: None,
        }),
        ..ApiState::default()
    }
}
