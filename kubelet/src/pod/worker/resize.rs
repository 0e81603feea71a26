//! Resizes of the worker's pod: allocation, results, events.

use std::sync::Arc;

use jiff::Timestamp;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::{PodExt, is_terminal};

use super::{PULL_RETRY, Worker};
use crate::{
    node::allocation,
    pod::{
        operations::OperationResult,
        resize::{DEFERRED, Progress, details, with_allocation},
        worker_state::Failure,
    },
};

impl Worker {
    /// Allocates the resources in the pod's spec if they have changed and the node has them.
    pub(super) fn allocate_resize(&mut self) {
        let resize = &mut self.state.resize;
        let allocated = with_allocation(&self.desired, &resize.allocated);
        let is_ending = self.desired.is_deleting() || is_terminal(self.desired.phase());
        if is_ending || Arc::ptr_eq(&allocated, &self.desired) {
            resize.pending = None;
            allocation::forget(&self.context, self.pod.uid());
            return;
        }
        let generation = self.desired.metadata.generation;
        match allocation::allocate(&self.context, &self.inbox, &allocated, &self.desired) {
            Ok(allocated) => {
                resize.allocated = allocated;
                resize.pending = None;
                resize.progress = Some(Progress { generation, ..Progress::default() });
                self.pod = self.desired.clone();
                let message = details(&self.pod, generation, None);
                let message = format!("Pod resize started: {message}");
                self.context.node.event(&self.pod, None, "ResizeStarted", &message);
            }
            Err(refusal) => {
                let before = resize.pending.replace(refusal.clone());
                let is_known = before.is_some_and(|before| {
                    before.reason == refusal.reason && before.generation == refusal.generation
                });
                if is_known {
                    return;
                }
                let message = details(&self.desired, generation, Some(&refusal.message));
                let message = format!("Pod resize {}: {message}", refusal.reason);
                let event =
                    if refusal.reason == DEFERRED { "ResizeDeferred" } else { "ResizeInfeasible" };
                self.context.node.warning(&self.pod, None, event, &message);
            }
        }
    }

    /// Records the result of an update of running containers.
    pub(super) fn handle_resize_result(&mut self, outcome: OperationResult, now: Timestamp) {
        let resize = &mut self.state.resize;
        let Some(progress) = &mut resize.progress else { return };
        let generation = progress.generation;
        match outcome {
            OperationResult::Resized { applied, is_last } => {
                progress.has_room = true;
                progress.failure = None;
                resize.record_update(applied, is_last);
                // The spec may have changed again meanwhile.
                if is_last && resize.is_applied() {
                    resize.progress = None;
                    let message = details(&self.pod, generation, None);
                    let message = format!("Pod resize completed: {message}");
                    self.context.node.event(&self.pod, None, "ResizeCompleted", &message);
                    allocation::retry_deferred(&self.context);
                }
            }
            OperationResult::Failed { reason, message } => {
                let before = progress.failure.take();
                if before.as_ref().is_none_or(|before| before.message != message) {
                    let details = details(&self.pod, generation, Some(&message));
                    let text = format!("Pod resize error: {details}");
                    self.context.node.warning(&self.pod, None, reason, &text);
                }
                let failure = Failure::after(before.as_ref(), reason, message, now, PULL_RETRY);
                progress.failure = Some(failure);
            }
            _ => {}
        }
    }
}
