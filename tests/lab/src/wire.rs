//! The network between the hosts: a bridge, one link for each host, and faults of them.
//!
//! Hosts with an address in the second segment are on another bridge. The outside world is the router
//! between the two, and drops packets of pods, as a network does that has not heard of them.
//!
//! Cuts are by bridge port, not by address, so that they apply to all packets: also to those of pods
//! and to ARP.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use anyhow::Context;
use kontiki_testkit::Wait;

use crate::host::Host;

/// The bridge, and the outside world's own port on it.
const BRIDGE: &str = "br0";

const SECOND_BRIDGE: &str = "br1";

const ROUTER: &str = "
table inet router {
  chain forward {
    type filter hook forward priority 0;
    iifname . oifname { br0 . br1, br1 . br0 } ip saddr 10.42.0.0/16 drop
    iifname . oifname { br0 . br1, br1 . br0 } ip daddr 10.42.0.0/16 drop
  }
}
";

/// One direction in which nothing may pass.
#[derive(Clone, Copy, Debug)]
pub enum Cut<'a> {
    /// From one host to another.
    Between(&'a str, &'a str),
    /// From a host to the outside world.
    FromHost(&'a str),
    /// From the outside world to a host.
    ToHost(&'a str),
}

const FAULTS: &str = "
table bridge faults {
  set between { type ifname . ifname; }
  set from { type ifname; }
  set to { type ifname; }
  chain forward { type filter hook forward priority 0; iifname . oifname @between drop; }
  chain input { type filter hook input priority 0; iifname @from drop; }
  chain output { type filter hook output priority 0; oifname @to drop; }
}
";

/// Makes the bridge in the outside world.
pub(crate) fn build(lan: &Host) -> anyhow::Result<()> {
    lan.plumb(&["ip", "link", "set", "lo", "up"])?;
    add_bridge(lan, BRIDGE, lan.address())?;
    add_addresses(lan, BRIDGE)?;
    lan.plumb(&["ip", "link", "set", BRIDGE, "up"])?;
    lan.plumb(&["nft", FAULTS]).map(drop).context("prepare the fault rules")
}

/// Makes the second segment, with the outside world as its router.
pub(crate) fn add_segment(lan: &Host) -> anyhow::Result<()> {
    let address = in_other_segment(lan.address());
    add_bridge(lan, SECOND_BRIDGE, address)?;
    lan.plumb(&["ip", "addr", "add", &format!("{address}/24"), "dev", SECOND_BRIDGE])?;
    lan.plumb(&["ip", "link", "set", SECOND_BRIDGE, "up"])?;
    lan.plumb(&["sysctl", "-qw", "net.ipv4.ip_forward=1"])?;
    lan.plumb(&["nft", ROUTER]).map(drop).context("prepare the router")
}

/// Makes a bridge with a fixed hardware address. Otherwise it would have that of one of its ports,
/// and when that host loses power, the others would send to an address that is gone.
fn add_bridge(lan: &Host, name: &str, address: IpAddr) -> anyhow::Result<()> {
    let fixed = hardware_address(address);
    let add =
        ["ip", "link", "add", name, "address", &fixed, "type", "bridge", "forward_delay", "0"];
    lan.plumb(&add).map(drop)
}

/// The address with the same host part in the other segment: 10.99.0.0/24 is the first,
/// 10.98.0.0/24 the second.
pub(crate) fn in_other_segment(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let [a, segment, c, d] = address.octets();
            Ipv4Addr::new(a, 99 + 98 - segment, c, d).into()
        }
        IpAddr::V6(_) => address,
    }
}

/// The bridge of a host, and the outside world's addresses there.
fn segment(lan: &Host, host: &Host) -> (&'static str, Vec<IpAddr>) {
    let octets = |host: &Host| match host.address() {
        IpAddr::V4(address) => address.octets()[..3].to_vec(),
        IpAddr::V6(_) => Vec::new(),
    };
    if octets(lan) == octets(host) {
        (BRIDGE, lan.addresses())
    } else {
        (SECOND_BRIDGE, vec![in_other_segment(lan.address())])
    }
}

/// Connects a host that has just booted.
pub(crate) fn connect(lan: &Host, host: &Host) -> anyhow::Result<()> {
    let (bridge, routers) = segment(lan, host);
    let (port, pid) = (host.name(), host.init_pid()?.to_string());
    // The pid is from the machine's PID namespace, because `plumb` enters only the network
    // namespace.
    let pair = ["ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", &pid];
    lan.plumb(&pair)?;
    lan.plumb(&["ip", "link", "set", port, "master", bridge, "up"])?;
    host.plumb(&["ip", "link", "set", "lo", "up"])?;
    add_addresses(host, "eth0")?;
    let notify = ["net.ipv4.conf.eth0.arp_notify=1", "net.ipv6.conf.eth0.ndisc_notify=1"];
    host.plumb(&[&["sysctl", "-qw"], &notify[..]].concat())?;
    host.plumb(&["ip", "link", "set", "eth0", "up"])?;
    until_forwarding(lan, port)?;
    // Peers have the address in their neighbour caches, perhaps as unreachable. Setting it announces
    // it to them.
    host.plumb(&["ip", "link", "set", "eth0", "address", &hardware_address(host.address())])?;
    for router in routers {
        host.plumb(&["ip", "route", "add", "default", "via", &router.to_string()])?;
    }
    Ok(())
}

fn add_addresses(host: &Host, interface: &str) -> anyhow::Result<()> {
    // Disable duplicate address detection. It takes a second, and lab addresses are unique.
    host.plumb(&["sysctl", "-qw", &format!("net.ipv6.conf.{interface}.accept_dad=0")])?;
    for address in host.addresses() {
        let length = if address.is_ipv4() { 24 } else { 64 };
        host.plumb(&["ip", "addr", "add", &format!("{address}/{length}"), "dev", interface])?;
    }
    Ok(())
}

/// The kernel enables a bridge port some time after its link is up, without an event.
fn until_forwarding(lan: &Host, port: &str) -> anyhow::Result<()> {
    let wait = Wait::new(format!("the bridge forwards to {port}"), Duration::from_secs(30))
        .every(Duration::from_millis(10));
    loop {
        let link = lan.plumb(&["ip", "-d", "link", "show", "dev", port])?;
        if link.contains("state forwarding") {
            return Ok(());
        }
        wait.again_blocking(link)?;
    }
}

/// A locally administered hardware address that follows from the host's.
fn hardware_address(address: IpAddr) -> String {
    let bytes = match address {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            [a, b, c, d]
        }
    };
    format!("02:00:{:02x}:{:02x}:{:02x}:{:02x}", bytes[0], bytes[1], bytes[2], bytes[3])
}

/// Removes a host's link.
pub(crate) fn disconnect(lan: &Host, host: &Host) -> anyhow::Result<()> {
    // The kernel may have removed the link of a killed host already, or between ip's look-up and request.
    let is_gone =
        |error: &str| error.contains("Cannot find device") || error.contains("No such device");
    match lan.plumb(&["ip", "link", "del", host.name()]) {
        Err(error) if !is_gone(&error.to_string()) => Err(error),
        _ => Ok(()),
    }
}

/// Sets the carrier of a host's link; addresses and routes in the host stay.
pub(crate) fn set_link(lan: &Host, host: &Host, up: bool) -> anyhow::Result<()> {
    let state = if up { "up" } else { "down" };
    lan.plumb(&["ip", "link", "set", host.name(), state]).map(drop)
}

pub(crate) fn cut(lan: &Host, cut: Cut<'_>) -> anyhow::Result<()> {
    let (set, element) = match cut {
        Cut::Between(from, to) => ("between", format!("\"{from}\" . \"{to}\"")),
        Cut::FromHost(host) => ("from", format!("\"{host}\"")),
        Cut::ToHost(host) => ("to", format!("\"{host}\"")),
    };
    lan.plumb(&["nft", &format!("add element bridge faults {set} {{ {element} }}")]).map(drop)
}

pub(crate) fn heal(lan: &Host) -> anyhow::Result<()> {
    let flush = ["between", "from", "to"].map(|set| format!("flush set bridge faults {set}\n"));
    lan.plumb(&["nft", &flush.concat()]).map(drop)
}
