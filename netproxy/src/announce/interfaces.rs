//! The node's Ethernet interfaces with their networks.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

use super::packet::Mac;
use crate::command::{self, Error};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// Its number in the kernel.
    pub index: u32,
    pub mac: Mac,
    /// The networks that it is connected to.
    pub networks: Vec<IpNet>,
}

#[derive(Deserialize)]
struct Link {
    ifindex: u32,
    ifname: String,
    link_type: String,
    #[serde(default)]
    address: String,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Option<IpAddr>,
    prefixlen: u8,
}

/// All Ethernet interfaces that are connected to a network.
pub async fn list() -> Result<Vec<Interface>, Error> {
    Ok(parse(&command::run("ip", &["-j", "address", "show", "up"], "").await?))
}

/// The interface with the network that an address is in.
pub fn find(interfaces: &[Interface], address: IpAddr) -> Option<&Interface> {
    interfaces.iter().find(|one| one.networks.iter().any(|network| network.contains(&address)))
}

fn parse(json: &str) -> Vec<Interface> {
    let links: Vec<Link> = serde_json::from_str(json).unwrap_or_default();
    let interface = |link: Link| {
        let mac = parse_mac(&link.address).filter(|_| link.link_type == "ether")?;
        let networks = link.addr_info.iter().filter_map(|address| {
            let network = IpNet::new(address.local?, address.prefixlen).ok()?;
            // Interfaces of pods have single addresses.
            (network.prefix_len() < network.max_prefix_len()).then_some(network.trunc())
        });
        let networks: Vec<IpNet> = networks.collect();
        let interface = Interface { name: link.ifname, index: link.ifindex, mac, networks };
        (!interface.networks.is_empty()).then_some(interface)
    };
    links.into_iter().filter_map(interface).collect()
}

fn parse_mac(text: &str) -> Option<Mac> {
    let bytes: Option<Vec<u8>> =
        text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    bytes?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_of_pods_have_no_networks() {
        let json = r#"[
            {"ifindex": 1, "ifname": "lo", "link_type": "loopback", "address": "00:00:00:00:00:00",
             "addr_info": [{"local": "127.0.0.1", "prefixlen": 8}]},
            {"ifindex": 2, "ifname": "eth0", "link_type": "ether", "address": "02:00:00:00:00:0a",
             "addr_info": [{"local": "10.0.0.3", "prefixlen": 24}, {"local": "fd00::3", "prefixlen": 64}]},
            {"ifindex": 7, "ifname": "veth1", "link_type": "ether", "address": "02:00:00:00:00:0b",
             "addr_info": [{"local": "10.42.0.1", "prefixlen": 32}]}]"#;
        let interfaces = parse(json);
        assert_eq!(interfaces.len(), 1);
        assert_eq!(interfaces[0].mac, [2, 0, 0, 0, 0, 10]);
        let found = |text: &str| find(&interfaces, text.parse().unwrap()).map(|one| one.index);
        assert_eq!(
            [found("10.0.0.9"), found("fd00::9"), found("10.42.0.1")],
            [Some(2), Some(2), None]
        );
    }
}
