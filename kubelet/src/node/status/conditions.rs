//! The Node's conditions, from the state of the runtime and from pressure.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_cri::v1 as cri;
use k8s_openapi::{
    api::core::v1::{NodeCondition, NodeStatus},
    apimachinery::pkg::apis::meta::v1::Time,
};

use crate::{node::pressure::Condition, runtime::features::Features};

#[derive(Clone, Debug)]
pub struct RuntimeStatus {
    /// The runtime's version as `containerd://VERSION`, or empty if the runtime does not respond.
    pub version: String,
    pub conditions: Result<Vec<cri::RuntimeCondition>, RuntimeUnavailable>,
    pub images: Vec<cri::Image>,
    pub features: Features,
}

/// Why the container runtime cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeUnavailable {
    /// The runtime has not responded since the kubelet started.
    NeverResponded,
    /// The runtime has stopped responding.
    Down,
    ShuttingDown,
    /// The runtime cannot start containers, because a cgroup controller is missing.
    MissingController,
    /// No container may start, because the folder of the pods is not mounted any more.
    LostFolder,
}

impl RuntimeUnavailable {
    /// Returns the message for this reason, using Kubernetes' wording where it exists.
    fn message(self) -> &'static str {
        match self {
            RuntimeUnavailable::NeverResponded => {
                "container runtime status check may not have completed yet"
            }
            RuntimeUnavailable::Down => "container runtime is down",
            RuntimeUnavailable::LostFolder => crate::node::folder::LOST,
            RuntimeUnavailable::ShuttingDown => "node is shutting down",
            RuntimeUnavailable::MissingController => {
                "a required cgroup controller is missing; run `kontiki doctor` on the node"
            }
        }
    }
}

impl Default for RuntimeStatus {
    fn default() -> RuntimeStatus {
        let conditions = Err(RuntimeUnavailable::NeverResponded);
        RuntimeStatus {
            version: String::new(),
            conditions,
            images: Vec::new(),
            features: Features::default(),
        }
    }
}

pub(super) fn conditions(
    runtime: &RuntimeStatus,
    pressure: &BTreeSet<Condition>,
    old: &NodeStatus,
    now: Timestamp,
) -> Vec<NodeCondition> {
    let pressure =
        |condition: Condition, under_pressure: [&'static str; 2], normal: [&'static str; 2]| {
            let (status, [reason, message]) = if pressure.contains(&condition) {
                ("True", under_pressure)
            } else {
                ("False", normal)
            };
            (condition.name(), status, reason, message.to_owned())
        };
    let (ready, reason, message) = match not_ready(runtime) {
        None => ("True", "KubeletReady", "kubelet is posting ready status".to_owned()),
        Some(message) => ("False", "KubeletNotReady", message),
    };
    let all = [
        pressure(
            Condition::Memory,
            ["KubeletHasInsufficientMemory", "kubelet has insufficient memory available"],
            ["KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
        ),
        pressure(
            Condition::Disk,
            ["KubeletHasDiskPressure", "kubelet has disk pressure"],
            ["KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
        ),
        pressure(
            Condition::Pid,
            ["KubeletHasInsufficientPID", "kubelet has insufficient PID available"],
            ["KubeletHasSufficientPID", "kubelet has sufficient PID available"],
        ),
        ("Ready", ready, reason, message),
    ];
    all.into_iter()
        .map(|(kind, status, reason, message)| {
            let before = old.conditions.iter().flatten().find(|before| before.type_ == kind);
            let since = before.filter(|before| before.status == status);
            let since = since.and_then(|before| before.last_transition_time.clone());
            NodeCondition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: Some(reason.to_owned()),
                message: Some(message),
                last_heartbeat_time: Some(Time(now)),
                last_transition_time: since.or(Some(Time(now))),
            }
        })
        .collect()
}

/// Returns why the node is not ready, in the format of Kubernetes, or `None` if it is ready.
fn not_ready(runtime: &RuntimeStatus) -> Option<String> {
    let conditions = match &runtime.conditions {
        Ok(conditions) => conditions,
        Err(unavailable) => return Some(unavailable.message().to_owned()),
    };
    let mut problems = Vec::new();
    for (kind, title) in [
        ("RuntimeReady", "container runtime not ready"),
        ("NetworkReady", "container runtime network not ready"),
    ] {
        match conditions.iter().find(|condition| condition.r#type == kind) {
            Some(condition) if condition.status => {}
            Some(condition) => problems.push(format!(
                "{title}: {kind}=false reason:{} message:{}",
                condition.reason, condition.message
            )),
            None => problems.push(format!("{title}: {kind} is unknown")),
        }
    }
    (!problems.is_empty())
        .then(|| format!("[{}]", problems.join(", ")))
        .map(|text| if problems.len() == 1 { problems.remove(0) } else { text })
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;
    use crate::node::status::needs_update;

    fn runtime(network: bool) -> RuntimeStatus {
        let condition = |kind: &str, status, reason: &str, message: &str| cri::RuntimeCondition {
            r#type: kind.to_owned(),
            status,
            reason: reason.to_owned(),
            message: message.to_owned(),
        };
        RuntimeStatus {
            version: "containerd://1.6.20".to_owned(),
            conditions: Ok(vec![
                condition("RuntimeReady", true, "", ""),
                condition(
                    "NetworkReady",
                    network,
                    "NetworkPluginNotReady",
                    "Network plugin returns error: cni plugin not initialized",
                ),
            ]),
            ..RuntimeStatus::default()
        }
    }

    #[test]
    fn missing_network_makes_node_unready() {
        assert_eq!(not_ready(&runtime(true)), None);
        assert_eq!(
            not_ready(&runtime(false)).unwrap(),
            "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:Network plugin returns error: cni plugin not initialized"
        );
    }

    #[test]
    fn conditions_show_pressure_and_runtime_state() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let words = |runtime: &RuntimeStatus, pressure: &[Condition]| -> Vec<String> {
            let pressure = pressure.iter().copied().collect();
            let conditions = conditions(runtime, &pressure, &NodeStatus::default(), now);
            conditions
                .into_iter()
                .map(|c| format!("{}={} {}", c.type_, c.status, c.reason.unwrap()))
                .collect()
        };
        assert_eq!(
            words(&runtime(true), &[Condition::Disk, Condition::Pid]),
            [
                "MemoryPressure=False KubeletHasSufficientMemory",
                "DiskPressure=True KubeletHasDiskPressure",
                "PIDPressure=True KubeletHasInsufficientPID",
                "Ready=True KubeletReady",
            ]
        );
        let unavailable =
            |conditions| RuntimeStatus { conditions: Err(conditions), ..runtime(true) };
        assert_eq!(
            words(&unavailable(RuntimeUnavailable::Down), &[])[3],
            "Ready=False KubeletNotReady"
        );
        assert_eq!(
            not_ready(&unavailable(RuntimeUnavailable::Down)).unwrap(),
            "container runtime is down"
        );
    }

    #[test]
    fn status_is_written_on_change_or_old_heartbeat() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let status = |runtime: &RuntimeStatus, old: &NodeStatus, now| NodeStatus {
            conditions: Some(conditions(runtime, &BTreeSet::new(), old, now)),
            ..NodeStatus::default()
        };
        let first = status(&runtime(false), &NodeStatus::default(), now);
        let lifetime = SignedDuration::from_secs(300);
        assert!(needs_update(&NodeStatus::default(), &first, lifetime, now));
        let later = now + SignedDuration::from_secs(10);
        let second = status(&runtime(false), &first, later);
        assert!(!needs_update(&first, &second, lifetime, later));
        let third = status(&runtime(true), &first, later);
        assert!(needs_update(&first, &third, lifetime, later));
        let much_later = now + lifetime;
        assert!(needs_update(
            &first,
            &status(&runtime(false), &first, much_later),
            lifetime,
            much_later
        ));
    }
}
