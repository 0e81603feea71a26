//! Confirms that no node sends requests to a terminating pod any more, before the pod gets its stop
//! signal.
//!
//! ```text
//! the pod's agent -- Ask --> a server <-- Report -- all live agents
//!                 <- Confirmed --
//! ```
//!
//! Agents report by themselves, so a pod causes no message to other nodes. Only a node without a
//! report, such as one of release 0.3.0, gets a `Check` for each pod, and answers with `Free`.
//!
//! Messages travel on channels of the tunnels, and all state is in memory. There is no negative
//! response: after any failure, the end of [`Withdrawal::patience`] ends the wait.

mod agent;
mod ended;
mod endpoints;
mod patience;
mod reporter;
mod server;
mod wire;

pub use self::{
    agent::{Agent, Withdrawal},
    reporter::Reporter,
    server::{Cluster, Server},
    wire::{CHANNEL, REPORT_CHANNEL},
};

#[cfg(test)]
mod tests;
