//! Gateway API 1.6: what nodes serve, what the leader reports, and what nodes may read.
//!
//! All three come from [`Gateways`], which is computed from the objects other than routes. Each
//! route is then translated or judged by itself, so one changed route costs one route's work.

mod attachment;
mod backends;
mod cluster;
mod conflicts;
mod filters;
mod gateways;
mod guards;
mod listener;
mod matches;
mod merged;
mod misplaced_guards;
mod permissions;
mod policies;
mod problem;
mod rules;
mod status;
#[cfg(test)]
mod tests;
mod translation;
pub mod types;
pub mod watches;

pub use cluster::{Addresses, Cluster, GATEWAY_NAME_LABEL, Objects, Transport, service_key};
pub use gateways::{Accepted, Gateways, Readable};
pub use status::{Definitions, Report, Usage, class_status};
pub use translation::Translated;
pub use types::{CLASS, CONTROLLER, GROUP};
