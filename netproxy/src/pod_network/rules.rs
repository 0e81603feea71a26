//! The nftables rules of the pod network, in a table of their own.

use std::{collections::BTreeSet, fmt::Write, net::IpAddr};

use ipnet::IpNet;

use super::{
    peer::address,
    probe::MAGIC,
    vxlan::{NETWORK_ID, PORT},
};
use crate::{
    copy_ports,
    nftables::add_chain,
    plan::Family,
    routes::{Device, TUNNEL_MARK},
    ruleset::MASQUERADE_BIT,
    tables,
};

pub(super) const TABLE: &str = tables::POD_NETWORK;

/// What the rules are about.
pub(super) struct Rules<'a> {
    /// The ranges of all pods.
    pub(super) pods: &'a [IpNet],
    /// The ranges of this node's pods.
    pub(super) own_pods: &'a [IpNet],
    /// The addresses of all nodes.
    pub(super) nodes: &'a BTreeSet<IpAddr>,
    /// The addresses of this node.
    pub(super) own: &'a [IpAddr],
    /// The addresses of nodes that pods reach through a tunnel.
    pub(super) remote: &'a BTreeSet<IpAddr>,
    /// The tunnels that are in use.
    pub(super) tunnels: &'a [Device],
    /// Whether pods may reach other nodes only through WireGuard.
    pub(super) is_encrypted: bool,
}

impl Rules<'_> {
    /// The transaction that replaces the table.
    pub(super) fn text(&self) -> String {
        let mut text = format!("add table {TABLE}\ndelete table {TABLE}\nadd table {TABLE}\n");
        for (family, digit, kind) in [(Family::V4, 4, "ipv4_addr"), (Family::V6, 6, "ipv6_addr")] {
            let of_family = |address: IpAddr| Family::from_address(address) == family;
            let pods = self.pods.iter().filter(|range| of_family(range.addr()));
            let pods = elements(pods.map(|range| range.trunc().to_string()));
            let nodes = self.nodes.iter().filter(|address| of_family(**address));
            let nodes = elements(nodes.map(IpAddr::to_string));
            let remote = self.remote.iter().filter(|address| of_family(**address));
            let remote = elements(remote.map(IpAddr::to_string));
            let _ = writeln!(
                text,
                "add set {TABLE} pods{digit} {{ type {kind}; flags interval;{pods} }}\n\
                 add set {TABLE} nodes{digit} {{ type {kind};{nodes} }}\n\
                 add set {TABLE} remote{digit} {{ type {kind};{remote} }}"
            );
        }
        text += &chain("forward", "filter", "forward", "mangle", &clamp());
        text += &self.drop_probes();
        if !self.tunnels.is_empty() {
            // After nat, which may have replaced the destination.
            text += &chain("prerouting", "filter", "prerouting", "-90", &mark());
            text += &chain("input", "filter", "input", "filter", &drop_from_others());
            text += &chain("postrouting", "nat", "postrouting", "99", &self.sources());
        }
        if self.is_encrypted {
            text += &chain("unencrypted", "filter", "postrouting", "filter", &drop_unencrypted());
            text += &chain("copies", "route", "output", "-90", &mark_copies());
        }
        text
    }

    /// Returns rules that drop the probes of other nodes after a packet socket has seen them, and
    /// all probes from pods. The rules match any port, because a Service could rewrite the port.
    fn drop_probes(&self) -> String {
        let probes = format!("meta l4proto udp @th,64,64 {MAGIC:#x} drop");
        let to_own = |range: &IpNet| {
            let ip = if range.addr().is_ipv4() { "ip" } else { "ip6" };
            format!("{ip} daddr {} {probes}", range.trunc())
        };
        let to_own: Vec<String> = self.own_pods.iter().map(to_own).collect();
        // With br_netfilter, this hook gets the frames of a bridge before a socket does.
        let bridged = r#"meta iifkind "bridge" accept"#.to_owned();
        chain("probes", "filter", "prerouting", "raw", &[bridged, probes])
            + &chain("bridged-probes", "filter", "forward", "raw", &to_own)
    }

    /// Builds SNAT rules so that replies to tunnelled packets return through the tunnel. When the
    /// node itself uses a Service, for example, the source address was chosen for another route.
    fn sources(&self) -> Vec<String> {
        let names: Vec<String> =
            self.tunnels.iter().map(|device| format!("{:?}", device.name())).collect();
        let leaves = format!("oifname {{ {} }}", names.join(", "));
        let mut rules = Vec::new();
        for (family, ip, digit, name) in
            [(Family::V4, "ip", 4, "ipv4"), (Family::V6, "ip6", 6, "ipv6")]
        {
            let Some(own) = address(self.own, family) else { continue };
            rules.push(format!(
                "{leaves} meta nfproto {name} meta mark & {MASQUERADE_BIT:#x} != 0 \
                 meta mark set meta mark & {:#x} snat {ip} to {own} fully-random",
                !MASQUERADE_BIT
            ));
            rules.push(format!(
                "{leaves} {ip} saddr != @pods{digit} {ip} saddr != {own} \
                 snat {ip} to {own} fully-random"
            ));
        }
        rules
    }
}

/// The elements in the definition of a set.
fn elements(texts: impl Iterator<Item = String>) -> String {
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() {
        String::new()
    } else {
        format!(" elements = {{ {} }};", texts.join(", "))
    }
}

/// Connections of pods use segments that fit through the whole path, also where errors about packets
/// that are too large get lost.
fn clamp() -> Vec<String> {
    let sides = ["ip saddr @pods4", "ip daddr @pods4", "ip6 saddr @pods6", "ip6 daddr @pods6"];
    let rule =
        |side| format!("{side} tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu");
    sides.map(rule).to_vec()
}

/// Marks packets from pods to nodes behind a tunnel. Replies to NodePort clients are not marked, so
/// they return the way the request came.
fn mark() -> Vec<String> {
    let sides = ["ip saddr @pods4 ip daddr @remote4", "ip6 saddr @pods6 ip6 daddr @remote6"];
    let set = format!("meta mark set meta mark | {TUNNEL_MARK:#x}");
    let rules = sides.map(|sides| {
        ["ct direction original", "ct direction reply ct status ! dnat"]
            .map(|connection| format!("{sides} {connection} {set}"))
    });
    rules.concat()
}

/// Matches what this node sends to a set of nodes on the connections of replicated volumes.
fn of_copies(set: &str) -> Vec<String> {
    let rules = [("original", "dport"), ("reply", "sport")].map(|(direction, end)| {
        let connection = format!("{} ct direction {direction}", copy_ports::matching(end));
        [("ip", 4), ("ip6", 6)].map(|(ip, digit)| {
            format!("{ip} daddr @{set}{digit} {connection} fib saddr type local")
        })
    });
    rules.concat()
}

/// Sends the traffic of replicated volumes through the tunnel, because DRBD encrypts nothing.
fn mark_copies() -> Vec<String> {
    let mark = |own| format!("{own} meta mark set meta mark | {TUNNEL_MARK:#x}");
    of_copies("remote").into_iter().map(mark).collect()
}

/// Returns rules that drop packets which would take the default route after another program has
/// deleted our routing rule or routes.
fn drop_unencrypted() -> Vec<String> {
    let tunnel = Device::Wireguard.name();
    let rules = [("ip", 4), ("ip6", 6)].map(|(ip, digit)| {
        [
            // A packet from the tunnel that continues to a third node is sent as this node's own
            // packet.
            format!(
                "meta mark & {TUNNEL_MARK:#x} != 0 {ip} saddr @pods{digit} {ip} daddr @remote{digit} \
                 iifname != {tunnel:?} oifname != {tunnel:?} drop"
            ),
            // Routes to local pods and through WireGuard have no gateway.
            format!("{ip} daddr @pods{digit} rt {ip} nexthop != @pods{digit} drop"),
        ]
    });
    // These also cover a node that has no key yet, and so is behind no tunnel.
    let drop_copy = |own| format!(r#"{own} oifname != {{ "lo", {tunnel:?} }} drop"#);
    let copies = of_copies("nodes").into_iter().map(drop_copy);
    rules.concat().into_iter().chain(copies).collect()
}

/// Drops VXLAN packets from hosts that are not nodes, because VXLAN has no authentication.
fn drop_from_others() -> Vec<String> {
    // The VXLAN network identifier (VNI) is at bit 96 after the IP header.
    let ours = format!("udp dport {PORT} @th,96,24 {NETWORK_ID}");
    vec![format!("{ours} ip saddr != @nodes4 drop"), format!("{ours} ip6 saddr != @nodes6 drop")]
}

pub(super) fn chain(
    name: &str,
    kind: &str,
    hook: &str,
    priority: &str,
    rules: &[String],
) -> String {
    let head = format!("type {kind} hook {hook} priority {priority}; policy accept;");
    add_chain(TABLE, name, Some(&head), rules) + "\n"
}
