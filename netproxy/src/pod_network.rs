//! How the pods of different nodes reach each other: by routes where two nodes share a segment, and
//! through tunnels elsewhere.
//!
//! ```text
//! Nodes -> peers ----------------+-> plan -> tunnels: netlink
//! kernel: interfaces -> uplink --'     |---> routes: netlink
//!                                      |---> rules: nft
//!                                      '---> MTU of new pods (kubelet), annotations of the Node
//! ```
//!
//! Both nodes of a pair must choose the same path, because strict reverse path filters drop packets
//! that arrive on a different interface than replies would leave by. So each node lists its
//! connected networks in an annotation, and two nodes share a segment only if each is in a network
//! of the other. Likewise, a node whose probes find a broken route reports it in an annotation, and
//! both nodes then switch to the tunnel.

mod condition;
mod hop_limits;
mod link_changes;
mod mode;
mod peer;
mod plan;
mod probe;
mod rules;
mod service;
mod tunnel;
mod uplink;
mod vxlan;
mod wireguard;

pub use kontiki_api::pod_network::Mode;

pub use self::service::{Options, Service};
pub(crate) use self::{
    hop_limits::OTHERS_HOP_LIMIT,
    mode::follow as follow_mode,
    peer::{NETWORKS_ANNOTATION, NO_NETWORKS},
};

/// The annotations that a node reads of other Nodes.
pub const PEER_ANNOTATIONS: [&str; 3] =
    [NETWORKS_ANNOTATION, peer::KEY_ANNOTATION, peer::DROPPED_ANNOTATION];
