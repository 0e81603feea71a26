//! The feature gate `HPAScaleToZero`.
//!
//! Scaling a workload to zero by hand pauses its autoscaler. A condition tells that from a workload
//! that the autoscaler has scaled to zero, and has to bring back. Unlike upstream, the condition is
//! written first: a change of leader between the two writes would leave the workload at zero.

use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;

use super::{min_replicas, status::Status};

const CONDITION: &str = "ScaledToZero";
/// A written status does not wake the controller, so it looks again after this time.
pub(super) const RECHECK: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct ScaleToZero {
    pub is_enabled: bool,
}

impl ScaleToZero {
    /// Returns whether a workload with this number of replicas is left alone.
    pub(super) fn is_paused(self, scaler: &HorizontalPodAutoscaler, replicas: i32) -> bool {
        let can_return = min_replicas(scaler) != 0 || measures_without_pods(scaler);
        replicas == 0 && !(self.is_enabled && is_recorded(scaler) && can_return)
    }

    /// Takes back a condition that a lost write or a disabled gate has left behind.
    pub(super) fn correct(
        self,
        scaler: &HorizontalPodAutoscaler,
        keeps_pods: bool,
        status: &mut Status,
    ) {
        if !self.is_enabled {
            status.remove(CONDITION);
        } else if keeps_pods && is_recorded(scaler) {
            set_condition(false, status);
        }
    }

    /// Records that the workload gets the size `desired`. Returns whether the change has to wait
    /// until that is stored.
    pub(super) fn record(
        self,
        scaler: &HorizontalPodAutoscaler,
        desired: i32,
        status: &mut Status,
    ) -> bool {
        if !self.is_enabled {
            return false;
        }
        set_condition(desired == 0, status);
        desired == 0 && !is_recorded(scaler)
    }
}

fn is_recorded(scaler: &HorizontalPodAutoscaler) -> bool {
    let mut conditions = scaler.status.iter().flat_map(|status| &status.conditions).flatten();
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "True")
}

fn set_condition(holds: bool, status: &mut Status) {
    let (reason, message) = if holds {
        ("ScaledToZero", "the HPA controller scaled the workload to zero")
    } else {
        ("NotScaledToZero", "the HPA controller did not scale the workload to zero")
    };
    status.set(CONDITION, holds, reason, message);
}

fn measures_without_pods(scaler: &HorizontalPodAutoscaler) -> bool {
    let mut metrics = scaler.spec.metrics.iter().flatten();
    metrics.any(|metric| matches!(metric.type_.as_str(), "Object" | "External"))
}
