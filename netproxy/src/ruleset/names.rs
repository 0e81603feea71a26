//! Names of the table's chains and maps, and the syntax of their elements.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use crate::plan::{ClientScope, Endpoint, Family, Frontend, Masquerade, Protocol};

/// A group of maps and chains. There is one for each type of key, client scope and address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Group {
    /// Whether keys contain only a port, for node ports.
    pub is_node_port: bool,
    pub scope: ClientScope,
    pub family: Family,
}

impl Group {
    pub fn all() -> impl Iterator<Item = Group> {
        let scopes = [ClientScope::All, ClientScope::Cluster];
        Family::ALL.into_iter().flat_map(move |family| {
            scopes.into_iter().flat_map(move |scope| {
                [false, true].map(|is_node_port| Group { is_node_port, scope, family })
            })
        })
    }

    /// The group that a frontend's elements are in.
    pub fn new(frontend: Frontend, scope: ClientScope) -> Group {
        let is_node_port = matches!(frontend, Frontend::NodePort { .. });
        Group { is_node_port, scope, family: frontend.family() }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.scope == ClientScope::Cluster { "c" } else { "" };
        let kind = if self.is_node_port { "node" } else { "svc" };
        let family = if self.family == Family::V4 { "4" } else { "6" };
        write!(f, "{scope}{kind}{family}")
    }
}

/// A map or set with elements of services, endpoints or nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Map {
    /// Frontend to the chain that picks an endpoint.
    Dispatch(Group),
    /// Frontend to the endpoint in one slot.
    Endpoint(Group, u16),
    /// Frontend with session affinity to the chain of a slot, if the slot has an endpoint.
    Occupied(Group, u16),
    /// Frontend without endpoints to the chain that rejects or drops.
    Refusal(Group),
    /// Endpoints of this node, each paired with itself.
    Hairpin(Family),
    /// Addresses of the cluster's nodes.
    Nodes(Family),
    /// Addresses of load balancers that are on no interface.
    Balancers(Family),
    /// Frontends with source ranges.
    Restricted(Family),
    /// Frontends with each of their source ranges.
    Sources(Family),
}

impl fmt::Display for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |family: &Family| if *family == Family::V4 { '4' } else { '6' };
        match self {
            Map::Dispatch(group) => write!(f, "{group}"),
            Map::Endpoint(group, slot) => write!(f, "{group}_ep{slot}"),
            Map::Occupied(group, slot) => write!(f, "{group}_occupied{slot}"),
            Map::Refusal(group) => write!(f, "{group}_refusal"),
            Map::Hairpin(family) => write!(f, "hairpin{}", digit(family)),
            Map::Nodes(family) => write!(f, "nodes{}", digit(family)),
            Map::Balancers(family) => write!(f, "balancers{}", digit(family)),
            Map::Restricted(family) => write!(f, "restricted{}", digit(family)),
            Map::Sources(family) => write!(f, "sources{}", digit(family)),
        }
    }
}

/// A chain that map elements refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Chain {
    /// Picks one of the first `count` slots.
    Pick {
        /// The group of the slots.
        group: Group,
        /// Whether the client's address is replaced.
        masquerade: Masquerade,
        /// Slots in use.
        count: u16,
    },
    /// Picks the slot that the client has affinity to, or any used one of the first `span`.
    Sticky {
        /// The group of the slots.
        group: Group,
        /// Whether the client's address is replaced.
        masquerade: Masquerade,
        /// Slots to choose from; some are empty.
        span: u16,
    },
    /// Records the client's affinity to a slot, and goes to its endpoint.
    StickySlot {
        /// The group of the slot.
        group: Group,
        /// The timeout of the affinity in seconds.
        timeout: u64,
        slot: u16,
    },
    /// Rejects packets with an error to the sender.
    Reject,
    Drop,
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = |masquerade: &Masquerade| match masquerade {
            Masquerade::Always => 'm',
            Masquerade::OutsideCluster => 'o',
            Masquerade::Never => 'n',
        };
        match self {
            Chain::Pick { group, masquerade, count } => {
                write!(f, "{group}_{}_{count}", letter(masquerade))
            }
            Chain::Sticky { group, masquerade, span } => {
                write!(f, "{group}_sticky_{}_{span}", letter(masquerade))
            }
            Chain::StickySlot { group, timeout, slot } => {
                write!(f, "{group}_sticky{timeout}_slot{slot}")
            }
            Chain::Reject => f.write_str("refuse"),
            Chain::Drop => f.write_str("silence"),
        }
    }
}

/// The key of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Key {
    /// Address, protocol and port, or only protocol and port.
    Frontend(Frontend),
    Address(IpAddr),
    /// An address as source and destination.
    AddressPair(IpAddr),
    /// A frontend and a range of its clients.
    Source(Frontend, IpNet),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Frontend(Frontend::Address { address, protocol, port }) => {
                write!(f, "{address} . {} . {port}", protocol.name())
            }
            Key::Frontend(Frontend::NodePort { protocol, port, .. }) => {
                write!(f, "{} . {port}", protocol.name())
            }
            Key::Address(address) => write!(f, "{address}"),
            Key::AddressPair(address) => write!(f, "{address} . {address}"),
            Key::Source(frontend, range) => write!(f, "{} . {range}", Key::Frontend(*frontend)),
        }
    }
}

/// The value of an element; sets have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Value {
    /// A member of a set.
    Member,
    /// The next chain.
    Goto(Chain),
    /// The new destination.
    Endpoint(Endpoint),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Member => Ok(()),
            Value::Goto(chain) => write!(f, " : goto {chain}"),
            Value::Endpoint(Endpoint { address, port }) => write!(f, " : {address} . {port}"),
        }
    }
}

/// All protocols with ports, as the elements of a set.
pub(super) fn all_protocols() -> String {
    [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].map(Protocol::name).join(", ")
}
