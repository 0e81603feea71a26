//! Types that the plan and the ruleset share.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use ipnet::IpNet;

/// The node that a plan is for.
#[derive(Clone, Copy, Debug)]
pub struct LocalNode<'a> {
    pub name: &'a str,
    /// Its zone, if it has one.
    pub zone: Option<&'a str>,
    pub addresses: &'a [IpAddr],
    /// The ports at which its own processes listen.
    pub listening: &'a BTreeSet<Port>,
}

pub type Port = (Protocol, u16);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub const ALL: [Family; 2] = [Family::V4, Family::V6];

    pub fn from_address(address: IpAddr) -> Family {
        match address {
            IpAddr::V4(_) => Family::V4,
            IpAddr::V6(_) => Family::V6,
        }
    }
}

/// A transport protocol of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP, the default.
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Parses the protocol of a Service port; `None` if it is unknown.
    pub fn parse(text: Option<&str>) -> Option<Protocol> {
        match text {
            None | Some("TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some("SCTP") => Some(Protocol::Sctp),
            Some(_) => None,
        }
    }

    /// Returns the protocol that has a number in IP headers.
    pub fn from_number(number: u8) -> Option<Protocol> {
        [Protocol::Tcp, Protocol::Udp, Protocol::Sctp]
            .into_iter()
            .find(|known| known.number() == number)
    }

    /// Returns the number in IP headers.
    pub fn number(self) -> u8 {
        match self {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
            Protocol::Sctp => 132,
        }
    }

    /// Returns the name in nftables. It is a keyword there, and needs no `/etc/protocols`.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        }
    }
}

/// What packets are sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Frontend {
    /// A port of one address.
    Address { address: IpAddr, protocol: Protocol, port: u16 },
    /// A port on every address of the node.
    NodePort {
        /// The family of the addresses.
        family: Family,
        protocol: Protocol,
        port: u16,
    },
}

impl Frontend {
    pub fn family(self) -> Family {
        match self {
            Frontend::Address { address, .. } => Family::from_address(address),
            Frontend::NodePort { family, .. } => family,
        }
    }

    pub fn protocol(self) -> Protocol {
        match self {
            Frontend::Address { protocol, .. } | Frontend::NodePort { protocol, .. } => protocol,
        }
    }
}

/// The clients that a route is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ClientScope {
    /// All clients without a more specific route.
    All,
    /// Pods and the node itself. These routes take precedence.
    Cluster,
}

/// Whether the endpoint sees the node's address instead of the client's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Masquerade {
    /// Always, because the response must return through this node.
    Always,
    /// Only for clients outside the cluster, which would not accept a response from a pod's
    /// address.
    OutsideCluster,
    /// Never, because the traffic policy preserves the client's address.
    Never,
}

/// A pod's address and port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Endpoint {
    pub address: IpAddr,
    pub port: u16,
}

/// What happens to packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// They are sent to one of the endpoints.
    Endpoints {
        /// At least one, sorted, without duplicates.
        endpoints: Vec<Endpoint>,
        /// Whether their source is replaced.
        masquerade: Masquerade,
        /// How long a client stays with its endpoint after its last connection.
        affinity: Option<Duration>,
    },
    /// They are rejected with an error to the sender.
    Reject,
    Drop,
}

/// A frontend with its backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// What packets are sent to.
    pub frontend: Frontend,
    pub scope: ClientScope,
    /// Where packets are sent.
    pub backend: Backend,
    /// The ranges of allowed clients; empty if all are allowed.
    pub sources: Vec<IpNet>,
    /// For UDP, the endpoints that may keep their flows: all that serve, also where new flows go to
    /// others only.
    pub serving: Vec<Endpoint>,
}
