//! The phase of a pod, from its containers.

use k8s_openapi::api::core::v1::{Container, ContainerStatus};
use kontiki_kubelet_core::spec::{PodExt, is_sidecar};

use super::{StatusInput, unstarted};
use crate::pod::lifecycle::should_restart;

enum Progress {
    /// It has not run.
    Waiting,
    Running,
    /// It exited with this code, and may restart.
    Ended(i32),
}

fn progress(status: Option<&ContainerStatus>) -> Progress {
    let Some(status) = status else { return Progress::Waiting };
    let state = status.state.as_ref();
    let last = status.last_state.as_ref().and_then(|last| last.terminated.as_ref());
    if state.is_some_and(|state| state.running.is_some()) {
        return Progress::Running;
    }
    match state.and_then(|state| state.terminated.as_ref()).or(last) {
        Some(terminated) => Progress::Ended(terminated.exit_code),
        None => Progress::Waiting,
    }
}

#[derive(Default)]
struct Counts {
    waiting: usize,
    running: usize,
    stopped: usize,
    /// Stopped containers that do not restart.
    stopped_for_good: usize,
    succeeded: usize,
    /// Whether an init container or sidecar has not got far enough for the next container to start.
    initializing: bool,
    /// Whether an init container has failed and does not restart.
    failed_initialization: bool,
}

pub(super) fn phase(
    input: StatusInput<'_>,
    containers: &[ContainerStatus],
    init: &[ContainerStatus],
) -> String {
    let pod = input.pod;
    let counts = count(input, containers, init);
    // Containers that were stopped because the pod terminates do not restart.
    let is_terminated = input.plan.termination.is_some() && input.plan.stopped;
    let phase = if counts.failed_initialization {
        "Failed"
    } else if (counts.initializing && !is_terminated) || counts.waiting > 0 {
        if unstarted::is_deleted(input) { "Failed" } else { "Pending" }
    } else if counts.running > 0 {
        "Running"
    } else if counts.stopped == 0 {
        "Pending"
    } else if counts.stopped != counts.stopped_for_good && (!is_terminated || pod.is_static()) {
        "Running"
    } else if counts.stopped == counts.succeeded {
        "Succeeded"
    } else {
        "Failed"
    };
    phase.to_owned()
}

fn find<'a>(container: &Container, statuses: &'a [ContainerStatus]) -> Option<&'a ContainerStatus> {
    statuses.iter().find(|status| status.name == container.name)
}

fn count(
    input: StatusInput<'_>,
    containers: &[ContainerStatus],
    init: &[ContainerStatus],
) -> Counts {
    let StatusInput { pod, runtime, .. } = input;
    let mut counts = Counts::default();
    let main = &pod.pod_spec().containers;
    let was_initialized = runtime.sandboxes.first().is_some_and(|sandbox| {
        main.iter().any(|container| runtime.latest_in(&sandbox.id, &container.name).is_some())
    });
    let will_restart = |container: &Container, code| match runtime.latest(&container.name) {
        Some(ended) if ended.is_exited() => should_restart(pod, runtime, container, ended),
        _ => pod.should_restart(container, code),
    };
    for container in pod.init_containers() {
        let status = find(container, init);
        let progress = progress(status);
        if is_sidecar(container) {
            let started = status.is_some_and(|status| status.started == Some(true));
            match progress {
                Progress::Running => {
                    counts.running += 1;
                    counts.initializing |= !started && !was_initialized;
                }
                Progress::Waiting => counts.waiting += 1,
                // The exit of a sidecar does not affect the phase.
                Progress::Ended(_) => {}
            }
            continue;
        }
        match progress {
            Progress::Ended(0) => {}
            Progress::Ended(code) if !will_restart(container, code) => {
                counts.failed_initialization = true;
            }
            _ => counts.initializing = true,
        }
    }
    for container in main {
        match progress(find(container, containers)) {
            Progress::Waiting => counts.waiting += 1,
            Progress::Running => counts.running += 1,
            Progress::Ended(code) => {
                counts.stopped += 1;
                counts.succeeded += usize::from(code == 0);
                counts.stopped_for_good += usize::from(!will_restart(container, code));
            }
        }
    }
    counts
}
