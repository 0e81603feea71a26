//! Ingress, served by the nodes themselves: HTTP requests from outside reach the pods of a Service
//! by host and path.
//!
//! ```text
//! Ingress, IngressClass, Service -> plan -> routes -.
//! EndpointSlice -> endpoints -> backends ------------+-> proxy: request -> route -> endpoint
//! TLS Secrets -> certificates -> listener ----------'
//! ```
//!
//! [`plan`] and [`endpoints`] are pure functions. [`service`] watches the objects and replaces what
//! the proxy reads, so open connections follow each change.

mod access_log;
mod backend;
mod body;
mod certificates;
mod client_body;
mod connection;
mod current;
mod deadline;
pub mod endpoints;
mod error_response;
mod escaping;
mod failure;
mod forwarded;
pub mod handover;
mod http1;
mod http2;
mod linger;
mod listener;
mod live_target;
mod metrics;
mod observed;
mod plain;
pub mod plan;
mod ports;
mod proxy;
mod request;
pub mod routes;
mod secrets;
pub mod service;
mod threads;
mod upgrade;
mod upstream;
mod usage;
mod when_woken;

pub use observed::Objects;
pub use service::{Destination, Options, Service};
pub use usage::Usage;

#[cfg(test)]
mod tests;
