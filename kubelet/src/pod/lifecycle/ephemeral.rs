//! Ephemeral containers. Each starts once, independently of the init containers. It does not
//! restart, and its exit does not affect the pod's phase.

use kontiki_kubelet_core::spec::{PodExt, as_container};

use super::{PlanInput, PodAction, PodPlan, containers};
use crate::pod::observed::ContainerState;

pub(super) fn plan(input: PlanInput<'_>, plan: &mut PodPlan) {
    for ephemeral in input.pod.ephemeral_containers() {
        let latest = input.runtime.latest(&ephemeral.name);
        if latest.is_some_and(|latest| latest.state != ContainerState::Created) {
            continue;
        }
        let started = plan.actions.len();
        containers::start(input, &as_container(ephemeral), plan);
        let target = ephemeral.target_container_name.as_deref().filter(|name| !name.is_empty());
        let Some(target) = target else { continue };
        let target = input.runtime.latest(target).filter(|target| target.is_running());
        for action in &mut plan.actions[started..] {
            if let PodAction::Start(start) = action {
                start.target = target.map(|target| target.id.clone());
            }
        }
    }
}
