//! Without a ready sandbox: stops the containers of the old one, then creates a new one.

use kontiki_kubelet_core::spec::PodExt;

use super::{KillReason, PlanInput, PodAction, PodPlan};

pub(super) fn plan(input: PlanInput<'_>, plan: &mut PodPlan) {
    let PlanInput { pod, runtime, state, now } = input;
    let kills: Vec<PodAction> = runtime
        .alive()
        .map(|container| PodAction::Kill {
            id: container.id.clone(),
            name: container.name.clone(),
            grace: pod.grace_period(),
            reason: KillReason::SandboxChanged,
        })
        .collect();
    if !kills.is_empty() {
        plan.actions.extend(kills);
        return;
    }
    if let Some(failure) = &state.sandbox_failure
        && plan.is_backing_off(failure, now)
    {
        return;
    }
    let attempt = runtime.sandboxes.iter().map(|sandbox| sandbox.attempt + 1).max().unwrap_or(0);
    plan.start(state, PodAction::CreateSandbox { attempt });
}
