//! The node's health, as observed by its background loops. A change that affects the Node's
//! conditions triggers a status update.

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

use super::pressure::{Condition, Pressure, Signal, Threshold};

#[derive(Default)]
pub struct NodeState {
    status: StatusTrigger,
    is_new: bool,
    is_runtime_ready: AtomicBool,
    has_applied_labels: AtomicBool,
    is_shutting_down: AtomicBool,
    pressure: Mutex<Pressure>,
    relisted_at: Mutex<Option<Instant>>,
}

impl NodeState {
    pub fn new(status: StatusTrigger, is_new: bool) -> NodeState {
        NodeState { status, is_new, ..NodeState::default() }
    }

    /// Returns whether no kubelet has run pods with this data directory before.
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

    /// Returns whether the configured labels were written to the Node since this kubelet started.
    pub fn has_applied_labels(&self) -> bool {
        self.has_applied_labels.load(Ordering::SeqCst)
    }

    pub(super) fn set_applied_labels(&self) {
        self.has_applied_labels.store(true, Ordering::SeqCst);
    }

    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::SeqCst)
    }

    /// Records whether the node is shutting down. Returns whether the value has changed.
    pub(super) fn set_shutting_down(&self, on: bool) -> bool {
        self.report(self.is_shutting_down.swap(on, Ordering::SeqCst) != on)
    }

    /// Updates the pressure conditions from the eviction thresholds that are met. Returns whether
    /// the conditions have changed.
    pub(super) fn update_pressure(
        &self,
        met: &[Threshold],
        now: Timestamp,
        transition_period: Option<Duration>,
    ) -> bool {
        self.report(self.pressure.lock().update(met, now, transition_period))
    }

    pub(super) fn record_eviction(&self, signal: Signal, usage: u64, capacity: u64) {
        self.pressure.lock().record_eviction(signal, usage, capacity);
    }

    pub(super) fn record_disk_suspect(&self) {
        self.pressure.lock().record_suspect();
    }

    pub fn pressure_conditions(&self) -> BTreeSet<Condition> {
        self.pressure.lock().conditions()
    }

    /// Returns the message for rejecting a new pod because of node pressure, or `None` if the pod
    /// is admitted.
    pub fn rejection_message(&self, pod: &Pod) -> Option<String> {
        self.pressure.lock().rejection_message(pod)
    }

    /// Records the start of the periodic listing of all containers, and returns the start time of
    /// the previous listing.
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
