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
mod answer;
mod backend;
mod body;
mod certificates;
mod connection;
mod current;
mod deadline;
pub mod endpoints;
mod escaping;
mod failure;
mod forwarded;
mod http1;
mod http2;
mod linger;
mod listener;
mod live;
mod metrics;
mod observed;
mod plain;
pub mod plan;
mod ports;
mod proxy;
mod refusal;
mod request;
pub mod routes;
mod secrets;
pub mod service;
mod threads;
mod upgrade;
mod upstream;
mod when_woken;

pub use observed::Objects;
pub use service::{Destination, Options, Service};

#[cfg(test)]
mod tests;
