//! The kernel's routes to pods and nodes.
//!
//! They have their own protocol number, so that stale ones of removed nodes or earlier processes can be
//! found and deleted. Packets of the node's own pods also use the table of the same number, which leads
//! to other nodes through the tunnel:
//!
//! ```text
//! pod -> pod of a node behind the tunnel    main table    10.42.1.0/24 -> tunnel
//! node -> the same pod                      main table    with the node's address as source
//! the pod's answer to the node              pods' table   10.99.0.11 -> tunnel
//! ```
//!
//! Outside of the tunnel, the network would have to know the answer's source. Only packets with the mark
//! [`TUNNEL_MARK`] use the pods' table, so that answers to what came outside of the tunnel, through a
//! NodePort, go back the same way. A strict reverse path filter would drop such requests otherwise.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;

/// The bit of the packet mark that lets packets of pods use their table. Kubernetes uses 0x4000 and
/// 0x8000, CNI's plugin for host ports 0x2000.
pub(crate) const TUNNEL_MARK: u32 = 0x1000;

/// The device of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Device {
    /// VXLAN in IPv4 packets.
    Vxlan4,
    /// VXLAN in IPv6 packets.
    Vxlan6,
    Wireguard,
}

impl Device {
    pub const ALL: [Device; 3] = [Device::Vxlan4, Device::Vxlan6, Device::Wireguard];

    /// The name in the kernel.
    pub fn name(self) -> &'static str {
        match self {
            Device::Vxlan4 => "kontiki-vxlan",
            Device::Vxlan6 => "kontiki-vxlan6",
            Device::Wireguard => "kontiki-wg",
        }
    }
}

/// A table of routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// For all packets.
    Main,
    /// Only for packets of the node's own pods.
    Pods,
}

/// Where a route leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// A node on the same segment.
    Node(IpAddr),
    Tunnel {
        device: Device,
        /// The neighbour on the device, if it has neighbours.
        gateway: Option<IpAddr>,
        /// The source of the node's own packets.
        source: Option<IpAddr>,
    },
    /// Nowhere: the sender gets an error.
    Unreachable,
}

/// The kernel's routes, and the sources of packets that use the pods' table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// Next hops by table and destination.
    pub hops: BTreeMap<(Table, IpNet), Hop>,
    /// The node's own pod ranges, if the pods' table has routes.
    pub pods: Vec<IpNet>,
    /// The node's addresses, if its marked packets of replicated volumes use that table too.
    pub own: Vec<IpAddr>,
}

impl Routes {
    /// Returns whether pods of other nodes may be reached only through WireGuard.
    pub(crate) fn are_encrypted(&self) -> bool {
        let is_safe = |hop: &Hop| {
            matches!(hop, Hop::Unreachable | Hop::Tunnel { device: Device::Wireguard, .. })
        };
        self.hops.values().any(|hop| *hop == Hop::Unreachable) && self.hops.values().all(is_safe)
    }

    /// Without the routes through a device.
    pub fn without(mut self, unusable: Device) -> Routes {
        self.hops
            .retain(|_, hop| !matches!(hop, Hop::Tunnel { device, .. } if *device == unusable));
        self
    }
}
