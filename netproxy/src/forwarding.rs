//! IP forwarding, which pods need. It is a setting of the whole host, and other programs may disable it
//! again.

use std::{
    fs,
    net::{IpAddr, Ipv6Addr},
    path::Path,
    time::Duration,
};

use ipnet::IpNet;

use crate::plan::Family;

const IPV4: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV6: &str = "/proc/sys/net/ipv6/conf";
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Enables forwarding again whenever another program has disabled it. Runs until cancelled.
pub(crate) async fn keep_enabled(cluster_cidrs: Vec<IpNet>, node_ips: Vec<IpAddr>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        enable(&cluster_cidrs, &node_ips);
    }
}

/// Enables forwarding for the address families that both the cluster and the node have.
pub(crate) fn enable(cluster_cidrs: &[IpNet], node_ips: &[IpAddr]) {
    for family in Family::ALL {
        let is_in_cluster =
            cluster_cidrs.iter().any(|range| Family::from_address(range.addr()) == family);
        let has_node =
            node_ips.is_empty() || node_ips.iter().any(|ip| Family::from_address(*ip) == family);
        if !is_in_cluster || !has_node {
            continue;
        }
        let path = match family {
            Family::V4 => Path::new(IPV4).to_owned(),
            Family::V6 => {
                keep_router_advertisements(node_ips);
                Path::new(IPV6).join("all/forwarding")
            }
        };
        // If it is enabled, the file may be read-only.
        if !is(&path, "1")
            && let Err(error) = fs::write(&path, "1")
        {
            let path = path.display();
            tracing::error!("pods have no network: cannot enable IP forwarding in {path}: {error}");
        }
    }
}

fn is(path: &Path, value: &str) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.trim() == value)
}

/// Sets `accept_ra` to 2 on the node's interfaces. A forwarding host otherwise ignores the router
/// advertisements that give it its address and default route. Pod interfaces are left alone,
/// because pods are not routers.
fn keep_router_advertisements(node_ips: &[IpAddr]) {
    let table = fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    for interface in interfaces_with(&table, node_ips) {
        let path = Path::new(IPV6).join(interface).join("accept_ra");
        if is(&path, "1")
            && let Err(error) = fs::write(&path, "2")
        {
            let path = path.display();
            tracing::warn!("this node may lose its IPv6 address: cannot set {path} to 2: {error}");
        }
    }
}

/// The interfaces with these addresses, from the kernel's table of IPv6 addresses.
fn interfaces_with<'a>(table: &'a str, addresses: &[IpAddr]) -> Vec<&'a str> {
    let interface = |line: &'a str| {
        let mut words = line.split_whitespace();
        let address = Ipv6Addr::from(u128::from_str_radix(words.next()?, 16).ok()?);
        words.next_back().filter(|_| addresses.contains(&address.into()))
    };
    table.lines().filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_found_by_their_addresses() {
        let table = "\
            fe80000000000000b837bdfffeb9c7f0 02 40 20 c0    veth7\n\
            fd990000000000000000000000000011 03 40 00 82     eth0\n\
            00000000000000000000000000000001 01 80 10 80       lo\n";
        let own = ["10.99.0.11", "fd99::11"].map(|address| address.parse().unwrap());
        assert_eq!(interfaces_with(table, &own), ["eth0"]);
    }
}
