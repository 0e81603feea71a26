//! Init containers run one after the other, each until it succeeds. Sidecars start in the same
//! order and run as long as the pod.

use k8s_openapi::api::core::v1::Container;
use kontiki_kubelet_core::spec::{PodExt, ProbeKind, is_sidecar};

use super::{PlanInput, PodPlan, containers, restart_all};
use crate::pod::observed::{ContainerStatus, SandboxStatus};

/// Plans the init containers. Returns whether the pod's containers can start.
pub(super) fn plan(input: PlanInput<'_>, sandbox: &SandboxStatus, plan: &mut PodPlan) -> bool {
    let PlanInput { pod, runtime, .. } = input;
    // A container of the pod in this sandbox proves that the init containers have succeeded. They
    // may have been removed since.
    let was_initialized = pod
        .pod_spec()
        .containers
        .iter()
        .filter_map(|container| runtime.latest_in(&sandbox.id, &container.name))
        .any(|container| restart_all::is_current(input, container));
    for container in pod.init_containers() {
        let latest = runtime
            .latest_in(&sandbox.id, &container.name)
            .filter(|latest| restart_all::is_current(input, latest));
        let done = if is_sidecar(container) {
            containers::ensure_running(input, container, latest, plan);
            was_initialized
                || (is_started(input, container, latest)
                    && !containers::is_running_post_start_hook(input, container, plan))
        } else {
            was_initialized || run_to_completion(input, container, latest, plan)
        };
        if !done {
            return false;
        }
    }
    true
}

/// Whether a sidecar has started, so that the next container can start.
fn is_started(
    input: PlanInput<'_>,
    container: &Container,
    latest: Option<&ContainerStatus>,
) -> bool {
    let Some(latest) = latest.filter(|latest| latest.is_running()) else { return false };
    container.startup_probe.is_none()
        || input.state.probe_result(&latest.id, ProbeKind::Startup) == Some(true)
}

fn run_to_completion(
    input: PlanInput<'_>,
    container: &Container,
    latest: Option<&ContainerStatus>,
    plan: &mut PodPlan,
) -> bool {
    match latest {
        Some(latest) if latest.succeeded() => true,
        Some(latest) if latest.is_running() => false,
        Some(latest)
            if latest.is_exited() && !input.pod.should_restart(container, latest.exit_code) =>
        {
            false
        }
        _ => {
            containers::start(input, container, plan);
            false
        }
    }
}
