//! The status of an autoscaler.

use jiff::Timestamp;
use k8s_openapi::{
    api::autoscaling::v2::{
        HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
        MetricStatus,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};

use crate::action::Action;

/// The status while a plan is made.
pub(super) struct Status {
    updated: HorizontalPodAutoscalerStatus,
    now: Timestamp,
}

impl Status {
    pub(super) fn new(scaler: &HorizontalPodAutoscaler, now: Timestamp) -> Status {
        Status { updated: scaler.status.clone().unwrap_or_default(), now }
    }

    /// Sets a condition. Its transition time changes with its status only.
    pub(super) fn set(
        &mut self,
        type_: &str,
        holds: bool,
        reason: &str,
        message: impl Into<String>,
    ) {
        let conditions = self.updated.conditions.get_or_insert_default();
        let index = conditions.iter().position(|known| known.type_ == type_).unwrap_or_else(|| {
            let type_ = type_.to_owned();
            let new = HorizontalPodAutoscalerCondition { type_, ..Default::default() };
            conditions.push(new);
            conditions.len() - 1
        });
        let condition = &mut conditions[index];
        let status = if holds { "True" } else { "False" };
        if condition.status != status {
            condition.last_transition_time = Some(Time(self.now));
            status.clone_into(&mut condition.status);
        }
        condition.reason = Some(reason.to_owned());
        condition.message = Some(message.into());
    }

    pub(super) fn remove(&mut self, type_: &str) {
        if let Some(conditions) = &mut self.updated.conditions {
            conditions.retain(|condition| condition.type_ != type_);
        }
    }

    /// Sets the current size and the metrics.
    pub(super) fn measured(&mut self, replicas: i32, metrics: Vec<MetricStatus>) {
        self.updated.current_replicas = Some(replicas).filter(|replicas| *replicas != 0);
        self.updated.current_metrics = Some(metrics).filter(|metrics| !metrics.is_empty());
    }

    /// Sets the desired size, and the time if it changes now.
    pub(super) fn desired(&mut self, replicas: i32, changes: bool) {
        self.updated.desired_replicas = replicas;
        if changes {
            self.updated.last_scale_time = Some(Time(self.now));
        }
    }

    /// Writes the status if it changed. No resourceVersion precondition is needed, because nothing
    /// else writes the status.
    pub(super) fn write(self, scaler: &HorizontalPodAutoscaler) -> Option<Action> {
        let updated = HorizontalPodAutoscaler { status: Some(self.updated), ..scaler.clone() };
        Action::update_status(scaler, &updated).map(Action::any_version)
    }
}
