//! Removes our rules from iptables: those that let pods through the host's firewall, and those of CNI's
//! plugin `portmap` for host ports.

use std::fs;

use kontiki_netproxy::{command, command::Error};

/// Programs that list and change rules, and for the legacy ones the file with their tables: listing a
/// table would create it.
const BACKENDS: [(&str, &str, Option<&str>); 4] = [
    ("iptables-nft", "iptables-nft-restore", None),
    ("ip6tables-nft", "ip6tables-nft-restore", None),
    ("iptables-legacy", "iptables-legacy-restore", Some("/proc/net/ip_tables_names")),
    ("ip6tables-legacy", "ip6tables-legacy-restore", Some("/proc/net/ip6_tables_names")),
];
/// Parts of our rules, as iptables lists them.
const COMMENTS: [&str; 2] = ["--comment kontiki-pods ", r#"--comment "dnat name: \"kontiki\" "#];
/// The chains of `portmap` that all its networks share. The first has a rule for each pod.
const SHARED: [&str; 3] = ["CNI-HOSTPORT-DNAT", "CNI-HOSTPORT-MASQ", "CNI-HOSTPORT-SETMARK"];

/// The shared chains are removed only from a worker.
pub(super) async fn remove_rules(is_worker: bool) -> Result<(), Error> {
    for (program, restore, tables) in BACKENDS {
        let tables = tables.map(|path| fs::read_to_string(path).unwrap_or_default());
        for table in ["filter", "nat"] {
            if tables.as_ref().is_some_and(|tables| tables.lines().all(|name| name != table)) {
                continue;
            }
            // Without the program or the table, there are no rules of ours either.
            let listed = command::run(program, &["-w", "5", "-t", table, "-S"], "").await;
            let changes = changes(&listed.unwrap_or_default(), is_worker);
            if !changes.is_empty() {
                let text = format!("*{table}\n{}\nCOMMIT\n", changes.join("\n"));
                command::run(restore, &["--noflush"], &text).await?;
            }
        }
    }
    Ok(())
}

/// The commands that remove our rules from a table, which is listed by `-S`. Pure.
fn changes(listed: &str, is_worker: bool) -> Vec<String> {
    fn target(rule: &str) -> &str {
        rule.rsplit_once(" -j ").map_or("", |(_, target)| target)
    }
    let rules = || listed.lines().filter_map(|line| line.strip_prefix("-A "));
    let is_ours = |rule: &str| COMMENTS.iter().any(|comment| rule.contains(comment));
    let mut deleted: Vec<&str> = rules().filter(|rule| is_ours(rule)).collect();
    let mut chains: Vec<&str> =
        deleted.iter().map(|rule| target(rule)).filter(|to| to.starts_with("CNI-DN-")).collect();
    chains.sort_unstable();
    chains.dedup();
    let existing = || listed.lines().filter_map(|line| line.strip_prefix("-N "));
    let has_others = rules().any(|rule| rule.starts_with(SHARED[0]) && !is_ours(rule))
        || existing().any(|chain| chain.starts_with("CNI-DN-") && !chains.contains(&chain));
    if is_worker && !has_others {
        let jumps = rules().filter(|rule| SHARED.contains(&target(rule)));
        deleted.extend(jumps.filter(|rule| !rule.starts_with("CNI-")));
        chains.extend(existing().filter(|chain| SHARED.contains(chain)));
    }
    let commands = [("-D", &deleted), ("-F", &chains), ("-X", &chains)].into_iter();
    commands.flat_map(|(verb, all)| all.iter().map(move |one| format!("{verb} {one}"))).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const NAT: &str = r#"-N CNI-DN-1
-N CNI-HOSTPORT-DNAT
-N CNI-HOSTPORT-SETMARK
-N DOCKER
-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
-A PREROUTING -j DOCKER
-A CNI-DN-1 -s 127.0.0.1/32 -j CNI-HOSTPORT-SETMARK
-A CNI-HOSTPORT-DNAT -m comment --comment "dnat name: \"kontiki\" id: \"a\"" -j CNI-DN-1
"#;

    #[test]
    fn shared_chains_stay_while_another_network_uses_them() {
        expect![[r#"
            -D CNI-HOSTPORT-DNAT -m comment --comment "dnat name: \"kontiki\" id: \"a\"" -j CNI-DN-1
            -D PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
            -F CNI-DN-1
            -F CNI-HOSTPORT-DNAT
            -F CNI-HOSTPORT-SETMARK
            -X CNI-DN-1
            -X CNI-HOSTPORT-DNAT
            -X CNI-HOSTPORT-SETMARK"#]]
        .assert_eq(&changes(NAT, true).join("\n"));
        let podman =
            r#"-A CNI-HOSTPORT-DNAT -m comment --comment "dnat name: \"podman\"" -j CNI-DN-2"#;
        let left = changes(&format!("{NAT}{podman}\n"), true);
        assert_eq!(left[1..], ["-F CNI-DN-1", "-X CNI-DN-1"]);
        assert_eq!(changes(NAT, false), left);
    }
}
