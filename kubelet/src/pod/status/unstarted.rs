//! Containers that never ran because their pod was deleted before. As in Kubernetes, those that were
//! due to start are reported as failed, and the pod with them.

use k8s_openapi::api::core::v1::{Container, ContainerState, ContainerStateTerminated};
use kontiki_kubelet_core::spec::{PodExt, is_sidecar};

use super::{StatusInput, conditions, containers::ContainerType};
use crate::pod::{
    lifecycle::TerminationReason,
    observed::{self, ContainerStatus, SIGKILL_EXIT_CODE, UNKNOWN_MESSAGE, UNKNOWN_REASON},
};

/// Whether the pod was deleted and all its containers have stopped.
pub(super) fn is_deleted(input: StatusInput<'_>) -> bool {
    let plan = input.plan;
    plan.termination == Some(TerminationReason::Deleted) && plan.stopped && !input.pod.is_static()
}

/// The final state of a container that never ran; `None` if it was not due.
pub(super) fn final_state(
    input: StatusInput<'_>,
    container: &Container,
    container_type: ContainerType,
) -> Option<ContainerState> {
    let is_due = match container_type {
        ContainerType::Main => was_initialized(input),
        ContainerType::Init => is_next_init_container(input, container),
        ContainerType::Ephemeral => false,
    };
    let terminated = ContainerStateTerminated {
        exit_code: SIGKILL_EXIT_CODE,
        reason: Some(UNKNOWN_REASON.to_owned()),
        message: Some(UNKNOWN_MESSAGE.to_owned()),
        ..ContainerStateTerminated::default()
    };
    let state = ContainerState { terminated: Some(terminated), ..ContainerState::default() };
    (is_due && is_deleted(input)).then_some(state)
}

fn was_initialized(input: StatusInput<'_>) -> bool {
    let StatusInput { pod, runtime, .. } = input;
    let Some(last) = pod.init_containers().last() else { return true };
    let has_finished = if is_sidecar(last) {
        // A sidecar that has stopped does not show whether it had passed its startup probe.
        conditions::was_reported_initialized(input)
    } else {
        runtime.latest(&last.name).is_some_and(ContainerStatus::succeeded)
    };
    let mut main = pod.pod_spec().containers.iter();
    has_finished || main.any(|container| runtime.latest(&container.name).is_some())
}

/// Whether an init container is at or before the last init container that ran. If none ran, only
/// the first was due.
fn is_next_init_container(input: StatusInput<'_>, container: &Container) -> bool {
    let init = input.pod.init_containers();
    let last = init.iter().rposition(|one| input.runtime.latest(&one.name).is_some_and(has_run));
    init.iter().take(last.unwrap_or(0) + 1).any(|one| one.name == container.name)
}

/// Whether this attempt of a container or an earlier one was started.
fn has_run(latest: &ContainerStatus) -> bool {
    latest.state != observed::ContainerState::Created || latest.attempt > 0
}
