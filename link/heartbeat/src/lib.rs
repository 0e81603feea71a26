//! Heartbeats of nodes, and what servers conclude when they stop.

pub mod agent;
pub mod detector;
mod fault;
pub mod fencing;
pub mod probe;
pub mod progress;
mod reachability;
pub mod wire;
mod work;

pub use fault::{Fault, repels_traffic};
pub use reachability::{MissingNodes, NodeReachability};
pub use work::{ImpairedNodes, Impairment, Lag, WorkTracker};
