//! A flag that tells a pod's worker whether it may cancel the current operation.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Whether an operation can be dropped now. What it leaves behind goes with its pod.
#[derive(Clone, Debug, Default)]
pub struct Cancellable(Arc<AtomicBool>);

impl Cancellable {
    /// Returns whether the operation can be cancelled now.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// Allows or forbids cancelling the operation.
    pub fn set(&self, on: bool) {
        self.0.store(on, Ordering::SeqCst);
    }
}
