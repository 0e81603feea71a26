//! The node's interface to the other nodes: its MTU, and the networks that it is connected to.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

use crate::{
    command::{self, Error},
    plan::Family,
    routes::{Device, parse_range},
};

/// Most networks of a node. One with more is taken for one that needs gateways.
const NETWORKS_MAX: usize = 64;

/// What the kernel says about the node's own addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Uplink {
    /// Those addresses that it really has.
    pub(super) addresses: Vec<IpAddr>,
    /// Networks whose hosts it reaches without a gateway.
    pub(super) networks: Vec<IpNet>,
    /// The smallest MTU of the interfaces with these addresses; `None` if there is none.
    pub(super) mtu: Option<u32>,
    /// Tunnels that exist.
    pub(super) tunnels: Vec<Device>,
}

#[derive(Deserialize)]
struct Link {
    ifname: String,
    mtu: u32,
    link_type: String,
    #[serde(default)]
    flags: Vec<String>,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Option<IpAddr>,
}

#[derive(Debug, Deserialize)]
struct Route {
    dst: String,
    dev: Option<String>,
    gateway: Option<IpAddr>,
    via: Option<kontiki_json::Value>,
}

impl Route {
    fn has_gateway(&self) -> bool {
        self.gateway.is_some() || self.via.is_some()
    }
}

impl Link {
    /// Whether hosts on the link are neighbours, as on Ethernet. On the interface of a VPN they are not,
    /// though there is no gateway.
    fn has_neighbours(&self) -> bool {
        let excluded = |flag: &String| flag == "POINTOPOINT" || flag == "NOARP";
        self.link_type == "ether" && !self.flags.iter().any(excluded)
    }
}

/// Asks the kernel about the interfaces with these addresses.
pub(super) async fn read(own: &[IpAddr]) -> Result<Uplink, Error> {
    let text = command::run("ip", &["-j", "address", "show"], "").await?;
    let links: Vec<Link> = serde_json::from_str(&text).unwrap_or_default();
    let exists = |device: &Device| links.iter().any(|link| link.ifname == device.name());
    let tunnels = Device::ALL.into_iter().filter(exists).collect();
    let mut uplink = Uplink { tunnels, ..Uplink::default() };
    for (link, address) in own_addresses(&links, own) {
        uplink.addresses.push(address);
        if link.link_type == "loopback" {
            continue;
        }
        uplink.mtu = Some(uplink.mtu.map_or(link.mtu, |mtu| mtu.min(link.mtu)));
        if link.has_neighbours() {
            let flag = if Family::from_address(address) == Family::V4 { "-4" } else { "-6" };
            let name = link.ifname.as_str();
            let all = command::run("ip", &[flag, "-j", "route", "show", "dev", name], "").await?;
            for range in direct(&all) {
                let text = range.to_string();
                let inside = [flag, "-j", "route", "show", "root", &text];
                let routes = command::run("ip", &inside, "").await?;
                uplink.networks.extend(connected(range, name, &routes));
            }
        }
    }
    uplink.networks = IpNet::aggregate(&uplink.networks);
    if uplink.networks.len() > NETWORKS_MAX {
        uplink.networks.clear();
    }
    Ok(uplink)
}

/// The own addresses in their order, with their interfaces.
fn own_addresses<'a>(links: &'a [Link], own: &[IpAddr]) -> Vec<(&'a Link, IpAddr)> {
    let has = |link: &&Link, address: &IpAddr| {
        link.addr_info.iter().any(|info| info.local.as_ref() == Some(address))
    };
    let find = |address: &IpAddr| Some((links.iter().find(|link| has(link, address))?, *address));
    own.iter().filter_map(find).collect()
}

/// The networks in the routes of one interface that need no gateway.
fn direct(routes: &str) -> Vec<IpNet> {
    let routes: Vec<Route> = serde_json::from_str(routes).unwrap_or_default();
    let direct = routes.iter().filter(|route| !route.has_gateway());
    let ranges = direct.filter_map(|route| parse_range(&route.dst));
    // Every interface has the same link-local network.
    let is_link_local = |range: &IpNet| match range.addr() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    IpNet::aggregate(&ranges.filter(|range| !is_link_local(range)).collect())
}

/// The parts of a network that the interface called `name` reaches without a gateway, from the routes to
/// the network and to parts of it.
fn connected(network: IpNet, name: &str, routes: &str) -> Vec<IpNet> {
    let routes: Vec<Route> = serde_json::from_str(routes).unwrap_or_default();
    let is_direct = |route: &Route| route.dev.as_deref() == Some(name) && !route.has_gateway();
    let ranges = routes.iter();
    let ranges = ranges.filter_map(|route| Some((parse_range(&route.dst)?, is_direct(route))));
    let mut parts = Vec::new();
    add_direct(&mut parts, network, &ranges.collect::<Vec<_>>());
    parts
}

/// Adds the parts of `range` whose most specific route is direct.
fn add_direct(parts: &mut Vec<IpNet>, range: IpNet, routes: &[(IpNet, bool)]) {
    let inside = |route: &&(IpNet, bool)| range.contains(&route.0) && route.0 != range;
    let halves = range.subnets(range.prefix_len() + 1);
    match halves {
        Ok(halves) if routes.iter().any(|route| inside(&route)) => {
            for half in halves {
                add_direct(parts, half, routes);
            }
        }
        _ => {
            let around = routes.iter().filter(|route| route.0.contains(&range));
            let best = around.max_by_key(|route| route.0.prefix_len());
            parts.extend(best.filter(|route| route.1).map(|_| range));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(network: &str, routes: &str, expected: &[&str]) {
        let network = network.parse().expect("a network");
        let found = IpNet::aggregate(&connected(network, "eth0", routes));
        let found: Vec<String> = found.iter().map(IpNet::to_string).collect();
        assert_eq!(found, expected, "{routes}");
    }

    #[test]
    fn hosts_behind_gateways_are_not_connected() {
        let direct = r#"{"dst":"10.1.0.0/24","dev":"eth0","protocol":"kernel","scope":"link"}"#;
        check("10.1.0.0/24", &format!("[{direct}]"), &["10.1.0.0/24"]);
        check("10.1.0.0/24", "[]", &[]);
        check("10.1.0.0/24", r#"[{"dst":"10.1.0.0/24","gateway":"10.1.0.1","dev":"eth0"}]"#, &[]);
        check("10.1.0.0/24", r#"[{"dst":"10.1.0.0/24","dev":"eth1"}]"#, &[]);
        let half = r#"{"dst":"10.1.0.128/25","gateway":"10.1.0.1","dev":"eth0"}"#;
        let host = r#"{"dst":"10.1.0.200","dev":"eth0","scope":"link"}"#;
        check("10.1.0.0/24", &format!("[{direct},{half}]"), &["10.1.0.0/25"]);
        check(
            "10.1.0.0/24",
            &format!("[{direct},{half},{host}]"),
            &["10.1.0.0/25", "10.1.0.200/32"],
        );
        check("fd01::/64", r#"[{"dst":"fd01::/64","dev":"eth0","metric":256}]"#, &["fd01::/64"]);
    }

    #[test]
    fn networks_are_those_without_gateways() {
        // As `ip` shows the routes of one interface.
        let routes = r#"[{"dst":"default","gateway":"10.1.0.1"},{"dst":"10.1.0.0/24"},
            {"dst":"10.1.0.128/25","gateway":"10.1.0.1"},{"dst":"fe80::/64"},{"dst":"fd01::/64"},
            {"dst":"10.2.0.0/24","via":{"family":"inet6","host":"fe80::1"}}]"#;
        let found: Vec<String> = direct(routes).iter().map(IpNet::to_string).collect();
        assert_eq!(found, ["10.1.0.0/24", "fd01::/64"]);
    }

    #[test]
    fn own_addresses_are_found_with_their_interfaces() {
        let links = r#"[
            {"ifname":"lo","mtu":65536,"link_type":"loopback","flags":["LOOPBACK","UP"],
             "addr_info":[{"local":"127.0.0.1","prefixlen":8}]},
            {"ifname":"tailscale0","mtu":1280,"link_type":"none","flags":["POINTOPOINT","NOARP","UP"],
             "addr_info":[{"local":"100.64.0.7","prefixlen":32}]},
            {"ifname":"eth0","mtu":9001,"link_type":"ether","flags":["BROADCAST","UP"],
             "addr_info":[{"local":"10.1.0.11","prefixlen":24},{"local":"fd01::11","prefixlen":64}]}]"#;
        let links: Vec<Link> = serde_json::from_str(links).expect("links");
        let own = ["10.1.0.11", "100.64.0.7", "192.0.2.1"].map(|a| a.parse().expect("an address"));
        let found = own_addresses(&links, &own);
        let found: Vec<_> =
            found.iter().map(|(link, _)| (link.mtu, link.has_neighbours())).collect();
        assert_eq!(found, [(9001, true), (1280, false)]);
    }
}
