//! Enforces NetworkPolicies for the pods of this node.
//!
//! Everything is decided by pure functions: [`spec`] reads a policy, [`Cluster`] has what policies
//! need to know of pods and namespaces, and [`Table`] computes the smallest nftables transaction.
//! [`service`] applies the transactions, and asks the feed for the pods of other nodes that the rules
//! allow. Without any policy there is no table.
//!
//! ```text
//!   to4      10.42.0.2 : goto to4-1       to4-1    ip saddr @pods4-7 tcp . 80  return
//!            10.42.0.3 : return                    goto denied
//!   pods4-7  10.42.1.9, 10.42.2.4
//! ```
//!
//! One look-up leads from the address of a local pod to the chain with its rules. Pods with the same
//! rules share the chain, and rules with the same peers share the set of their addresses. So neither
//! the cost of a packet nor that of a change depends on the number of policies.
//!
//! Packets are judged after the service proxy has replaced their destination. Replies pass, every
//! other packet is judged, so a new policy also applies to open connections.

mod address_range;
mod cluster;
pub(crate) mod hollow;
mod members;
mod observed;
mod pod;
mod proxy;
mod remote;
mod rules;
mod service;
mod spec;
mod table;

pub use self::{
    cluster::{Cluster, Direction},
    members::PeerSet,
    observed::Observed,
    pod::{LabelText, NamedPort, PodInfo},
    proxy::Proxy,
    service::Service,
    table::{TABLE, Table},
};
