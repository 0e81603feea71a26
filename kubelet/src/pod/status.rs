//! Computes a pod's status as Kubernetes does: phase, conditions, container statuses. Pure.

mod conditions;
mod containers;
mod phase;
#[cfg(test)]
mod tests;
mod unstarted;

use std::net::IpAddr;

use containers::ContainerType;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{HostIP, Pod, PodIP, PodStatus},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_kubelet_core::spec::{PodExt, as_container, is_terminal};

use crate::{
    pod::{
        lifecycle::{PodPlan, TerminationReason},
        observed::PodRuntimeStatus,
        worker_state::{Operation, WorkerState},
    },
    resources::{qos_class, total_requests},
};

/// Conditions that the kubelet owns; it writes no others.
pub const OWNED_CONDITIONS: [&str; 8] = conditions::OWNED;
pub use conditions::is_own_disruption;

#[derive(Clone, Copy)]
pub struct StatusInput<'a> {
    /// The newest version of the pod.
    pub pod: &'a Pod,
    /// The last reported status, which may be newer than the one in `pod`.
    pub reported: &'a PodStatus,
    pub runtime: &'a PodRuntimeStatus,
    pub state: &'a WorkerState,
    /// The plan for the same input.
    pub plan: &'a PodPlan,
    pub node_addresses: &'a [IpAddr],
    pub now: Timestamp,
}

pub fn status(input: StatusInput<'_>) -> PodStatus {
    let StatusInput { pod, reported, runtime, plan, node_addresses, now, .. } = input;
    let container_statuses =
        containers::statuses(input, &pod.pod_spec().containers, ContainerType::Main);
    let init_container_statuses =
        containers::statuses(input, pod.init_containers(), ContainerType::Init);
    let ephemeral: Vec<_> = pod.ephemeral_containers().iter().map(as_container).collect();
    let ephemeral_container_statuses =
        containers::statuses(input, &ephemeral, ContainerType::Ephemeral);
    let mut phase = phase::phase(input, &container_statuses, &init_container_statuses);
    let reported_phase = reported.phase.as_deref().unwrap_or_default();
    if is_terminal(reported_phase) {
        reported_phase.clone_into(&mut phase);
    }
    let (mut reason, mut message) = (None, None);
    if let Some((why, text)) = forced_failure(input) {
        "Failed".clone_into(&mut phase);
        (reason, message) = (Some(why.to_owned()), Some(text));
    } else if is_terminal(reported_phase) {
        (reason, message) = (reported.reason.clone(), reported.message.clone());
    }
    if is_terminal(&phase) && !is_terminal(reported_phase) && is_in_use(input) {
        // Other pods may take over its volumes and devices as soon as the phase is terminal.
        phase = if reported_phase.is_empty() { "Running" } else { reported_phase }.to_owned();
        (reason, message) = (reported.reason.clone(), reported.message.clone());
    }
    let pod_addresses = if pod.is_host_network() {
        if runtime.sandboxes.is_empty() { &[] } else { node_addresses }
    } else {
        runtime.ready_sandbox().map_or(&[][..], |sandbox| &sandbox.addresses)
    };
    // A terminated pod keeps its address.
    let pod_ips = if pod_addresses.is_empty() && !plan.gone && has_ended(&phase, plan) {
        reported.pod_ips.clone()
    } else {
        Some(pod_addresses.iter().map(|ip| PodIP { ip: ip.to_string() }).collect::<Vec<_>>())
    }
    .filter(|ips| !ips.is_empty());
    let conditions = conditions::conditions(
        input,
        &phase,
        container_statuses.as_slice(),
        init_container_statuses.as_slice(),
    );
    PodStatus {
        phase: Some(phase),
        conditions: Some(conditions),
        message,
        reason,
        host_ip: node_addresses.first().map(IpAddr::to_string),
        host_ips: Some(node_addresses.iter().map(|ip| HostIP { ip: ip.to_string() }).collect()),
        pod_ip: pod_ips.as_ref().and_then(|ips| ips.first()).map(|ip| ip.ip.clone()),
        pod_ips,
        start_time: reported.start_time.clone().or(Some(Time(now))),
        container_statuses: non_empty(container_statuses),
        init_container_statuses: non_empty(init_container_statuses),
        ephemeral_container_statuses: non_empty(ephemeral_container_statuses),
        qos_class: Some(reported.qos_class.clone().unwrap_or_else(|| qos_class(pod).to_owned())),
        resources: input.state.resize.applied_to_pod().cloned(),
        allocated_resources: Some(total_requests(pod)).filter(|requests| !requests.is_empty()),
        observed_generation: pod.metadata.generation,
        ..PodStatus::default()
    }
}

/// Whether a container runs or is being started, or a claim is still prepared.
fn is_in_use(input: StatusInput<'_>) -> bool {
    let mut operations = input.state.in_flight.iter();
    input.state.holds_claims
        || input.runtime.alive().next().is_some()
        || operations.any(|operation| matches!(operation, Operation::Start(_)))
}

fn has_ended(phase: &str, plan: &PodPlan) -> bool {
    plan.termination.is_some() || is_terminal(phase)
}

/// Reason and message of a pod that failed independently of its containers.
fn forced_failure(input: StatusInput<'_>) -> Option<(&'static str, String)> {
    match input.plan.termination? {
        TerminationReason::DeadlineExceeded => {
            let message = "Pod was active on the node longer than the specified deadline";
            Some(("DeadlineExceeded", message.to_owned()))
        }
        TerminationReason::Evicted => {
            input.state.evicted.as_ref().map(|one| (one.reason, one.message.clone()))
        }
        _ => None,
    }
}

fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|list| !list.is_empty())
}
