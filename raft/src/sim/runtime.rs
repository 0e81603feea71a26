//! Tells whether this thread runs a simulation, and with which defect.

use std::cell::Cell;

use super::Mutation;

thread_local! {
    static RUNNING: Cell<bool> = const { Cell::new(false) };
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

/// Whether this thread runs a simulation: then no work may move to other threads.
pub(crate) fn is_running() -> bool {
    RUNNING.get()
}

/// The deliberate defect of this run.
pub(super) fn mutation() -> Option<Mutation> {
    MUTATION.get()
}

/// Whether the run has this defect.
pub(crate) fn is_mutated(mutation: Mutation) -> bool {
    MUTATION.get() == Some(mutation)
}

/// Marks this thread as running a simulation.
pub(super) fn enter(mutation: Option<Mutation>) {
    RUNNING.set(true);
    MUTATION.set(mutation);
}
