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

use std::{collections::BTreeMap, fmt::Write, net::IpAddr};

use ipnet::IpNet;
use serde::Deserialize;

use crate::{
    command::{self, Error},
    plan::Family,
};

/// The protocol number of our routes (`ip route show proto 107`), which no routing daemon uses, and the
/// number of the pods' table.
const PROTOCOL: &str = "107";

/// The rule's priority: before those of the main table and of VPN clients.
const RULE_PRIORITY: &str = "1070";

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
}

impl Routes {
    /// Without the routes through a device.
    pub fn without(mut self, unusable: Device) -> Routes {
        self.hops
            .retain(|_, hop| !matches!(hop, Hop::Tunnel { device, .. } if *device == unusable));
        self
    }
}

/// The commands for `ip -batch` that change `current` to `desired`.
fn batch(current: &Routes, desired: &Routes, family: Family) -> String {
    let of_family = |range: &IpNet| Family::from_address(range.addr()) == family;
    let mut text = String::new();
    for range in current.pods.iter().filter(|range| of_family(range)) {
        if !desired.pods.contains(range) {
            let _ = writeln!(text, "rule del {}", rule(range));
        }
    }
    let entries = |routes: &Routes| -> Vec<((Table, IpNet), Hop)> {
        let all = routes.hops.iter().map(|(key, hop)| (*key, *hop));
        all.filter(|((_, range), _)| of_family(range)).collect()
    };
    for ((table, range), _) in entries(current) {
        if !desired.hops.contains_key(&(table, range)) {
            let _ = writeln!(text, "route del {range}{}", in_table(table));
        }
    }
    for ((table, range), hop) in entries(desired) {
        if current.hops.get(&(table, range)) != Some(&hop) {
            let _ = writeln!(text, "route replace {}{}", to(&range, hop), in_table(table));
        }
    }
    for range in desired.pods.iter().filter(|range| of_family(range)) {
        if !current.pods.contains(range) {
            let _ = writeln!(text, "rule add {}", rule(range));
        }
    }
    text
}

fn rule(range: &IpNet) -> String {
    format!(
        "from {range} fwmark {TUNNEL_MARK:#x}/{TUNNEL_MARK:#x} lookup {PROTOCOL} \
         priority {RULE_PRIORITY} protocol {PROTOCOL}"
    )
}

fn in_table(table: Table) -> String {
    match table {
        Table::Main => format!(" proto {PROTOCOL}"),
        Table::Pods => format!(" proto {PROTOCOL} table {PROTOCOL}"),
    }
}

fn to(range: &IpNet, hop: Hop) -> String {
    match hop {
        Hop::Node(address) => format!("{range} via {address}"),
        Hop::Unreachable => format!("unreachable {range}"),
        Hop::Tunnel { device, gateway, source } => {
            let via = gateway.map(|address| format!(" via {address}")).unwrap_or_default();
            let onlink = gateway.map(|_| " onlink").unwrap_or_default();
            let source = source.map(|address| format!(" src {address}")).unwrap_or_default();
            format!("{range}{via} dev {}{onlink}{source}", device.name())
        }
    }
}

#[derive(Deserialize)]
struct KernelRoute {
    #[serde(default, rename = "type")]
    kind: String,
    dst: String,
    gateway: Option<IpAddr>,
    dev: Option<String>,
    prefsrc: Option<IpAddr>,
    table: Option<String>,
}

#[derive(Deserialize)]
struct KernelRule {
    src: IpAddr,
    srclen: Option<u8>,
}

fn parse(routes: &str, rules: &str) -> Routes {
    let routes: Vec<KernelRoute> = serde_json::from_str(routes).unwrap_or_default();
    let hop = |route: KernelRoute| {
        let device = Device::ALL.into_iter().find(|one| route.dev.as_deref() == Some(one.name()));
        let hop = match device {
            _ if route.kind == "unreachable" => Hop::Unreachable,
            Some(device) => Hop::Tunnel { device, gateway: route.gateway, source: route.prefsrc },
            None => Hop::Node(route.gateway?),
        };
        let table = if route.table.is_some() { Table::Pods } else { Table::Main };
        Some(((table, parse_range(&route.dst)?), hop))
    };
    let rules: Vec<KernelRule> = serde_json::from_str(rules).unwrap_or_default();
    let source = |rule: KernelRule| match rule.srclen {
        Some(length) => IpNet::new(rule.src, length).ok(),
        None => Some(rule.src.into()),
    };
    Routes {
        hops: routes.into_iter().filter_map(hop).collect(),
        pods: rules.into_iter().filter_map(source).collect(),
    }
}

/// A range as `ip` prints it: a single address is without its length.
pub(crate) fn parse_range(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.into()))
}

/// Updates the kernel's routes. If one family fails, the other is still updated, and the last error
/// is returned.
pub async fn apply(desired: &Routes) -> Result<(), Error> {
    let mut outcome = Ok(());
    for (family, flag) in [(Family::V4, "-4"), (Family::V6, "-6")] {
        outcome = apply_family(desired, family, flag).await.and(outcome);
    }
    outcome
}

async fn apply_family(desired: &Routes, family: Family, flag: &str) -> Result<(), Error> {
    let ours = [flag, "-j", "route", "show", "table", "all", "proto", PROTOCOL];
    let routes = command::run("ip", &ours, "").await?;
    let rules = command::run("ip", &[flag, "-j", "rule", "show", "table", PROTOCOL], "").await;
    // A kernel without rules has no table for pods either.
    let text = batch(&parse(&routes, &rules.unwrap_or_default()), desired, family);
    if !text.is_empty() {
        command::run("ip", &[flag, "-force", "-batch", "-"], &text).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> IpNet {
        text.parse().expect("a range")
    }

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn tunnel(gateway: Option<&str>, source: Option<&str>) -> Hop {
        let device = if gateway.is_some() { Device::Vxlan4 } else { Device::Wireguard };
        Hop::Tunnel { device, gateway: gateway.map(address), source: source.map(address) }
    }

    #[test]
    fn only_changed_routes_are_written() {
        let current = parse(
            r#"[{"dst":"10.42.1.0/24","gateway":"10.99.0.12","dev":"eth0","flags":[]},
                {"dst":"10.42.3.0/24","gateway":"10.99.0.13","dev":"eth0","flags":[]},
                {"dst":"10.42.4.1","gateway":"10.99.0.13","dev":"eth0","flags":[]}]"#,
            "[]",
        );
        let node =
            |range_text: &str, via| ((Table::Main, range(range_text)), Hop::Node(address(via)));
        let desired = Routes {
            hops: [
                node("10.42.1.0/24", "10.99.0.12"),
                node("10.42.2.0/24", "10.99.0.13"),
                node("10.42.3.0/24", "10.99.0.14"),
            ]
            .into(),
            pods: Vec::new(),
        };
        assert_eq!(
            batch(&current, &desired, Family::V4),
            "route del 10.42.4.1/32 proto 107\n\
             route replace 10.42.2.0/24 via 10.99.0.13 proto 107\n\
             route replace 10.42.3.0/24 via 10.99.0.14 proto 107\n"
        );
        assert_eq!(batch(&desired, &desired, Family::V4), "");
        assert_eq!(batch(&desired, &desired, Family::V6), "");
    }

    #[test]
    fn routes_through_tunnels_are_recognised() {
        // As `ip` prints what the commands below have made.
        let routes = r#"[
            {"dst":"10.98.0.12","gateway":"10.42.2.0","dev":"kontiki-vxlan","table":"107","flags":["onlink"]},
            {"dst":"10.42.2.0/24","gateway":"10.42.2.0","dev":"kontiki-vxlan","prefsrc":"10.99.0.11","flags":["onlink"]},
            {"dst":"10.42.3.0/24","dev":"kontiki-wg","scope":"link","prefsrc":"10.99.0.11","flags":[]},
            {"type":"unreachable","dst":"10.42.0.0/16","flags":[]}]"#;
        let rules =
            r#"[{"priority":1070,"src":"10.42.1.0","srclen":24,"table":"107","protocol":"107"}]"#;
        let desired = Routes {
            hops: [
                ((Table::Pods, range("10.98.0.12/32")), tunnel(Some("10.42.2.0"), None)),
                (
                    (Table::Main, range("10.42.2.0/24")),
                    tunnel(Some("10.42.2.0"), Some("10.99.0.11")),
                ),
                ((Table::Main, range("10.42.3.0/24")), tunnel(None, Some("10.99.0.11"))),
                ((Table::Main, range("10.42.0.0/16")), Hop::Unreachable),
            ]
            .into(),
            pods: vec![range("10.42.1.0/24")],
        };
        let current = parse(routes, rules);
        assert_eq!(current, desired);
        assert_eq!(
            batch(&Routes::default(), &desired, Family::V4),
            "route replace unreachable 10.42.0.0/16 proto 107\n\
             route replace 10.42.2.0/24 via 10.42.2.0 dev kontiki-vxlan onlink src 10.99.0.11 proto 107\n\
             route replace 10.42.3.0/24 dev kontiki-wg src 10.99.0.11 proto 107\n\
             route replace 10.98.0.12/32 via 10.42.2.0 dev kontiki-vxlan onlink proto 107 table 107\n\
             rule add from 10.42.1.0/24 fwmark 0x1000/0x1000 lookup 107 priority 1070 protocol 107\n"
        );
        assert_eq!(
            batch(&current, &Routes::default(), Family::V4),
            "rule del from 10.42.1.0/24 fwmark 0x1000/0x1000 lookup 107 priority 1070 protocol 107\n\
             route del 10.42.0.0/16 proto 107\n\
             route del 10.42.2.0/24 proto 107\n\
             route del 10.42.3.0/24 proto 107\n\
             route del 10.98.0.12/32 proto 107 table 107\n"
        );
        let without = desired.without(Device::Vxlan4);
        assert_eq!(without.hops.len(), 2);
    }
}
