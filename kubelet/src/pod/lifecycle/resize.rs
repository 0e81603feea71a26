//! Gives running containers their newly allocated resources. Containers whose resize policy says so
//! restart for that, once the pod's cgroup has room.

use kontiki_kubelet_core::spec::PodExt;

use super::{KillReason, PlanInput, PodAction, PodPlan, Update};
use crate::pod::{
    observed::{ContainerStatus, SandboxStatus},
    resize::Change,
    worker_state::Operation,
};

pub(super) fn plan(input: PlanInput<'_>, sandbox: &SandboxStatus, plan: &mut PodPlan) {
    let PlanInput { pod, runtime, state, now } = input;
    let Some(progress) = &state.resize.progress else { return };
    let (mut updates, mut restarts) = (Vec::new(), Vec::new());
    let mut is_starting = !state.resize.restarting.is_empty();
    for container in pod.init_containers().iter().chain(&pod.pod_spec().containers) {
        is_starting |= state.is_in_flight(&Operation::Start(container.name.clone()));
        let latest = runtime.latest_in(&sandbox.id, &container.name);
        let Some(running) = latest.filter(|latest| latest.is_running()) else { continue };
        match state.resize.change(container) {
            Change::None => {}
            Change::Update => updates.push(Update {
                name: container.name.clone(),
                id: running.id.clone(),
                lowers_memory: state.resize.lowers_memory(container),
            }),
            Change::Restart => restarts.push(running),
        }
    }
    let is_last = restarts.is_empty() && !is_starting;
    if !progress.has_room || !updates.is_empty() || is_last {
        let failure = progress.failure.as_ref();
        if failure.is_none_or(|failure| !plan.is_backing_off(failure, now)) {
            plan.start(state, PodAction::Resize { containers: updates, is_last });
        }
    }
    if progress.has_room {
        restarts.into_iter().for_each(|running| restart(input, running, plan));
    }
}

fn restart(input: PlanInput<'_>, running: &ContainerStatus, plan: &mut PodPlan) {
    let kill = PodAction::Kill {
        id: running.id.clone(),
        name: running.name.clone(),
        grace: input.pod.grace_period(),
        reason: KillReason::Resize,
    };
    plan.start(input.state, kill);
}
