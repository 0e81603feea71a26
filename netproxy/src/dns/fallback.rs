//! Lets other nodes answer the pods of this node while its own DNS server does not run.
//!
//! The kernel decides for each query, so this also works after a crash. If a socket listens at the
//! cluster's DNS address, the query is for it. Otherwise its destination is replaced by the first
//! address of another node's pod range, which no pod has. That node sends it to its own server.
//!
//! ```text
//! pod -> 10.43.0.10:53 -+-> the node's own server
//!                       '-> 10.42.1.0:53 -> node n2 -> 10.43.0.10:53 there
//! ```
//!
//! Queries over UDP to the node's own server are not tracked. The kernel would otherwise keep sending
//! a client's next queries to the socket that is gone.
//!
//! Both addresses belong to the node, and policies treat them as CoreDNS. So pods may reach only
//! port 53 at these addresses.
//!
//! The plugin `portmap` applies a pod's host port to all addresses of the node. The kernel stops at the
//! first rule that translates a connection, so an earlier one translates the DNS address to itself.

use std::{fmt::Write, net::IpAddr};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kontiki_base::errors::error_chain;

use crate::{
    command,
    nftables::{TableCheck, add_chain},
    observed::is_ready,
    plan::Family,
    routes, tables,
};

const TABLE: &str = tables::DNS;

/// The chain that exists if other nodes can answer.
const OTHERS: &str = "other-nodes";

/// How many other nodes answer. If some of them fail too, clients reach another one when they retry.
const OTHERS_MAX: usize = 3;

/// What the rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fallback {
    /// Addresses of the cluster's DNS server, at which each node has its own one.
    pub servers: Vec<IpAddr>,
    /// The ranges of all pods.
    pub pods: Vec<IpNet>,
    /// The ranges of this node's pods.
    pub own: Vec<IpNet>,
    /// The addresses at which other nodes answer.
    pub others: Vec<IpAddr>,
    /// Those of `servers` that a Service has taken over. Its rules need tracked queries.
    pub replaced: Vec<IpAddr>,
}

impl Fallback {
    /// The fallback of node `own`. The other nodes are the next ready ones by name, so that each node
    /// helps a few others.
    pub fn new(servers: &[IpAddr], pods: &[IpNet], nodes: &[&Node], own: &str) -> Fallback {
        let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
        let (own_node, others): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| name(node) == own);
        let mut others: Vec<&Node> = others.into_iter().filter(|node| is_ready(node)).collect();
        others.sort_by_key(|node| (name(node).as_str() < own, name(node)));
        let ranges = others.into_iter().map(routes::pod_ranges).filter(|ranges| !ranges.is_empty());
        Fallback {
            servers: servers.to_vec(),
            pods: pods.to_vec(),
            own: own_node.into_iter().flat_map(routes::pod_ranges).collect(),
            others: ranges.take(OTHERS_MAX).flatten().map(|range| range.network()).collect(),
            replaced: Vec::new(),
        }
    }

    /// The commands that replace the table.
    pub fn rules(&self) -> String {
        let mut chains: [Vec<String>; 7] = Default::default();
        let [input, prerouting, output, nat, nat_output, postrouting, others] = &mut chains;
        for family in Family::ALL {
            let ip = if family == Family::V4 { "ip" } else { "ip6" };
            let servers: Vec<IpAddr> = self
                .servers
                .iter()
                .copied()
                .filter(|ip| Family::from_address(*ip) == family)
                .collect();
            let all = in_family(&self.pods, family);
            let own = in_family(&self.own, family);
            let Some(server) = servers.first() else { continue };
            let at = |ranges: &[IpNet]| list(ranges.iter().map(IpNet::network));
            let ports = "meta l4proto { tcp, udp } th dport 53";
            if !all.is_empty() {
                let (all, here) = (list(&all), at(&own));
                if !own.is_empty() {
                    nat.push(format!(
                        "{ip} saddr {all} {ip} daddr {here} {ports} dnat {ip} to {server}"
                    ));
                }
                let both = list(servers.iter().copied().chain(own.iter().map(IpNet::network)));
                if input.is_empty() {
                    input.extend([
                        format!("{ports} accept"),
                        "ct direction reply accept".to_owned(),
                    ]);
                }
                input.push(format!("{ip} saddr {all} {ip} daddr {both} iifname != \"lo\" drop"));
            }
            // The node's own queries have the address as their source, to which no pod can answer.
            for server in servers.iter().filter(|server| self.replaced.contains(server)) {
                postrouting.push(format!("{ip} saddr {server} ct status dnat masquerade"));
            }
            let addresses =
                self.others.iter().copied().filter(|ip| Family::from_address(*ip) == family);
            let target = any_of(&addresses.collect::<Vec<_>>());
            let mut kept = servers;
            kept.retain(|server| !self.replaced.contains(server));
            let to_itself = |server| format!("{ip} daddr {server} {ports} dnat {ip} to {server}");
            nat_output.extend(kept.iter().map(to_itself));
            let Some(target) = target.filter(|_| !own.is_empty() && !kept.is_empty()) else {
                continue;
            };
            let from = list(&own);
            let to = list(&kept);
            let listens = "socket wildcard 0";
            prerouting
                .push(format!("{ip} daddr {to} {ip} saddr {from} udp dport 53 {listens} notrack"));
            output.push(format!("{ip} saddr {to} {ip} daddr {from} udp sport 53 notrack"));
            nat.push(format!("{ip} saddr {from} {ip} daddr {to} {ports} jump {OTHERS}"));
            if others.is_empty() {
                others.push(format!("{listens} return"));
            }
            others.push(format!("meta nfproto {} dnat {ip} to {target}", protocol(family)));
        }
        nat.extend(nat_output.iter().cloned());
        let heads = [
            ("input", Some("type filter hook input priority filter; policy accept;")),
            ("prerouting", Some("type filter hook prerouting priority raw; policy accept;")),
            ("output", Some("type filter hook output priority raw; policy accept;")),
            ("nat-prerouting", Some("type nat hook prerouting priority -101; policy accept;")),
            ("nat-output", Some("type nat hook output priority -101; policy accept;")),
            ("nat-postrouting", Some("type nat hook postrouting priority srcnat; policy accept;")),
            (OTHERS, None),
        ];
        let mut text = format!("add table {TABLE}\ndelete table {TABLE}\nadd table {TABLE}\n");
        // The last chain is first, because another one refers to it.
        for ((name, head), rules) in heads.into_iter().zip(&chains).rev() {
            if !rules.is_empty() {
                let _ = writeln!(text, "{}", add_chain(TABLE, name, head, rules));
            }
        }
        text
    }
}

fn in_family(ranges: &[IpNet], family: Family) -> Vec<IpNet> {
    let ranges = ranges.iter().filter(|range| Family::from_address(range.addr()) == family);
    ranges.map(IpNet::trunc).collect()
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}

fn protocol(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4",
        Family::V6 => "ipv6",
    }
}

/// Returns an nftables expression that picks one of the addresses at random for each connection.
fn any_of(addresses: &[IpAddr]) -> Option<String> {
    match addresses {
        [] => None,
        [one] => Some(one.to_string()),
        many => {
            let entries = many.iter().enumerate().map(|(index, one)| format!("{index} : {one}"));
            Some(format!("numgen random mod {} map {}", many.len(), list(entries)))
        }
    }
}

/// Whether other nodes answer at the moment, because of the rules that an earlier process has
/// written.
pub async fn is_active() -> bool {
    let words = ["list", "chain", "inet", "kontiki-dns", OTHERS];
    command::run("nft", &words, "").await.is_ok()
}

/// The rules in the kernel.
#[derive(Debug, Default)]
pub struct Rules {
    written: Option<Fallback>,
    has_failed: bool,
    check: Option<TableCheck>,
}

impl Rules {
    /// Writes rules, unless the kernel has them. A failure is logged once.
    pub async fn write(&mut self, wanted: Fallback) {
        if self.written.as_ref() == Some(&wanted) {
            return;
        }
        let check = self.check.get_or_insert_with(|| TableCheck::new(TABLE, "input"));
        let result = check.replace(&wanted.rules()).await;
        if let (Err(error), false) = (&result, self.has_failed) {
            tracing::warn!(
                "pods of this node cannot resolve names while it restarts: {}",
                error_chain(error)
            );
        }
        self.has_failed = result.is_err();
        self.written = result.is_ok().then_some(wanted);
    }

    /// Whether the written rules leave exactly these addresses to Services.
    pub(crate) fn leave_to_services(&self, replaced: &[IpAddr]) -> bool {
        self.written.as_ref().map_or(replaced.is_empty(), |written| written.replaced == replaced)
    }

    /// Returns when another program has changed the rules, so that they need a write. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        let Some(check) = &mut self.check else { return std::future::pending().await };
        check.changed().await;
        self.written = None;
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use kontiki_api::typed::Object;

    use super::*;

    fn node(name: &str, ready: bool, ranges: &[&str]) -> Node {
        let status = if ready { "True" } else { "False" };
        Node::from_value(kontiki_json::json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "spec": {"podCIDRs": ranges},
            "status": {"conditions": [{"type": "Ready", "status": status}]},
        }))
        .expect("a Node")
    }

    fn fallback(nodes: &[Node], own: &str) -> Fallback {
        let pods = ["10.42.0.0/16", "fd42::/48"].map(|range| range.parse().expect("a range"));
        let servers = ["10.43.0.10", "fd43::a"].map(|address| address.parse().expect("an address"));
        Fallback::new(&servers, &pods, &nodes.iter().collect::<Vec<_>>(), own)
    }

    #[test]
    fn next_ready_nodes_answer() {
        let names = ["n1", "n2", "n3", "n4", "n5", "n6"];
        let nodes = names.iter().enumerate().map(|(index, name)| {
            node(name, *name != "n4", &[format!("10.42.{index}.0/24").as_str()])
        });
        let mut nodes: Vec<Node> = nodes.collect();
        nodes.push(node("a-server-without-pods", true, &[]));
        let rows = [
            ("n1", vec!["10.42.1.0", "10.42.2.0", "10.42.4.0"]),
            ("n5", vec!["10.42.5.0", "10.42.0.0", "10.42.1.0"]),
            ("n7", vec!["10.42.0.0", "10.42.1.0", "10.42.2.0"]),
        ];
        for (own, expected) in rows {
            let others = fallback(&nodes, own).others;
            let others: Vec<String> = others.iter().map(IpAddr::to_string).collect();
            assert_eq!(others, expected, "for {own}");
        }
    }

    #[test]
    fn a_node_alone_only_answers() {
        expect![[r#"
            add table inet kontiki-dns
            delete table inet kontiki-dns
            add table inet kontiki-dns
            add chain inet kontiki-dns nat-output { type nat hook output priority -101; policy accept; }
            add rule inet kontiki-dns nat-output ip daddr 10.43.0.10 meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-output ip6 daddr fd43::a meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd43::a
            add chain inet kontiki-dns nat-prerouting { type nat hook prerouting priority -101; policy accept; }
            add rule inet kontiki-dns nat-prerouting ip saddr { 10.42.0.0/16 } ip daddr { 10.42.0.0 } meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-prerouting ip daddr 10.43.0.10 meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-prerouting ip6 daddr fd43::a meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd43::a
            add chain inet kontiki-dns input { type filter hook input priority filter; policy accept; }
            add rule inet kontiki-dns input meta l4proto { tcp, udp } th dport 53 accept
            add rule inet kontiki-dns input ct direction reply accept
            add rule inet kontiki-dns input ip saddr { 10.42.0.0/16 } ip daddr { 10.43.0.10, 10.42.0.0 } iifname != "lo" drop
            add rule inet kontiki-dns input ip6 saddr { fd42::/48 } ip6 daddr { fd43::a } iifname != "lo" drop
        "#]]
        .assert_eq(&fallback(&[node("n1", true, &["10.42.0.0/24"])], "n1").rules());
    }

    #[test]
    fn queries_to_a_replaced_address_are_left_to_its_service() {
        let nodes = [
            node("n1", true, &["10.42.0.0/24", "fd42:0:0:1::/64"]),
            node("n2", true, &["10.42.1.0/24", "fd42:0:0:2::/64"]),
        ];
        let replaced = vec![[10, 43, 0, 10].into()];
        let rules = Fallback { replaced, ..fallback(&nodes, "n1") }.rules();
        let diverts = |rule: &&str| rule.contains("notrack") || rule.contains("jump");
        let diverting = Vec::from_iter(rules.lines().filter(diverts));
        assert_eq!(diverting.len(), 3);
        assert!(rules.contains("nat-postrouting ip saddr 10.43.0.10 ct status dnat masquerade"));
        assert!(diverting.iter().all(|rule| rule.contains("fd43::a")), "{diverting:?}");
    }

    #[test]
    fn other_nodes_answer_unless_a_socket_listens() {
        let nodes = [
            node("n1", true, &["10.42.0.0/24", "fd42:0:0:1::/64"]),
            node("n2", true, &["10.42.1.0/24", "fd42:0:0:2::/64"]),
            node("n3", true, &["10.42.2.0/24"]),
        ];
        expect![[r#"
            add table inet kontiki-dns
            delete table inet kontiki-dns
            add table inet kontiki-dns
            add chain inet kontiki-dns other-nodes
            add rule inet kontiki-dns other-nodes socket wildcard 0 return
            add rule inet kontiki-dns other-nodes meta nfproto ipv4 dnat ip to numgen random mod 2 map { 0 : 10.42.1.0, 1 : 10.42.2.0 }
            add rule inet kontiki-dns other-nodes meta nfproto ipv6 dnat ip6 to fd42:0:0:2::
            add chain inet kontiki-dns nat-output { type nat hook output priority -101; policy accept; }
            add rule inet kontiki-dns nat-output ip daddr 10.43.0.10 meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-output ip6 daddr fd43::a meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd43::a
            add chain inet kontiki-dns nat-prerouting { type nat hook prerouting priority -101; policy accept; }
            add rule inet kontiki-dns nat-prerouting ip saddr { 10.42.0.0/16 } ip daddr { 10.42.0.0 } meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-prerouting ip saddr { 10.42.0.0/24 } ip daddr { 10.43.0.10 } meta l4proto { tcp, udp } th dport 53 jump other-nodes
            add rule inet kontiki-dns nat-prerouting ip6 saddr { fd42::/48 } ip6 daddr { fd42:0:0:1:: } meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd43::a
            add rule inet kontiki-dns nat-prerouting ip6 saddr { fd42:0:0:1::/64 } ip6 daddr { fd43::a } meta l4proto { tcp, udp } th dport 53 jump other-nodes
            add rule inet kontiki-dns nat-prerouting ip daddr 10.43.0.10 meta l4proto { tcp, udp } th dport 53 dnat ip to 10.43.0.10
            add rule inet kontiki-dns nat-prerouting ip6 daddr fd43::a meta l4proto { tcp, udp } th dport 53 dnat ip6 to fd43::a
            add chain inet kontiki-dns output { type filter hook output priority raw; policy accept; }
            add rule inet kontiki-dns output ip saddr { 10.43.0.10 } ip daddr { 10.42.0.0/24 } udp sport 53 notrack
            add rule inet kontiki-dns output ip6 saddr { fd43::a } ip6 daddr { fd42:0:0:1::/64 } udp sport 53 notrack
            add chain inet kontiki-dns prerouting { type filter hook prerouting priority raw; policy accept; }
            add rule inet kontiki-dns prerouting ip daddr { 10.43.0.10 } ip saddr { 10.42.0.0/24 } udp dport 53 socket wildcard 0 notrack
            add rule inet kontiki-dns prerouting ip6 daddr { fd43::a } ip6 saddr { fd42:0:0:1::/64 } udp dport 53 socket wildcard 0 notrack
            add chain inet kontiki-dns input { type filter hook input priority filter; policy accept; }
            add rule inet kontiki-dns input meta l4proto { tcp, udp } th dport 53 accept
            add rule inet kontiki-dns input ct direction reply accept
            add rule inet kontiki-dns input ip saddr { 10.42.0.0/16 } ip daddr { 10.43.0.10, 10.42.0.0 } iifname != "lo" drop
            add rule inet kontiki-dns input ip6 saddr { fd42::/48 } ip6 daddr { fd43::a, fd42:0:0:1:: } iifname != "lo" drop
        "#]].assert_eq(&fallback(&nodes, "n1").rules());
    }
}
