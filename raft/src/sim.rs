//! Simulates whole clusters in one process, on one thread, with simulated disks, network and clock.
//! A seed determines everything: runs with the same seed leave the same trace, byte for byte.
//!
//! ```text
//! run      one run: start a cluster, inject faults, heal, check
//! world    hosts and their processes                  gate     pauses and kills processes
//! disk     loses what was not synced                  network  delays, reorders, loses, partitions
//! clients  requests and watches                       faults   fault injection
//! history  what clients and watches observed           check    verifies the history
//! entropy  deterministic randomness                   trace    log of all events
//! ```
//!
//! The members run the product's code, including openraft: only [`crate::environment`] is replaced.
//! `KONTIKI_SIM_SEEDS=from..to` runs other seeds than CI does. A failure prints its seed, which
//! reproduces it.

mod action;
mod check;
mod clients;
mod dice;
mod disk;
mod entropy;
mod faults;
mod gate;
mod history;
mod model;
mod network;
mod run;
mod runtime;
mod tests;
mod trace;
mod world;

use self::runtime::mutation;
pub(crate) use self::{
    gate::{Gate, start_worker},
    runtime::{is_mutated, is_running},
};

/// A deliberate defect that the checker has to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    /// The disk reports a sync before it is complete.
    LyingSync,
    /// Linearizable reads do not ask the leader.
    StaleReads,
    /// Identities of proposals are ignored.
    Forgetful,
}
