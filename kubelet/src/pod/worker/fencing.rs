//! What the worker does when the guard has stopped its pod.

use kontiki_api::Object;

use super::Worker;
use crate::{pod::worker_state::Volumes, volumes::MountedVolumes};

impl Worker {
    /// Makes a stopped pod begin with its volumes again. Returns false until those are cut: a final
    /// phase would let a controller replace the pod.
    pub(super) fn follow_guard(&mut self) -> bool {
        if self.state.volumes == Volumes::Ready && self.context.fencing.has_tripped(self.pod.uid())
        {
            self.state.volumes = Volumes::Pending;
            self.mounted = MountedVolumes::default();
            self.cancel_waiting_operations();
        }
        !self.context.fencing.is_cutting(&self.pod)
    }
}
