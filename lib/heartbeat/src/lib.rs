//! Heartbeats of nodes, and what servers conclude when they stop.

pub mod detector;
pub mod fencing;
pub mod probe;
mod verdict;

pub use verdict::{Verdict, Verdicts};
