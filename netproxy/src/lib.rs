//! The service proxy, DNS server and routes of a node: packets to a Service's address reach one of
//! its pods, names resolve, and pods of other nodes are reachable.
//!
//! Everything is derived from three kinds of objects (Service, EndpointSlice, Node) by pure
//! functions: [`plan`] computes the routes of services on this node, [`ruleset`] the smallest
//! nftables transaction for them; [`pod_network`] and [`dns`] work likewise. [`service`] watches the
//! objects and applies the results. Applied rules stay in the kernel: they outlive this process and
//! the control plane.
//!
//! ```text
//! informers ─> observed ─┬─> plan ─> ruleset ─> nftables     (conntrack for removed UDP endpoints)
//!                        ├─> pod_network ────> netlink, nft (routes and tunnels to other nodes)
//!                        ├─> announce         (addresses of load balancers by ARP and NDP)
//!                        └─> dns (reads the state for each query)
//! ```

mod accept;
mod annotation;
pub mod announce;
pub mod command;
mod connection_limit;
pub mod conntrack;
pub mod copy_ports;
pub mod dns;
pub mod firewall;
mod forwarding;
pub mod health;
pub mod hollow;
pub mod host_ports;
pub mod listeners;
pub mod lost_servers;
mod metrics;
pub mod nftables;
pub mod observed;
pub mod plan;
pub mod pod_network;
pub mod policy;
pub mod routed;
pub mod routes;
pub mod ruleset;
pub mod service;
pub mod tables;

pub use service::{Error, Options, Service};
pub use tables::TABLES;
