//! The node's side of fencing: pods that ask for it stop, and write nothing more, when the servers'
//! promises run out.
//!
//! The [`guard`] does that in a process of its own. The [`Supervisor`] keeps it running and gives it
//! the deadline. `cuts` decides how the way to a volume is cut, and [`Fencing`] takes pods through
//! their states and writes the `condition` by which the cluster may replace them.
//!
//! Invariant: while a pod's condition is true, or a write that makes it so can still succeed, either
//! the guard holds the pod, or the pod has no process and nothing left to write to its volumes.

mod condition;
mod cuts;
pub mod guard;
mod pods;
mod supervisor;

use std::io;

pub use kontiki_heartbeat::fencing::{BootTime, Deadlines};
pub use pods::Fencing;
pub use supervisor::{Supervisor, state_directory};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the guard cannot be used")]
    Guard(#[from] io::Error),
    #[error("the guard is still stopping the pod: {0}")]
    Stopping(String),
    #[error("no majority of the servers answers this node's heartbeats")]
    NoPromise,
    #[error("the pod is deleted")]
    Deleted,
    #[error("no API server responds")]
    Timeout,
    #[error("the volume {name} cannot be used")]
    Volume { name: String, source: io::Error },
    #[error(transparent)]
    Api(#[from] Box<kontiki_client::Error>),
    #[error(transparent)]
    Unmount(#[from] Box<kontiki_kubelet_volumes::Error>),
}
