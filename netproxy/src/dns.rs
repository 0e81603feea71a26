//! The DNS server of a node, which implements the Kubernetes DNS specification 1.1.
//!
//! [`zone`] resolves cluster names from the observed state (pure). [`server`] handles queries over
//! UDP and TCP. [`upstream`] forwards other names to the node's resolvers, or to those in
//! [`settings`]. [`fallback`] lets other nodes answer while this one does not.

mod cache;
pub mod fallback;
mod lookup;
mod message;
pub(crate) mod removal;
pub mod server;
pub mod settings;
pub(crate) mod takeover;
pub mod upstream;
pub mod zone;
