//! Aggregated API servers: versions of groups that an APIService gives to a Service.
//!
//! ```text
//! APIServices in the cache -> Servers (by group and version) -> forward: requests of clients
//!                                        |
//!                                        +-> probe: is it available, which resources does it have
//! ```
//!
//! Each API server probes each aggregated one for its own discovery documents. The one whose member
//! leads the store also writes the APIServices' status (`sync::aggregated_servers`). What an
//! aggregated server does or leaves undone concerns requests of its own group only: they are outside
//! of priority and fairness and have limits of their own.

pub(crate) mod availability;
pub(crate) mod client_ca;
pub(crate) mod discovered;
pub(crate) mod endpoint;
pub(crate) mod forward;
mod identity;
pub(crate) mod local;
pub(crate) mod openapi;
pub(crate) mod probe;
pub(crate) mod servers;

pub(crate) use probe::Network;
pub(crate) use servers::{Aggregated, Servers};

/// The group of APIServices.
pub(crate) const GROUP: &str = "apiregistration.k8s.io";
pub(crate) const RESOURCE: &str = "apiservices";
