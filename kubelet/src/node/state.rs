//! What the node's loops have found out about its health. A change that the Node's conditions show
//! requests an update of its status.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::StatusTrigger;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::pressure::{Condition, Pressure, Threshold};

#[derive(Default)]
pub struct NodeState {
    status: StatusTrigger,
    is_new: bool,
    is_runtime_ready: AtomicBool,
    is_shutting_down: AtomicBool,
    pressure: Mutex<Pressure>,
    relisted_at: Mutex<Option<Instant>>,
}

impl NodeState {
    pub fn new(status: StatusTrigger, is_new: bool) -> NodeState {
        NodeState { status, is_new, ..NodeState::default() }
    }

    /// Whether no kubelet has run pods with this data directory before.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    pub fn is_runtime_ready(&self) -> bool {
        self.is_runtime_ready.load(Ordering::SeqCst)
    }

    pub fn set_runtime_ready(&self) {
        self.is_runtime_ready.store(true, Ordering::SeqCst);
        self.status.request_update();
    }

    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::SeqCst)
    }

    /// Returns whether that is a change.
    pub(super) fn set_shutting_down(&self, on: bool) -> bool {
        self.report(self.is_shutting_down.swap(on, Ordering::SeqCst) != on)
    }

    /// Returns whether the conditions have changed.
    pub(super) fn update_pressure(
        &self,
        met: &[Threshold],
        now: Timestamp,
        transition_period: Duration,
    ) -> bool {
        self.report(self.pressure.lock().update(met, now, transition_period))
    }

    pub fn pressure_conditions(&self) -> BTreeSet<Condition> {
        self.pressure.lock().conditions()
    }

    /// Why the node's pressure keeps a new pod out, if it does.
    pub fn rejection_message(&self, pod: &Pod) -> Option<String> {
        self.pressure.lock().rejection_message(pod)
    }

    /// Records that the periodic list of all containers begins, and returns when the last one did.
    pub(super) fn start_relist(&self, now: Instant) -> Option<Instant> {
        self.relisted_at.lock().replace(now)
    }

    pub fn since_relist(&self) -> Duration {
        self.relisted_at.lock().map(|at| at.elapsed()).unwrap_or_default()
    }

    fn report(&self, is_changed: bool) -> bool {
        if is_changed {
            self.status.request_update();
        }
        is_changed
    }
}
