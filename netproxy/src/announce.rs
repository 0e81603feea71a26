//! Announces addresses of load balancers on the node's networks.
//!
//! One node answers ARP and NDP requests for an address ([`packet`], [`link`]) and forwards what it
//! receives, as the proxy's rules say. The address is on no interface: so the node's own services
//! are not reachable under it, and if this process dies, nothing goes on to answer.
//!
//! The leading server chooses the node ([`leader`]) from those that send it a report every
//! [`REPORT_INTERVAL`] ([`reports`]). Servers need only a few such nodes, and let the others rest. A
//! node that is cut off from the servers keeps its addresses until it hears another one announce
//! them ([`state`]).
//!
//! ```text
//! proxy: rules are in the kernel ─> offers ─> reports ─> leader
//!                                                              │
//! link: requests of clients ─> answers <─ held addresses <─────┘
//! ```

pub mod announcer;
pub mod departure;
mod former_holders;
mod forwarding;
pub mod interfaces;
pub mod leader;
pub(crate) mod link;
pub(crate) mod offers;
pub mod packet;
pub mod reports;
mod resting;
pub mod state;
pub mod transport;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Time between the reports of a node.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The channel of the tunnels on which servers take reports. They answer each one.
pub const CHANNEL: &str = "announcements";

/// The path at which servers take reports from nodes without that channel.
pub const PATH: &str = "/kontiki/v1/announcements";

/// What a node sends to every server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncementReport {
    /// Addresses that the node can announce.
    pub offered: BTreeSet<IpAddr>,
    /// Addresses that the node currently announces.
    pub held: BTreeSet<IpAddr>,
    /// The addresses whose open connections a stopping node keeps serving. Set only in the node's
    /// last report.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leaving: Drains,
    /// How long the node's rules may have been out of date. Nodes of release 0.3.0 do not say.
    #[serde(default, rename = "rulesAgeMs", skip_serializing_if = "Option::is_none")]
    pub rules_age_ms: Option<u32>,
    /// Whether the server has got this report as a request, not on a tunnel.
    #[serde(skip)]
    pub is_request: bool,
}

/// A node that has given up an address of the pool, but still serves the open connections to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainingNode {
    /// The node's own address in the network of the pool.
    pub address: IpAddr,
    /// How much longer the node serves the connections.
    pub seconds: u64,
}

/// Draining nodes, by the address of the pool that they have given up.
pub type Drains = BTreeMap<IpAddr, DrainingNode>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncementResponse {
    /// The Raft term in which the server leads; `None` if it does not.
    pub term: Option<u64>,
    /// What the node has to announce, if the server leads.
    pub addresses: BTreeSet<IpAddr>,
    /// The former holders to which the node has to forward packets of unknown connections.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub forward: Drains,
    /// How long the node need not report to this server, unless its addresses change.
    #[serde(default, rename = "restMs", skip_serializing_if = "Option::is_none")]
    pub rest_ms: Option<u32>,
}
