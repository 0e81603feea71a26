//! `RestartAllContainers`: when a container exits with a code that matches such a rule, all
//! containers of the pod restart in the same sandbox, beginning with the init containers.
//!
//! This needs no state: containers that were created before that exit belong to the previous run.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_kubelet_core::spec::{PodExt, restarts_all_containers};

use super::{KillReason, PlanInput, PodAction, PodPlan};
use crate::pod::observed::{ContainerStatus, PodRuntimeStatus};

/// When all containers were last restarted, if they were.
fn restarted_at(pod: &Pod, runtime: &PodRuntimeStatus) -> Option<Timestamp> {
    let ended = runtime.containers.iter().filter(|container| container.is_exited());
    let triggers = ended.filter(|ended| {
        pod.container(&ended.name)
            .is_some_and(|declared| restarts_all_containers(&declared, ended.exit_code))
    });
    triggers.filter_map(|trigger| trigger.finished_at).max()
}

/// Whether a container was created after the last restart of all containers.
pub(super) fn is_current(input: PlanInput<'_>, container: &ContainerStatus) -> bool {
    restarted_at(input.pod, input.runtime).is_none_or(|began| container.created_at > began)
}

/// Whether an exited container restarts, because of its own exit, a resize, or a restart of all
/// containers.
pub fn should_restart(
    pod: &Pod,
    runtime: &PodRuntimeStatus,
    container: &Container,
    ended: &ContainerStatus,
) -> bool {
    pod.should_restart(container, ended.exit_code)
        || runtime.resized.contains(&ended.id)
        || restarted_at(pod, runtime).is_some_and(|began| ended.created_at <= began)
}

/// Whether a restart of all containers is in progress.
pub fn all_containers_restart(pod: &Pod, runtime: &PodRuntimeStatus) -> bool {
    let Some(began) = restarted_at(pod, runtime) else { return false };
    let declared = pod.init_containers().iter().chain(&pod.pod_spec().containers);
    let mut newest = declared.filter_map(|container| runtime.latest(&container.name));
    newest.any(|container| container.created_at <= began)
}

/// Stops containers of the previous run. Returns whether there were any.
pub(super) fn plan(input: PlanInput<'_>, plan: &mut PodPlan) -> bool {
    let left = input.runtime.alive().filter(|container| {
        let ephemeral = input.pod.ephemeral_containers();
        let ephemeral = ephemeral.iter().any(|ephemeral| ephemeral.name == container.name);
        !ephemeral && !is_current(input, container)
    });
    let mut found = false;
    for container in left {
        found = true;
        let kill = PodAction::Kill {
            id: container.id.clone(),
            name: container.name.clone(),
            grace: std::time::Duration::ZERO,
            reason: KillReason::RestartAll,
        };
        plan.start(input.state, kill);
    }
    found
}
