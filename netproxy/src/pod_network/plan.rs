//! Decides for each other node and address family between a route and a tunnel. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;

use super::{
    Mode,
    peer::{Peer, address},
    uplink::Uplink,
};
use crate::{
    plan::Family,
    routes::{Device, Hop, Routes, Table},
};

/// This node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Local {
    pub(super) name: String,
    pub(super) uplink: Uplink,
    /// The ranges of its pods.
    pub(super) ranges: Vec<IpNet>,
    /// The neighbours to which this node's routes do not work, according to its Node.
    pub(super) dropped: BTreeSet<IpNet>,
}

/// What the kernel and the kubelet need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) routes: Routes,
    /// The nodes behind each tunnel.
    pub(super) tunnels: BTreeMap<Device, Vec<Remote>>,
    /// The MTU of pods and tunnels; `None` leaves it to the kernel.
    pub(super) mtu: Option<u32>,
    /// The paths to probe.
    pub(super) paths: Vec<Path>,
}

/// How this node's pods reach the pods of another node, in one address family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) node: String,
    /// The first address of this node's pod range.
    pub(super) from: IpAddr,
    /// The first address of the other node's pod range.
    pub(super) to: IpAddr,
    /// The other node's address for a tunnel.
    pub(super) endpoint: Option<IpAddr>,
    pub(super) way: Way,
    /// The way that the two nodes may switch to.
    pub(super) alternative: Option<Way>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// Through the neighbour with this address.
    Route(IpAddr),
    Tunnel(Device),
    /// Plain UDP to the peer's VXLAN port, which tests the tunnel's path before the tunnel exists.
    VxlanPort {
        own: IpAddr,
        other: IpAddr,
    },
}

/// A node behind a tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remote {
    pub(super) name: String,
    /// The address that the tunnel's packets are sent to.
    pub(super) endpoint: IpAddr,
    /// Its addresses on the tunnel's device: the first one of its pod ranges, which no pod gets.
    pub(super) gateways: Vec<IpAddr>,
    /// Everything that is behind it: its pods, and its own addresses.
    pub(super) ranges: Vec<IpNet>,
    /// Its public key, for WireGuard.
    pub(super) key: Option<String>,
}

/// The network of node `local` in a cluster whose pods have addresses in `pods`.
pub(super) fn plan(mode: Mode, pods: &[IpNet], local: &Local, peers: &[Peer]) -> Plan {
    let mut plan = Plan::default();
    for peer in peers.iter().filter(|peer| peer.name != local.name) {
        connect(&mut plan, mode, local, peer);
    }
    if mode == Mode::Wireguard {
        // Otherwise packets to a node whose key is unknown would take the default route
        // unencrypted.
        let all = pods.iter().map(|range| ((Table::Main, range.trunc()), Hop::Unreachable));
        plan.routes.hops.extend(all);
    }
    if !plan.tunnels.is_empty() {
        plan.routes.pods.clone_from(&local.ranges);
        if mode == Mode::Wireguard {
            plan.routes.own.clone_from(&local.uplink.addresses);
        }
    }
    let overhead = overhead(mode, local, &plan);
    plan.mtu = local.uplink.mtu.map(|mtu| mtu.saturating_sub(overhead));
    plan
}

fn connect(plan: &mut Plan, mode: Mode, local: &Local, peer: &Peer) {
    let tunnel = tunnel(mode, local, peer);
    let mut remote = tunnel.map(|(_, endpoint)| Remote {
        name: peer.name.clone(),
        endpoint,
        gateways: Vec::new(),
        ranges: Vec::new(),
        key: peer.key.clone(),
    });
    for family in Family::ALL {
        let of_family = |range: &&IpNet| Family::from_address(range.addr()) == family;
        let ranges: Vec<IpNet> = peer.ranges.iter().filter(of_family).map(IpNet::trunc).collect();
        let Some(gateway) = ranges.first().map(IpNet::network) else { continue };
        plan.paths.extend(path(mode, local, peer, gateway));
        if let Some(neighbour) = route(mode, local, peer, family) {
            let hops = ranges.into_iter().map(|range| ((Table::Main, range), Hop::Node(neighbour)));
            plan.routes.hops.extend(hops);
            continue;
        }
        let (Some((device, _)), Some(remote)) = (tunnel, remote.as_mut()) else { continue };
        let gateway = (device != Device::Wireguard).then_some(gateway);
        let source = address(&local.uplink.addresses, family);
        remote.gateways.extend(gateway);
        for range in ranges {
            remote.ranges.push(range);
            let hop = Hop::Tunnel { device, gateway, source };
            plan.routes.hops.insert((Table::Main, range), hop);
        }
        for own in peer.addresses.iter().filter(|address| Family::from_address(**address) == family)
        {
            remote.ranges.push((*own).into());
            let hop = Hop::Tunnel { device, gateway, source: None };
            plan.routes.hops.insert((Table::Pods, (*own).into()), hop);
        }
    }
    if let Some((device, _)) = tunnel
        && let Some(remote) = remote.filter(|remote| !remote.ranges.is_empty())
    {
        plan.tunnels.entry(device).or_default().push(remote);
    }
}

/// Returns the path to the pod range that begins with `to`, if its node can be expected to answer
/// probes.
fn path(mode: Mode, local: &Local, peer: &Peer, to: IpAddr) -> Option<Path> {
    if !peer.knows_probes || peer.is_lost {
        return None;
    }
    let family = Family::from_address(to);
    let from = address(&Vec::from_iter(local.ranges.iter().map(IpNet::network)), family)?;
    let (device, endpoint) = tunnel(mode, local, peer).unzip();
    let port = |other: IpAddr| {
        let own = address(&local.uplink.addresses, Family::from_address(other))?;
        Some(Way::VxlanPort { own, other })
    };
    let (way, alternative) = match route(mode, local, peer, family) {
        Some(neighbour) => (Way::Route(neighbour), endpoint.and_then(port)),
        None => (Way::Tunnel(device?), neighbour(mode, local, peer, family).map(Way::Route)),
    };
    Some(Path { node: peer.name.clone(), from, to, endpoint, way, alternative })
}

/// Returns the next hop to a peer, unless either node has found that the route does not work.
fn route(mode: Mode, local: &Local, peer: &Peer, family: Family) -> Option<IpAddr> {
    let other = neighbour(mode, local, peer, family)?;
    let own = address(&local.uplink.addresses, family)?;
    let is_dropped = local.dropped.iter().any(|range| range.contains(&other))
        || peer.dropped.iter().any(|range| range.contains(&own));
    let both_switch = mode == Mode::VxlanCrossSubnet && peer.knows_probes;
    (!(is_dropped && both_switch)).then_some(other)
}

/// The address of a node on the same segment, if packets of its pods may be sent there.
fn neighbour(mode: Mode, local: &Local, peer: &Peer, family: Family) -> Option<IpAddr> {
    if matches!(mode, Mode::Vxlan | Mode::Wireguard) {
        return None;
    }
    let (own, other) = (address(&local.uplink.addresses, family)?, peer.address(family)?);
    let contain = |networks: &[IpNet], address| networks.iter().any(|n| n.contains(&address));
    // A node of an earlier release reports no networks, and supports only direct routes.
    let is_seen = peer.networks.as_ref().is_none_or(|networks| contain(networks, own));
    (is_seen && contain(&local.uplink.networks, other)).then_some(other)
}

/// The tunnel to a node, and the node's address for the tunnel's packets. Both nodes choose the same
/// family: IPv4 if they can.
fn tunnel(mode: Mode, local: &Local, peer: &Peer) -> Option<(Device, IpAddr)> {
    let common = |family: &Family| address(&local.uplink.addresses, *family).is_some();
    let mut endpoints = Family::ALL.into_iter().filter(common).filter_map(|f| peer.address(f));
    let endpoint = endpoints.next()?;
    let device = match (mode, endpoint) {
        (Mode::Routes, _) => return None,
        (Mode::Wireguard, _) => peer.key.as_ref().map(|_| Device::Wireguard)?,
        (_, IpAddr::V4(_)) => Device::Vxlan4,
        (_, IpAddr::V6(_)) => Device::Vxlan6,
    };
    Some((device, endpoint))
}

/// The bytes that tunnels add to a packet: headers of IP, UDP, and VXLAN with Ethernet, or WireGuard.
fn overhead(mode: Mode, local: &Local, plan: &Plan) -> u32 {
    let is_always_tunnelled = matches!(mode, Mode::Vxlan | Mode::Wireguard);
    if plan.tunnels.is_empty() && !is_always_tunnelled {
        return 0;
    }
    let mut remotes = plan.tunnels.values().flatten();
    let uses_v6 = remotes.any(|remote| remote.endpoint.is_ipv6())
        || address(&local.uplink.addresses, Family::V4).is_none();
    let ip = if uses_v6 { 40 } else { 20 };
    ip + 8 + if mode == Mode::Wireguard { 32 } else { 8 + 14 }
}

#[cfg(test)]
mod tests;
