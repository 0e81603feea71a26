//! Keeps TCP connections open when their address moves to another node.
//!
//! A stopping node gives its addresses up at once, so that new connections do not wait for its restart.
//! The next holder would reset the older connections, because it does not know them. Instead it forwards
//! their packets unchanged to the former holder, which replies directly to the clients.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use kontiki_base::errors::error_chain;
use kontiki_heartbeat::probe::Prober;
use kontiki_netlink::{
    blocking,
    conntrack::{self, Connection},
};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::Drains;
use crate::{
    command,
    tables::{FORWARDING_V4, FORWARDING_V6},
};

/// How long an announcement waits for the rules. A longer wait would make this node overdue.
const WRITE_MAX: Duration = Duration::from_millis(200);
/// How long the next rules wait for a scan of conntrack. A longer scan finishes in the background.
const SCAN_WAIT_MAX: Duration = Duration::from_millis(50);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A former holder counts as down after missing this many probes. Forwarding to it then ends, so
/// that its clients get a reset and reconnect.
const MISSED_MAX: u32 = 4;
/// The TTL limit of forwarded packets, because outdated rules of a stopped node may form a loop.
const HOPS_MAX: u8 = 8;
/// The leader states whole seconds, so the deadline of one drain differs a little in each response.
const DEADLINE_JITTER: Duration = Duration::from_secs(2);
const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";

/// The node to which this node forwards the packets for an address.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Hop {
    node: IpAddr,
    until: Instant,
}

/// Hops, by the address of the pool.
type Hops = BTreeMap<IpAddr, Hop>;

/// Writes the forwarding rules that the leader asks for.
#[derive(Default)]
pub(super) struct Forwarding {
    wanted: watch::Sender<Hops>,
    written: Notify,
}

impl Forwarding {
    /// Adds the hops from the leader's response, and waits briefly for their rules to be written. A
    /// hop that the leader no longer lists stays until it expires, because a restarted leader
    /// forgets the former holders.
    pub(super) async fn follow(&self, drains: Drains) {
        let written = self.written.notified();
        let now = Instant::now();
        let has_changed = self.wanted.send_if_modified(|hops| {
            hops.retain(|_, hop| hop.until > now);
            let mut has_changed = false;
            for (address, draining) in drains {
                let hop = Hop {
                    node: draining.address,
                    until: now + Duration::from_secs(draining.seconds),
                };
                let is_known = hops.get(&address).is_some_and(|known| {
                    known.node == hop.node && hop.until < known.until + DEADLINE_JITTER
                });
                if !is_known {
                    hops.insert(address, hop);
                    has_changed = true;
                }
            }
            has_changed
        });
        if has_changed {
            let _ = timeout(WRITE_MAX, written).await;
        }
    }

    /// Keeps the kernel's rules up to date. The rules expire by themselves after this process has ended.
    pub(super) async fn run(&self) {
        let mut wanted = self.wanted.subscribe();
        let mut written = Hops::new();
        let mut prober = None;
        loop {
            let now = Instant::now();
            let mut hops = wanted.borrow_and_update().clone();
            hops.retain(|_, hop| hop.until > now);
            if hops.is_empty() {
                prober = None;
            } else {
                remove_lost_nodes(&mut hops, prober.get_or_insert_with(Prober::open), now);
            }
            if hops != written {
                let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.starts_with(b"0"));
                let commands = rules(&hops, is_strict, now);
                if let Err(error) = command::run("nft", &["-f", "-"], &commands).await {
                    tracing::warn!(
                        "connections to a moved address may break; the kernel needs the modules \
                         nft_dup_ipv4 and nft_dup_ipv6: {}",
                        error_chain(&error)
                    );
                }
                let added = hops.iter().filter(|(address, hop)| written.get(address) != Some(hop));
                forget_closed_connections(added.map(|(address, _)| *address).collect()).await;
                written = hops;
            }
            self.written.notify_waiters();
            tokio::select! { biased;
                _ = wanted.changed() => {}
                () = sleep(PROBE_INTERVAL), if prober.is_some() => {}
            }
        }
    }
}

/// Deletes the conntrack entries of closed connections from when this node last held the addresses.
/// A client may have reused its port with the former holder. Its packets would match the old entry,
/// and would not be forwarded.
async fn forget_closed_connections(addresses: Vec<IpAddr>) {
    if addresses.is_empty() {
        return;
    }
    let is_stale = move |connection: &Connection| {
        connection.is_closed && addresses.contains(&connection.original.destination.ip())
    };
    let deletion = blocking(move || {
        conntrack::delete(is_stale).inspect_err(|error| {
            tracing::warn!("connections to a moved address may stall: {}", error_chain(error));
        })
    });
    let _ = timeout(SCAN_WAIT_MAX, deletion).await;
}

fn remove_lost_nodes(hops: &mut Hops, prober: &mut Prober, now: Instant) {
    let mut nodes: Vec<IpAddr> = hops.values().map(|hop| hop.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    for echo in prober.round(&nodes, now) {
        if echo.missed >= MISSED_MAX {
            hops.retain(|_, hop| hop.node != echo.address);
        }
    }
}

/// Returns the commands that replace both tables. The rules run after connection tracking and before NAT.
///
/// For an unknown connection, conntrack classifies a FIN or RST as invalid and other packets as
/// new. With `is_strict` (`nf_conntrack_tcp_loose=0`), it classifies all packets except SYN as
/// invalid. Only these packets are forwarded: other invalid packets may belong to this node's own
/// connections, which the former holder would reset.
fn rules(hops: &Hops, is_strict: bool, now: Instant) -> String {
    let invalid_flags = if is_strict { "syn == 0" } else { "(fin | rst) != 0" };
    let mut commands = String::new();
    for (is_ipv4, table, ip, kind, ttl, too_big) in [
        (true, FORWARDING_V4, "ip", "ipv4_addr", "ip ttl", "icmp type destination-unreachable"),
        (false, FORWARDING_V6, "ip6", "ipv6_addr", "ip6 hoplimit", "icmpv6 type packet-too-big"),
    ] {
        commands += &format!("add table {table}\ndelete table {table}\n");
        let mut moved = Vec::new();
        let mut former = Vec::new();
        for (address, hop) in hops.iter().filter(|(address, _)| address.is_ipv4() == is_ipv4) {
            moved.push(format!("{address} timeout {}s", (hop.until - now).as_secs() + 1));
            former.push(format!("{address} : {}", hop.node));
        }
        if moved.is_empty() {
            continue;
        }
        let moved = moved.join(", ");
        let former = former.join(", ");
        // The set repeats the keys of the map, because Linux before 6.5 cannot match against a map.
        commands += &format!(
            "table {table} {{
  set moved {{ type {kind}; flags timeout; elements = {{ {moved} }}; }}
  map former {{ type {kind} : {kind}; elements = {{ {former} }}; }}
  chain unknown {{
    {ttl} > {HOPS_MAX} {ttl} set {HOPS_MAX}
    {ttl} > 1 dup to {ip} daddr map @former drop
  }}
  chain prerouting {{
    type filter hook prerouting priority mangle;
    {ip} daddr @moved ct state new tcp flags & syn == 0 goto unknown
    {ip} daddr @moved ct state invalid tcp flags & {invalid_flags} goto unknown
    {ip} daddr @moved ct state invalid {too_big} goto unknown
  }}
}}
"
        );
    }
    commands
}
