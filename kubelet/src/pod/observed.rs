//! The state of one pod in the container runtime.

use std::{collections::BTreeSet, net::IpAddr};

use jiff::{SignedDuration, Timestamp};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{
    ContainerStateTerminated, ContainerStatus as ApiStatus, PodStatus,
};
use kontiki_kubelet_core::labels;

use crate::pod::observed_settings::ObservedSettings;

/// Exit code of a container that ended by SIGKILL.
pub const SIGKILL_EXIT_CODE: i32 = 137;
/// Reason of a container whose exit was not observed.
pub const UNKNOWN_REASON: &str = "ContainerStatusUnknown";
/// Message of a container whose exit was not observed.
pub const UNKNOWN_MESSAGE: &str = "The container could not be located when the pod was terminated";
/// Reason of an OOM-killed container.
const OOM_KILLED: &str = "OOMKilled";

/// All sandboxes and containers of one pod, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRuntimeStatus {
    /// Sandboxes.
    pub sandboxes: Vec<SandboxStatus>,
    /// Containers, dead ones too.
    pub containers: Vec<ContainerStatus>,
    /// Containers that were stopped to restart with other resources or another image, by id.
    pub resized: BTreeSet<String>,
}

/// A sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxStatus {
    /// The runtime's id.
    pub id: String,
    /// How many sandboxes the pod had before.
    pub attempt: u32,
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether its pause process runs and its network is set up.
    pub ready: bool,
    /// Its addresses; none on the host's network.
    pub addresses: Vec<IpAddr>,
}

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Created, not started.
    Created,
    /// Running.
    Running,
    /// Ended.
    Exited,
    /// The runtime lost track of it.
    Unknown,
}

/// A container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStatus {
    /// The runtime's id.
    pub id: String,
    pub name: String,
    pub sandbox_id: String,
    /// How many containers of this name the pod had before.
    pub attempt: u32,
    pub state: ContainerState,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was started.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub finished_at: Option<Timestamp>,
    /// Its exit code, once ended.
    pub exit_code: i32,
    /// The runtime's reason (`Completed`, `Error`, `OOMKilled`).
    pub reason: String,
    /// The runtime's or, once ended, the container's own message.
    pub message: String,
    /// The image as the pod names it.
    pub image: String,
    /// The image by digest.
    pub image_id: String,
    /// What it was created with.
    pub settings: ObservedSettings,
}

impl PodRuntimeStatus {
    /// The pod's current sandbox: the newest, if it is ready.
    pub fn ready_sandbox(&self) -> Option<&SandboxStatus> {
        self.sandboxes.first().filter(|sandbox| sandbox.ready)
    }

    /// The newest container of a name.
    pub fn latest(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|container| container.name == name)
    }

    /// The newest container of a name in one sandbox.
    pub fn latest_in(&self, sandbox: &str, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.name == name && c.sandbox_id == sandbox)
    }

    /// The second newest container of a name.
    pub fn previous(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().filter(|container| container.name == name).nth(1)
    }

    /// Containers that may have a process.
    pub fn alive(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.containers.iter().filter(|container| container.is_alive())
    }

    /// Adds containers that the runtime has lost, from the last reported status. Otherwise they
    /// would seem never to have run, and a job would run twice.
    pub fn restore_lost_containers(&mut self, reported: &PodStatus) {
        let lists = [
            &reported.init_container_statuses,
            &reported.container_statuses,
            &reported.ephemeral_container_statuses,
        ];
        for reported in lists.into_iter().flatten().flatten() {
            if self.latest(&reported.name).is_none() {
                self.containers.extend(ContainerStatus::restored_from_status(reported));
            }
        }
        self.sort();
    }

    /// Sorts sandboxes and containers, newest first.
    pub fn sort(&mut self) {
        self.sandboxes.sort_by_key(|s| std::cmp::Reverse((s.created_at, s.attempt)));
        self.containers.sort_by_key(|c| std::cmp::Reverse((c.created_at, c.attempt)));
    }
}

impl ContainerStatus {
    pub fn is_running(&self) -> bool {
        self.state == ContainerState::Running
    }

    pub fn is_exited(&self) -> bool {
        self.state == ContainerState::Exited
    }

    /// Whether it may have a process that has to be stopped.
    pub fn is_alive(&self) -> bool {
        matches!(self.state, ContainerState::Running | ContainerState::Unknown)
    }

    /// Exited with code 0.
    pub fn succeeded(&self) -> bool {
        self.is_exited() && self.exit_code == 0
    }

    /// Sets the reason `OOMKilled` after the kernel has OOM-killed a process of the container, if
    /// the container ended by SIGKILL. The runtime may have missed the event.
    pub fn mark_oom_killed(&mut self) {
        if self.is_exited() && self.exit_code == SIGKILL_EXIT_CODE {
            OOM_KILLED.clone_into(&mut self.reason);
        }
    }

    /// Whether its status cannot change any more. After a SIGKILL the reason may still become
    /// `OOMKilled`: containerd gets that event separately, and sometimes later.
    pub fn is_final(&self, now: Timestamp) -> bool {
        const OOM_EVENT_DELAY_MAX: SignedDuration = SignedDuration::from_secs(5);
        let ended = self.finished_at.unwrap_or(self.created_at);
        self.is_exited()
            && (self.exit_code != SIGKILL_EXIT_CODE
                || self.reason == OOM_KILLED
                || now.duration_since(ended) > OOM_EVENT_DELAY_MAX)
    }

    /// A container and its predecessor, both lost by the runtime, from the reported status.
    fn restored_from_status(reported: &ApiStatus) -> Vec<ContainerStatus> {
        let state = reported.state.clone().unwrap_or_default();
        let running = state.running.map(|running| ContainerStateTerminated {
            container_id: reported.container_id.clone(),
            exit_code: SIGKILL_EXIT_CODE,
            reason: Some(UNKNOWN_REASON.to_owned()),
            message: Some(UNKNOWN_MESSAGE.to_owned()),
            started_at: running.started_at,
            ..ContainerStateTerminated::default()
        });
        let last = reported.last_state.clone().and_then(|last| last.terminated);
        let newest = u32::try_from(reported.restart_count).unwrap_or(0);
        let ends = running.or(state.terminated).into_iter().chain(last);
        ends.zip(0..)
            .map(|(end, age)| {
                ContainerStatus::from_terminated(reported, end, newest.saturating_sub(age))
            })
            .collect()
    }

    fn from_terminated(
        reported: &ApiStatus,
        end: ContainerStateTerminated,
        attempt: u32,
    ) -> ContainerStatus {
        let id = end.container_id.unwrap_or_default();
        let started_at = end.started_at.map(|time| time.0);
        ContainerStatus {
            id: id.split_once("://").map_or(id.as_str(), |(_, id)| id).to_owned(),
            name: reported.name.clone(),
            sandbox_id: String::new(),
            attempt,
            state: ContainerState::Exited,
            created_at: started_at.unwrap_or_default(),
            started_at,
            finished_at: end.finished_at.map(|time| time.0),
            exit_code: end.exit_code,
            reason: end.reason.unwrap_or_default(),
            message: end.message.unwrap_or_default(),
            image: reported.image.clone(),
            image_id: reported.image_id.clone(),
            settings: ObservedSettings::default(),
        }
    }

    pub fn from_cri(status: &cri::ContainerStatus, sandbox_id: &str) -> ContainerStatus {
        let metadata = status.metadata.clone().unwrap_or_default();
        let image = status.image.clone().unwrap_or_default();
        ContainerStatus {
            id: status.id.clone(),
            name: status.labels.get(labels::CONTAINER_NAME).cloned().unwrap_or(metadata.name),
            sandbox_id: sandbox_id.to_owned(),
            attempt: metadata.attempt,
            settings: ObservedSettings::from_cri(status),
            state: match status.state() {
                cri::ContainerState::ContainerCreated => ContainerState::Created,
                cri::ContainerState::ContainerRunning => ContainerState::Running,
                cri::ContainerState::ContainerExited => ContainerState::Exited,
                cri::ContainerState::ContainerUnknown => ContainerState::Unknown,
            },
            created_at: timestamp(status.created_at).unwrap_or_default(),
            started_at: timestamp(status.started_at),
            finished_at: timestamp(status.finished_at),
            exit_code: status.exit_code,
            // containerd reports OOMKilled for a running container when a child process was killed.
            reason: if status.state() == cri::ContainerState::ContainerExited {
                status.reason.clone()
            } else {
                String::new()
            },
            message: status.message.clone(),
            image: if image.user_specified_image.is_empty() {
                image.image
            } else {
                image.user_specified_image
            },
            image_id: status.image_ref.clone(),
        }
    }
}

/// CRI's nanoseconds since the epoch; 0 means never.
pub fn timestamp(nanoseconds: i64) -> Option<Timestamp> {
    (nanoseconds > 0).then(|| Timestamp::from_nanosecond(i128::from(nanoseconds)).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kontiki_api::Object;

    use super::*;

    #[test]
    fn killed_container_is_not_final_until_oom_event_had_time() {
        let check = |exit_code: i32, reason: &str, seconds: i64, expected: bool| {
            let cri = cri::ContainerStatus {
                state: cri::ContainerState::ContainerExited.into(),
                finished_at: 1_000_000_000,
                exit_code,
                reason: reason.to_owned(),
                ..cri::ContainerStatus::default()
            };
            let status = ContainerStatus::from_cri(&cri, "s0");
            let now = Timestamp::from_second(1 + seconds).unwrap();
            assert_eq!(status.is_final(now), expected, "{exit_code} {reason} after {seconds} s");
        };
        check(0, "Completed", 0, true);
        check(1, "Error", 0, true);
        check(137, "Error", 0, false);
        check(137, "Error", 60, true);
        check(137, "OOMKilled", 0, true);
    }

    #[test]
    fn oom_kill_sets_reason_only_after_sigkill() {
        for (state, exit_code, expected) in [
            (cri::ContainerState::ContainerExited, 137, "OOMKilled"),
            // Only a child process was killed.
            (cri::ContainerState::ContainerExited, 1, "Error"),
            (cri::ContainerState::ContainerRunning, 0, ""),
        ] {
            let cri = cri::ContainerStatus {
                state: state.into(),
                exit_code,
                reason: "Error".to_owned(),
                ..cri::ContainerStatus::default()
            };
            let mut status = ContainerStatus::from_cri(&cri, "s0");
            status.mark_oom_killed();
            assert_eq!(status.reason, expected, "{state:?} {exit_code}");
        }
    }

    #[test]
    fn lost_containers_are_restored_from_reported_status() {
        let reported = |status: &str| -> PodStatus {
            let pod = format!(r#"{{"status":{{"containerStatuses":[{status}]}}}}"#);
            Pod::decode(pod.as_bytes()).unwrap().status.unwrap()
        };
        let status = |state: &str| {
            format!(
                r#"{{"name":"job","image":"i","imageID":"","ready":false,"restartCount":3,
                    "containerID":"containerd://a","state":{state},
                    "lastState":{{"terminated":{{"exitCode":1,"reason":"Error"}}}}}}"#
            )
        };
        let ran = ContainerStatus {
            id: "b".to_owned(),
            ..ContainerStatus::from_cri(
                &cri::ContainerStatus {
                    metadata: Some(cri::ContainerMetadata { name: "job".to_owned(), attempt: 3 }),
                    ..cri::ContainerStatus::default()
                },
                "s0",
            )
        };
        for (state, there, expected) in [
            (r#"{"running":{}}"#, vec![], "3 ContainerStatusUnknown 137, 2 Error 1"),
            (
                r#"{"terminated":{"exitCode":0,"reason":"Completed"}}"#,
                vec![],
                "3 Completed 0, 2 Error 1",
            ),
            (r#"{"waiting":{"reason":"CrashLoopBackOff"}}"#, vec![], "3 Error 1"),
            (r#"{"running":{}}"#, vec![ran], "3  0"),
        ] {
            let mut runtime = PodRuntimeStatus { containers: there, ..PodRuntimeStatus::default() };
            runtime.restore_lost_containers(&reported(&status(state)));
            let words: Vec<String> = runtime
                .containers
                .iter()
                .map(|one| format!("{} {} {}", one.attempt, one.reason, one.exit_code))
                .collect();
            assert_eq!(words.join(", "), expected, "{state}");
        }
        let mut runtime = PodRuntimeStatus::default();
        runtime.restore_lost_containers(&reported(r#"{"name":"new","image":"i","imageID":"","ready":false,"restartCount":0,"state":{"waiting":{}}}"#));
        assert_eq!(runtime.containers, []);
    }
}
