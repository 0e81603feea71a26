//! The termination of a pod: why, and in which order.
//!
//! Containers stop concurrently, each with the pod's grace period. Then sidecars stop in reverse
//! order with the rest of the grace period, then drivers release the pod's claims, then the sandbox
//! stops. If the object is deleted, everything else of the pod is removed too.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_api::{Object, time::elapsed};
use kontiki_kubelet_core::spec::{PodExt, is_sidecar, is_terminal};

use super::{KillReason, PlanInput, PodAction, PodPlan, should_restart};
use crate::pod::observed::{ContainerStatus, PodRuntimeStatus};

/// The grace period after a forced deletion, and of sidecars when the containers have used all of it.
const MINIMUM_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Why a pod terminates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminationReason {
    /// Its object is being deleted gracefully.
    Deleted,
    /// Its object was deleted.
    Removed,
    /// All its containers have exited and none restarts.
    Finished,
    /// It exceeded `activeDeadlineSeconds`.
    DeadlineExceeded,
    /// It was evicted.
    Evicted,
}

impl TerminationReason {
    /// Whether everything of the pod is removed from this node.
    pub fn removes_pod(self) -> bool {
        matches!(self, TerminationReason::Deleted | TerminationReason::Removed)
    }
}

/// Why a pod terminates, if it does.
pub fn termination_reason(input: PlanInput<'_>) -> Option<TerminationReason> {
    let PlanInput { pod, runtime, state, now } = input;
    if state.removed {
        Some(TerminationReason::Removed)
    } else if pod.is_deleting() {
        Some(TerminationReason::Deleted)
    } else if state.rejected || is_terminal(pod.phase()) {
        Some(TerminationReason::Finished)
    } else if state.evicted.is_some() {
        Some(TerminationReason::Evicted)
    } else if deadline(pod).is_some_and(|deadline| deadline <= now) {
        Some(TerminationReason::DeadlineExceeded)
    } else if all_containers_ended(pod, runtime) {
        // Do not wait for running operations: the sandbox may be stopped before the phase is
        // reported.
        Some(TerminationReason::Finished)
    } else {
        None
    }
}

/// When `activeDeadlineSeconds` ends.
pub(super) fn deadline(pod: &Pod) -> Option<Timestamp> {
    let seconds = pod.pod_spec().active_deadline_seconds?;
    let started = pod.status.as_ref()?.start_time.as_ref()?.0;
    started.checked_add(jiff::SignedDuration::from_secs(seconds)).ok()
}

/// Whether no container of the pod will run again: an init container has failed permanently, or all
/// containers have exited permanently.
fn all_containers_ended(pod: &Pod, runtime: &PodRuntimeStatus) -> bool {
    let has_ended = |container: &Container| {
        let last = runtime.latest(&container.name).filter(|last| last.is_exited());
        last.filter(|last| !should_restart(pod, runtime, container, last))
    };
    let mut init = pod.init_containers().iter().filter(|init| !is_sidecar(init));
    if init.any(|init| has_ended(init).is_some_and(|last| !last.succeeded())) {
        return true;
    }
    let containers = &pod.pod_spec().containers;
    !containers.is_empty() && containers.iter().all(|container| has_ended(container).is_some())
}

pub(super) fn plan(input: PlanInput<'_>, reason: TerminationReason, plan: &mut PodPlan) {
    let PlanInput { pod, runtime, state, .. } = input;
    plan.termination = Some(reason);
    if state.torn_down {
        plan.stopped = true;
        plan.gone = true;
        return;
    }
    let own = grace_period(pod, reason);
    let grace = match &state.evicted {
        Some(eviction) if reason.removes_pod() => eviction.grace_period.min(own),
        Some(eviction) => eviction.grace_period,
        None => own,
    };
    let (sidecars, mains): (Vec<&ContainerStatus>, Vec<&ContainerStatus>) =
        runtime.alive().partition(|container| is_sidecar_of(pod, container));
    if !mains.is_empty() {
        plan.actions.extend(mains.into_iter().map(|container| kill(container, grace)));
        return;
    }
    if let Some(last) = last_sidecar(pod, &sidecars) {
        let left = grace_left(input, reason);
        // In the last second, the order no longer holds.
        let due = if left.as_secs() == 0 { sidecars } else { vec![last] };
        // The runtime counts whole seconds, and must not kill before the deadline.
        let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
        let left = Duration::from_secs(seconds).max(MINIMUM_GRACE_PERIOD.min(grace));
        plan.actions.extend(due.into_iter().map(|sidecar| kill(sidecar, left)));
        return;
    }
    // A container that is being started can only be stopped afterwards.
    if !state.in_flight.is_empty() {
        return;
    }
    plan.stopped = true;
    if state.holds_claims {
        // Unprepare first: other pods may get the devices once the phase is final or the pod is
        // gone.
        plan.start(state, PodAction::UnprepareClaims);
        return;
    }
    if reason.removes_pod() {
        plan.start(state, PodAction::TearDown);
        return;
    }
    let mut ready = runtime.sandboxes.iter().filter(|sandbox| sandbox.ready).peekable();
    if ready.peek().is_none() && !state.volumes_released && is_terminal(pod.phase()) {
        // The volumes are not used any more and may be large. They are kept until the API has the
        // final phase: before that, a restarted kubelet might have to run the pod again.
        plan.start(state, PodAction::ReleaseVolumes);
    }
    for sandbox in ready {
        plan.start(state, PodAction::StopSandbox { id: sandbox.id.clone() });
    }
}

fn grace_period(pod: &Pod, reason: TerminationReason) -> Duration {
    let period = pod.grace_period();
    if period.is_zero() && reason.removes_pod() { MINIMUM_GRACE_PERIOD } else { period }
}

/// Returns the time until the earliest deadline. An eviction's period counts from the eviction,
/// which may come long after the deletion.
fn grace_left(input: PlanInput<'_>, reason: TerminationReason) -> Duration {
    let PlanInput { pod, state, now, .. } = input;
    let spent = |since: Option<Timestamp>| since.map_or(Duration::ZERO, |at| elapsed(at, now));
    let charged = spent(state.stopping_since).saturating_sub(state.uncharged);
    let own = grace_period(pod, reason).saturating_sub(charged);
    let Some(eviction) = &state.evicted else { return own };
    let by_eviction = eviction.grace_period.saturating_sub(spent(state.evicted_at));
    if reason.removes_pod() { own.min(by_eviction) } else { by_eviction }
}

fn kill(container: &ContainerStatus, grace: Duration) -> PodAction {
    PodAction::Kill {
        id: container.id.clone(),
        name: container.name.clone(),
        grace,
        reason: KillReason::PodEnds,
    }
}

fn is_sidecar_of(pod: &Pod, container: &ContainerStatus) -> bool {
    pod.init_containers().iter().any(|init| init.name == container.name && is_sidecar(init))
}

fn last_sidecar<'a>(pod: &Pod, alive: &[&'a ContainerStatus]) -> Option<&'a ContainerStatus> {
    let order = |container: &ContainerStatus| {
        pod.init_containers().iter().position(|init| init.name == container.name)
    };
    alive.iter().copied().max_by_key(|container| order(container))
}
