//! The chains and sets that the table always has.

use std::fmt::Write;

use ipnet::IpNet;
use kontiki_api::ingress::PROXY_HOP_LIMIT;

use super::TABLE;
use crate::{
    nftables::add_chain, plan::Family, pod_network::OTHERS_HOP_LIMIT, policy::cluster::Direction,
};

/// The name prefix of the chains and maps that judge the node's own proxy.
const PROXY: &str = "proxy";

/// The name prefixes of the maps from the address of a local pod to its chains.
pub(super) const MAPS: [&str; 3] = [name(Direction::Ingress), name(Direction::Egress), PROXY];

/// Returns the name prefix of a direction's chains and maps.
pub(super) const fn name(direction: Direction) -> &'static str {
    match direction {
        Direction::Ingress => "to",
        Direction::Egress => "from",
    }
}

/// Returns the name suffix of an address family's chains, maps and sets.
pub(super) fn digit(family: Family) -> char {
    match family {
        Family::V4 => '4',
        Family::V6 => '6',
    }
}

/// The name of a family in rules.
pub(super) fn ip(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip",
        Family::V6 => "ip6",
    }
}

/// The type of its addresses.
pub(super) fn address_type(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4_addr",
        Family::V6 => "ipv6_addr",
    }
}

/// Replaces an existing table by one without pods. Local addresses without an entry are dropped, so
/// that no pod starts unprotected.
pub(super) fn text(ranges: &[IpNet]) -> String {
    let mut text = format!("add table {TABLE}\ndelete table {TABLE}\nadd table {TABLE}\n");
    for family in Family::ALL {
        let (digit, address) = (digit(family), address_type(family));
        let ranges = ranges.iter().filter(|range| Family::from_address(range.addr()) == family);
        let ranges: Vec<String> = ranges.map(|range| range.trunc().to_string()).collect();
        let elements = if ranges.is_empty() {
            String::new()
        } else {
            format!(" elements = {{ {} }};", ranges.join(", "))
        };
        let _ = writeln!(
            text,
            "add set {TABLE} local{digit} {{ type {address}; flags interval;{elements} }}\n\
             add set {TABLE} self{digit} {{ type {address} . {address}; }}"
        );
        for name in MAPS {
            let _ = writeln!(text, "add map {TABLE} {name}{digit} {{ type {address} : verdict; }}");
        }
    }
    // Policies cannot block a pod's traffic to itself.
    let denied = Family::ALL.map(|family| {
        let (ip, digit) = (ip(family), digit(family));
        format!("{ip} saddr . {ip} daddr @self{digit} accept")
    });
    text += &chain("denied", &[&denied[..], &["counter drop".to_owned()]].concat());
    for family in Family::ALL {
        let sides = [Direction::Ingress, Direction::Egress, Direction::Ingress];
        for (name, side) in MAPS.into_iter().zip(sides) {
            let name = format!("{name}{}", digit(family));
            let look_up = format!("{} vmap @{name}", own_address(family, side));
            text += &chain(&name, &[look_up, "goto denied".to_owned()]);
        }
    }
    let first = [
        "ct direction reply accept",
        // Errors about a connection, such as a packet that is too large. `icmpv6` is a keyword,
        // whereas `nft` would look `ipv6-icmp` up in `/etc/protocols`.
        "ct state related meta l4proto { icmp, icmpv6 } accept",
        // A pod cannot evade its rules with an address that is not its own.
        "iifname \"veth*\" fib saddr . iif oif missing goto denied",
    ];
    let neighbours = "icmpv6 type { mld-listener-query, mld-listener-report, mld-listener-done, \
                      nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, \
                      mld2-listener-report } accept";
    let first = first.map(str::to_owned);
    let from = Family::ALL.map(|family| judge(family, Direction::Egress));
    let to = Family::ALL.map(|family| judge(family, Direction::Ingress));
    let forward = [&first[..], &from, &to].concat();
    // The node's own range contains an address of the node itself.
    let own =
        ["iifname lo accept", neighbours, "iifname \"veth*\" ip6 saddr fe80::/10 goto denied"];
    let input = [&own.map(str::to_owned)[..], &first, &from].concat();
    let output = Family::ALL.map(judge_proxy).to_vec();
    for (hook, rules) in [("output", output), ("forward", forward), ("input", input)] {
        let head = format!("type filter hook {hook} priority filter; policy accept;");
        let _ = writeln!(text, "{}", add_chain(TABLE, hook, Some(&head), &rules));
    }
    text
}

fn judge(family: Family, direction: Direction) -> String {
    let (name, digit) = (name(direction), digit(family));
    format!("{} @local{digit} jump {name}{digit}", own_address(family, direction))
}

/// The other programs of the node always reach its pods.
fn judge_proxy(family: Family) -> String {
    let ip = ip(family);
    let digit = digit(family);
    let limit = hop_limit(family);
    // The node's own range contains an address of the node itself.
    format!(
        "{limit} {PROXY_HOP_LIMIT} {ip} daddr @local{digit} fib daddr type != local \
         jump {PROXY}{digit}"
    )
}

/// Matches the packets of another node's proxy among those with that node's address. That node
/// lowers the hop limit of the others only if it sends them to a pod, and not to a port of this node.
pub(super) fn from_proxy(family: Family) -> String {
    format!("{} > {OTHERS_HOP_LIMIT} ct status ! dnat ", hop_limit(family))
}

fn hop_limit(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip ttl",
        Family::V6 => "ip6 hoplimit",
    }
}

fn own_address(family: Family, direction: Direction) -> String {
    let side = if direction == Direction::Ingress { "daddr" } else { "saddr" };
    format!("{} {side}", ip(family))
}

pub(super) fn chain(name: &str, rules: &[String]) -> String {
    add_chain(TABLE, name, None, rules) + "\n"
}
