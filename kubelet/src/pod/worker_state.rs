//! The state that a pod's worker keeps between two plans, and that is neither in the API nor in the
//! runtime.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::time::elapsed;
use kontiki_kubelet_core::spec::{PodExt, ProbeKind};

use crate::pod::{backoff::CrashBackoff, observed::PodRuntimeStatus, resize::Resize};

#[derive(Clone, Debug, Default)]
pub struct WorkerState {
    /// Restart back-off per container name.
    pub backoffs: BTreeMap<String, CrashBackoff>,
    /// Why a container could not be started, per container name.
    pub failures: BTreeMap<String, Failure>,
    /// Why the sandbox could not be created.
    pub sandbox_failure: Option<Failure>,
    pub rejected: bool,
    pub resize: Resize,
    pub volumes: Volumes,
    /// The results of probes, per container id.
    pub probe_results: BTreeMap<String, ProbeResults>,
    pub in_flight: BTreeSet<Operation>,
    /// Whether the pod was removed from its source without a graceful deletion.
    pub removed: bool,
    /// Why the pod is evicted, if it is.
    pub evicted: Option<Eviction>,
    /// When the grace period of that eviction began.
    pub evicted_at: Option<Timestamp>,
    /// Whether drivers have to undo the preparation of its claims.
    pub holds_claims: bool,
    /// Whether the volumes of the terminated pod were removed.
    pub volumes_released: bool,
    /// When the termination of the pod began.
    pub stopping_since: Option<Timestamp>,
    /// The part of the time since then that does not count towards the grace period.
    pub uncharged: Duration,
    /// Whether volumes, cgroups and sandboxes of the terminated pod were removed.
    pub torn_down: bool,
}

/// The reason of an [`Eviction`] by a shutdown of the node.
pub const SHUTDOWN_REASON: &str = "Terminated";

/// Why a pod is evicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    pub message: String,
    /// Whether the pod gets the condition `DisruptionTarget`, because the node was under pressure.
    pub is_disruption: bool,
    pub reason: &'static str,
    /// How long its containers have to stop.
    pub grace_period: Duration,
}

impl Eviction {
    /// An eviction with the shortest grace period of Kubernetes.
    pub fn immediate(message: String) -> Eviction {
        Eviction {
            message,
            is_disruption: false,
            reason: "Evicted",
            grace_period: Duration::from_secs(1),
        }
    }

    /// An immediate eviction caused by node pressure.
    pub fn under_pressure(message: String) -> Eviction {
        Eviction { is_disruption: true, ..Eviction::immediate(message) }
    }

    /// The eviction of a pod whose resources a critical pod needs.
    pub fn preemption(pod: &Pod) -> Eviction {
        let message = "Preempted in order to admit critical pod".to_owned();
        Eviction {
            message,
            is_disruption: true,
            reason: "Preempting",
            grace_period: pod.grace_period(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Volumes {
    /// Not set up yet.
    #[default]
    Pending,
    /// All volumes are set up.
    Ready,
    /// A volume could not be set up.
    Failed(Failure),
}

/// A failed attempt, and the delay before the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason for the container's status, such as `ErrImagePull`.
    pub reason: &'static str,
    /// What went wrong.
    pub message: String,
    pub at: Timestamp,
    /// How long to wait.
    pub delay: Duration,
}

/// How long the status shows a failed pull as an error before it shows its back-off.
const ERROR_SHOWN_FOR: SignedDuration = SignedDuration::from_secs(2);

impl Failure {
    /// The failure after another one. The delay doubles, between `first` and `limit`.
    pub fn after(
        before: Option<&Failure>,
        reason: &'static str,
        message: String,
        at: Timestamp,
        (first, limit): (Duration, Duration),
    ) -> Failure {
        let delay = before.map_or(first, |before| (before.delay * 2).clamp(first, limit));
        Failure { reason, message, at, delay }
    }

    /// When the next attempt may start.
    pub fn retry_at(&self) -> Timestamp {
        self.at.checked_add(self.delay).unwrap_or(Timestamp::MAX)
    }

    /// When the status shows the back-off instead of the error.
    pub fn backoff_shown_at(&self) -> Timestamp {
        self.at.checked_add(ERROR_SHOWN_FOR).unwrap_or(Timestamp::MAX)
    }
}

/// An operation of a worker. At most one of each runs at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Setting up volumes.
    PrepareVolumes,
    RefreshVolumes,
    CreateSandbox,
    /// Stopping a sandbox, by id.
    StopSandbox(String),
    /// Pulling the image of a container, creating and starting it, by name.
    Start(String),
    /// Stopping a container, by id.
    Kill(String),
    /// Changing the resources of running containers.
    Resize,
    /// Removing dead containers and sandboxes.
    Collect,
    /// Undoing the preparation of the terminated pod's claims.
    UnprepareClaims,
    /// Removing the volumes of the terminated pod.
    ReleaseVolumes,
    /// Removing everything of the terminated pod.
    TearDown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeResults {
    /// Whether the last probe of each type succeeded; absent before the first result.
    pub by_kind: BTreeMap<ProbeKind, bool>,
}

impl WorkerState {
    /// Records an eviction, unless an earlier one ends sooner.
    pub fn evict(&mut self, eviction: Eviction, now: Timestamp) {
        let earlier = self.evicted.as_ref().zip(self.evicted_at);
        let left = earlier.map(|(one, at)| one.grace_period.saturating_sub(elapsed(at, now)));
        if left.is_none_or(|left| eviction.grace_period < left) {
            self.evicted = Some(eviction);
            self.evicted_at = Some(now);
        }
    }

    /// Returns whether the pod is being stopped as part of a node shutdown.
    pub fn ends_with_node(&self) -> bool {
        self.evicted.as_ref().is_some_and(|eviction| eviction.reason == SHUTDOWN_REASON)
    }

    /// Increases the back-off of an exited container that is restarting. A changed image resets the
    /// back-off.
    pub fn count_restart(
        &mut self,
        pod: &Pod,
        runtime: &PodRuntimeStatus,
        name: &str,
        now: Timestamp,
        backoff_limit: Duration,
    ) {
        let Some(ended) = runtime.latest(name).filter(|latest| latest.is_exited()) else { return };
        let is_changed = pod.container(name).is_some_and(|spec| ended.settings.is_outdated(&spec));
        // A stop for a resize is not a crash. `resized` also lists containers that were stopped for
        // an image change.
        if runtime.resized.contains(&ended.id) && !is_changed {
            return;
        }
        let before = self.backoffs.get(&ended.name).copied().filter(|_| !is_changed);
        let finished = ended.finished_at.unwrap_or(ended.created_at);
        let backoff = CrashBackoff::after_start(before, finished, now, backoff_limit);
        self.backoffs.insert(ended.name.clone(), backoff);
    }

    /// The initial state, with probe results from the reported status, so that a restart of the
    /// kubelet does not make pods unready.
    pub fn new(pod: &Pod) -> WorkerState {
        let mut state = WorkerState { resize: Resize::restore(pod), ..WorkerState::default() };
        let status = pod.status.clone().unwrap_or_default();
        let init = status.init_container_statuses.unwrap_or_default();
        for status in init.into_iter().chain(status.container_statuses.unwrap_or_default()) {
            let Some((_, id)) = status.container_id.as_deref().and_then(|id| id.split_once("://"))
            else {
                continue;
            };
            let results = state.probe_results.entry(id.to_owned()).or_default();
            if status.started == Some(true) {
                results.by_kind.insert(ProbeKind::Startup, true);
            }
            if status.ready {
                results.by_kind.insert(ProbeKind::Readiness, true);
            }
        }
        state
    }

    /// Clears the failures of containers whose spec has changed, so that a corrected image is
    /// pulled at once.
    pub fn forget_failures_of_changed_containers(&mut self, before: &Pod, now: &Pod) {
        self.failures.retain(|name, _| before.container(name) == now.container(name));
    }

    pub fn probe_result(&self, container_id: &str, kind: ProbeKind) -> Option<bool> {
        self.probe_results.get(container_id)?.by_kind.get(&kind).copied()
    }

    pub fn is_in_flight(&self, operation: &Operation) -> bool {
        self.in_flight.contains(operation)
    }
}
