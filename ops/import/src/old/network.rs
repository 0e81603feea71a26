//! Removes the rules and links of the old service proxy and pod network. They would keep sending
//! traffic to addresses that no pod has any more. Their programs make them again at their next start.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use kontiki_base::programs;
use kontiki_netlink::link;
use kontiki_netproxy::command;

use super::Installation;
use crate::systemd::run;

/// The programs of iptables, and for the legacy ones the file with their tables, since listing a
/// table would create it.
const BACKENDS: [(&str, Option<&str>); 4] = [
    ("iptables-nft", None),
    ("ip6tables-nft", None),
    ("iptables-legacy", Some("/proc/net/ip_tables_names")),
    ("ip6tables-legacy", Some("/proc/net/ip6_tables_names")),
];
/// kube-proxy lets packets for the loopback network be routed, and this chain keeps other hosts from
/// using that.
const GUARD_CHAIN: &str = "KUBE-FIREWALL";
/// The beginnings of chains that belong to the pod network and its policies.
const POD_NETWORK_CHAINS: [&str; 4] = ["FLANNEL-", "KUBE-ROUTER-", "KUBE-POD-FW-", "KUBE-NWPLCY-"];
/// Words in the comments of their rules in shared chains.
const POD_NETWORK_COMMENTS: [&str; 2] = ["flanneld ", "kube-router "];
const POD_NETWORK_LINKS: [&str; 5] =
    ["cni0", "flannel.1", "flannel-v6.1", "flannel-wg", "flannel-wg-v6"];
const PROXY_TABLES: [&str; 2] = ["ip kube-proxy", "ip6 kube-proxy"];
const POD_NETWORK_TABLES: [&str; 2] = ["ip flannel-ipv4", "ip6 flannel-ipv6"];

pub(crate) async fn remove(old: &Installation, with_pod_network: bool) -> Result<()> {
    for (backend, tables_file) in BACKENDS {
        let present = tables_file.map(|path| fs::read_to_string(path).unwrap_or_default());
        let programs = find(old, backend).zip(find(old, &format!("{backend}-restore")));
        let Some((lister, restorer)) = programs else { continue };
        for table in ["filter", "nat", "mangle"] {
            if present.as_ref().is_some_and(|present| present.lines().all(|name| name != table)) {
                continue;
            }
            // A table that the kernel lacks has no rules.
            let listed =
                run(&lister, &["-w", "5", "-t", table, "-S"], "").await.unwrap_or_default();
            let changes = changes(&listed, with_pod_network);
            if !changes.is_empty() {
                let text = format!("*{table}\n{}\nCOMMIT\n", changes.join("\n"));
                run(&restorer, &["--noflush"], &text).await?;
            }
        }
    }
    let pod_network_tables = POD_NETWORK_TABLES.iter().filter(|_| with_pod_network);
    let listed = command::run("nft", &["list", "tables"], "").await?;
    for table in PROXY_TABLES.iter().chain(pod_network_tables) {
        if listed.lines().any(|line| line == format!("table {table}")) {
            command::run("nft", &["-f", "-"], &format!("delete table {table}\n")).await?;
        }
    }
    if link::find("kube-ipvs0")?.is_some() {
        // Without the link's addresses, only the services of node ports would stay in effect.
        if let Some(ipvsadm) = find(old, "ipvsadm") {
            run(&ipvsadm, &["--clear"], "").await?;
        }
        link::delete("kube-ipvs0")?;
    }
    for name in POD_NETWORK_LINKS.iter().filter(|_| with_pod_network) {
        if link::find(name)?.is_some() {
            link::delete(name).with_context(|| format!("cannot delete the link {name}"))?;
        }
    }
    Ok(())
}

/// Finds a program on the host, or else among those that k3s brings.
fn find(old: &Installation, name: &str) -> Option<PathBuf> {
    let of_k3s =
        || programs::find(old.k3s.as_ref()?.data_dir.join("data/current/bin/aux").join(name));
    programs::find(name).or_else(of_k3s)
}

/// Returns the commands that remove the old chains from a table, which is listed by `-S`.
fn changes(listed: &str, with_pod_network: bool) -> Vec<String> {
    let is_old = |chain: &str| {
        if POD_NETWORK_CHAINS.iter().any(|start| chain.starts_with(start)) {
            with_pod_network
        } else {
            chain.starts_with("KUBE-") && chain != GUARD_CHAIN
        }
    };
    let chains = listed.lines().filter_map(|line| line.strip_prefix("-N "));
    let chains: Vec<&str> = chains.filter(|chain| is_old(chain)).collect();
    let is_deleted = |rule: &&str| {
        let words: Vec<&str> = rule.split(' ').collect();
        let jumps = words.windows(2).any(|pair| matches!(pair[0], "-j" | "-g") && is_old(pair[1]));
        let is_marked = POD_NETWORK_COMMENTS.iter().any(|comment| rule.contains(comment));
        !is_old(words[0]) && (jumps || (with_pod_network && is_marked))
    };
    let rules = listed.lines().filter_map(|line| line.strip_prefix("-A ")).filter(is_deleted);
    let deletions = rules.map(|rule| format!("-D {rule}"));
    let flushes = chains.iter().map(|chain| format!("-F {chain}"));
    deletions.chain(flushes).chain(chains.iter().map(|chain| format!("-X {chain}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = "\
-P FORWARD DROP
-N FLANNEL-FWD
-N KUBE-FIREWALL
-N KUBE-SERVICES
-N ufw-input
-A INPUT -j KUBE-FIREWALL
-A INPUT -j ufw-input
-A FORWARD -m comment --comment \"service portals\" -j KUBE-SERVICES
-A FORWARD -j FLANNEL-FWD
-A KUBE-SERVICES -d 10.96.0.9/32 -j REJECT
";

    #[test]
    fn rules_of_others_and_of_a_network_that_stays_are_kept() {
        let portals = "-D FORWARD -m comment --comment \"service portals\" -j KUBE-SERVICES";
        assert_eq!(changes(LISTED, false), [portals, "-F KUBE-SERVICES", "-X KUBE-SERVICES"]);
        let with_pod_network = [
            portals,
            "-D FORWARD -j FLANNEL-FWD",
            "-F FLANNEL-FWD",
            "-F KUBE-SERVICES",
            "-X FLANNEL-FWD",
            "-X KUBE-SERVICES",
        ];
        assert_eq!(changes(LISTED, true), with_pod_network);
    }
}
