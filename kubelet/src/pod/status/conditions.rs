//! The conditions of a pod that the kubelet owns.

use k8s_openapi::{
    api::core::v1::{ContainerStatus, PodCondition},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_kubelet_core::spec::{PodExt, is_sidecar, is_terminal};

use super::StatusInput;
use crate::pod::lifecycle::all_containers_restart;

/// Conditions that the kubelet owns; it writes no others.
pub(super) const OWNED: [&str; 8] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    "AllContainersRestarting",
    RESIZE_PENDING,
    RESIZE_IN_PROGRESS,
];
const RESIZE_PENDING: &str = "PodResizePending";
const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";

/// A condition's status, reason and message.
struct ConditionState {
    holds: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

impl ConditionState {
    fn yes() -> ConditionState {
        ConditionState { holds: true, reason: None, message: None }
    }

    fn no(reason: &'static str, message: Option<String>) -> ConditionState {
        ConditionState { holds: false, reason: Some(reason), message }
    }
}

pub(super) fn conditions(
    input: StatusInput<'_>,
    phase: &str,
    containers: &[ContainerStatus],
    init: &[ContainerStatus],
) -> Vec<PodCondition> {
    let containers_ready = containers_ready(input, phase, containers, init);
    let ready = ready(input, &containers_ready);
    let sandbox = input.runtime.ready_sandbox();
    let has_network =
        sandbox.is_some_and(|s| input.pod.is_host_network() || !s.addresses.is_empty());
    let sandbox = ConditionState { holds: has_network, reason: None, message: None };
    let states = [
        ("PodReadyToStartContainers", sandbox),
        ("Initialized", initialized(input, phase, containers, init)),
        ("Ready", ready),
        ("ContainersReady", containers_ready),
        ("PodScheduled", ConditionState::yes()),
    ];
    let restarting = all_restarting(input, phase).map(|state| ("AllContainersRestarting", state));
    let states = states.into_iter().chain(restarting).chain(disruption_target(input, phase));
    states.map(|(kind, state)| condition(input, kind, state)).chain(resize(input, phase)).collect()
}

/// The conditions of a resize. They exist only while it waits or is being applied.
fn resize(input: StatusInput<'_>, phase: &str) -> Vec<PodCondition> {
    let resize = &input.state.resize;
    let pending = resize.pending.as_ref().map(|refusal| {
        let message = Some(refusal.message.clone());
        (RESIZE_PENDING, Some(refusal.reason), message, refusal.generation)
    });
    let progress = resize.progress.as_ref().map(|progress| {
        let failure = progress.failure.as_ref();
        let message = failure.map(|failure| failure.message.clone());
        (RESIZE_IN_PROGRESS, failure.map(|_| "Error"), message, progress.generation)
    });
    let all = pending.into_iter().chain(progress).filter(|_| !is_terminal(phase));
    all.map(|(kind, reason, message, observed_generation)| PodCondition {
        observed_generation,
        ..condition(input, kind, ConditionState { holds: true, reason, message })
    })
    .collect()
}

/// `DisruptionTarget` of a pod that was evicted because of node pressure. It stays once it is
/// reported.
fn disruption_target(
    input: StatusInput<'_>,
    phase: &str,
) -> Option<(&'static str, ConditionState)> {
    let reported = input.reported.conditions.iter().flatten();
    let mut own = reported.filter(|old| is_own_disruption(&old.type_, old.reason.as_deref()));
    let evicted = input.state.evicted.as_ref().filter(|eviction| eviction.is_disruption);
    let message = match (own.next(), evicted) {
        (Some(old), _) => old.message.clone().unwrap_or_default(),
        (None, Some(eviction)) if phase == "Failed" => eviction.message.clone(),
        _ => return None,
    };
    let reason = Some(DISRUPTED_BY_KUBELET);
    Some((DISRUPTION, ConditionState { holds: true, reason, message: Some(message) }))
}

const DISRUPTION: &str = "DisruptionTarget";
const DISRUPTED_BY_KUBELET: &str = "TerminationByKubelet";

/// Whether a condition is the `DisruptionTarget` of the kubelet. Other components write conditions
/// of this type too.
pub fn is_own_disruption(kind: &str, reason: Option<&str>) -> bool {
    kind == DISRUPTION && reason == Some(DISRUPTED_BY_KUBELET)
}

/// `AllContainersRestarting`, for pods with a rule that can cause it.
fn all_restarting(input: StatusInput<'_>, phase: &str) -> Option<ConditionState> {
    let StatusInput { pod, runtime, .. } = input;
    let declared = pod.init_containers().iter().chain(&pod.pod_spec().containers);
    let mut rules = declared.flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.find(|rule| rule.action == "RestartAllContainers")?;
    Some(match phase {
        "Succeeded" => ConditionState::no("PodCompleted", None),
        "Failed" => ConditionState::no("PodFailed", None),
        _ if all_containers_restart(pod, runtime) => ConditionState {
            holds: true,
            reason: Some("RestartAllContainersStarted"),
            message: Some("container exited with restart policy rule".to_owned()),
        },
        _ => ConditionState { holds: false, reason: None, message: None },
    })
}

fn condition(input: StatusInput<'_>, kind: &str, state: ConditionState) -> PodCondition {
    let status = if state.holds { "True" } else { "False" };
    let old = input.reported.conditions.iter().flatten().find(|old| old.type_ == kind);
    let since =
        old.filter(|old| old.status == status).and_then(|old| old.last_transition_time.clone());
    PodCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        last_transition_time: since.or(Some(Time(input.now))),
        reason: state.reason.map(str::to_owned),
        message: state.message,
        observed_generation: input.pod.metadata.generation,
        ..PodCondition::default()
    }
}

fn containers_ready(
    input: StatusInput<'_>,
    phase: &str,
    containers: &[ContainerStatus],
    init: &[ContainerStatus],
) -> ConditionState {
    match phase {
        "Succeeded" => return ConditionState::no("PodCompleted", None),
        "Failed" => return ConditionState::no("PodFailed", None),
        _ => {}
    }
    let sidecars = input.pod.init_containers().iter().zip(init).filter(|(c, _)| is_sidecar(c));
    let statuses: Vec<&ContainerStatus> =
        sidecars.map(|(_, status)| status).chain(containers).collect();
    let names = |wanted: &dyn Fn(&ContainerStatus) -> bool| -> Vec<&str> {
        statuses.iter().filter(|s| wanted(s)).map(|s| s.name.as_str()).collect()
    };
    let unready = names(&|status| !status.ready);
    if unready.is_empty() {
        return ConditionState::yes();
    }
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    ConditionState::no("ContainersNotReady", Some(message))
}

/// Ready depends on the containers and on the pod's readiness gates.
fn ready(input: StatusInput<'_>, containers: &ConditionState) -> ConditionState {
    // A pod that is stopped by a node shutdown has no deletion timestamp, so it must become unready
    // to leave its Services.
    if containers.holds && input.state.ends_with_node() {
        return ConditionState::no("NodeShutdown", None);
    }
    let gates = input.pod.pod_spec().readiness_gates.iter().flatten();
    let unmet: Vec<String> = gates
        .filter(|gate| {
            let conditions = input.pod.status.as_ref().and_then(|s| s.conditions.as_ref());
            let condition =
                conditions.into_iter().flatten().find(|c| c.type_ == gate.condition_type);
            condition.is_none_or(|condition| condition.status != "True")
        })
        .map(|gate| {
            format!("the status of pod readiness gate {:?} is not \"True\"", gate.condition_type)
        })
        .collect();
    if containers.holds && !unmet.is_empty() {
        return ConditionState::no("ReadinessGatesNotReady", Some(unmet.join(", ")));
    }
    ConditionState {
        holds: containers.holds,
        reason: containers.reason,
        message: containers.message.clone(),
    }
}

pub(super) fn was_reported_initialized(input: StatusInput<'_>) -> bool {
    let mut reported = input.reported.conditions.iter().flatten();
    reported.any(|old| old.type_ == "Initialized" && old.status == "True")
}

fn initialized(
    input: StatusInput<'_>,
    phase: &str,
    containers: &[ContainerStatus],
    init: &[ContainerStatus],
) -> ConditionState {
    if phase == "Succeeded" {
        return ConditionState { holds: true, reason: Some("PodCompleted"), message: None };
    }
    // A pod stays initialized while its sidecars stop or its init containers run again.
    let mut states = containers.iter().filter_map(|status| status.state.as_ref());
    if was_reported_initialized(input)
        || states.any(|state| state.running.is_some() || state.terminated.is_some())
    {
        return ConditionState::yes();
    }
    let incomplete: Vec<&str> = input
        .pod
        .init_containers()
        .iter()
        .zip(init)
        .filter(|(container, status)| {
            if is_sidecar(container) { !status.started.unwrap_or(false) } else { !status.ready }
        })
        .map(|(_, status)| status.name.as_str())
        .collect();
    if incomplete.is_empty() {
        return ConditionState::yes();
    }
    let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
    ConditionState::no("ContainersNotInitialized", Some(message))
}
