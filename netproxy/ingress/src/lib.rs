//! Ingress and Gateway API, served by the nodes themselves: requests and connections from outside
//! reach the pods of a Service.
//!
//! ```text
//! Ingresses, by host ----.                      .-> table -----> request -> rule -> endpoint
//!                         +-> model -> resolver +
//! Gateway API, by route -'                      '-> listeners -> handshakes, streams
//! ```
//!
//! [`service`] watches the objects and swaps the proxy's configuration, so changes also apply to
//! open connections. `docs/dev/architecture/proxy.md` describes the design.

mod access;
mod access_log;
mod acme;
mod backend;
mod blocking;
mod body;
mod budget;
mod cause;
mod certificates;
mod client_body;
mod client_stream;
mod connection;
mod current;
mod datagrams;
mod deadline;
pub mod drain;
pub mod endpoints;
mod error_response;
mod escaping;
mod expiring;
mod failure;
mod filters;
mod forwarded;
pub mod handover;
mod handshake;
mod http1;
mod http2;
mod listener;
mod listeners;
mod live_target;
mod metrics;
mod named;
mod object_watches;
mod observed;
mod ports;
mod presented;
mod proxy;
mod record;
mod referenced;
mod request;
mod resolver;
pub mod service;
mod spelling;
mod stream_target;
mod streams;
mod subrequest;
mod threads;
mod unread;
mod upgrade;
mod upstream;
mod usage;
mod variables;
mod when_woken;

pub use observed::Objects;
pub use service::{Destination, LogFormat, Options, Service};
pub use usage::Usage;

#[cfg(test)]
mod tests;
