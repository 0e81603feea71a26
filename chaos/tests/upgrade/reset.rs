//! After `kontiki reset`, a host is as it was before its first start.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use kontiki_lab::{Host, Lab, Signal};
use kontiki_testkit::eventually;

use super::stage::{NODES, STEP_MAX, Stage};

/// What is not ours: a firewall, a table, a route, and files that pods mount.
const FOREIGN: &str = "
    iptables -P FORWARD DROP
    iptables -t nat -A POSTROUTING -s 192.0.2.0/24 -j MASQUERADE
    nft add table inet kontiki-of-the-administrator
    ip route add unreachable 192.0.2.0/24
    mkdir -p /run/foreign/inner
    echo kept > /run/foreign/inner/file
    echo kept > /var/lib/kontiki/notes
    mkdir /var/log/pods/other_pod_1";

/// Prints the state of a host, whose cgroup is the argument. iptables leaves its empty tables.
const STATE: &str = r#"
    nft list tables | grep -v '^table ip'
    for program in iptables ip6tables; do $program -S; $program -t nat -S; done
    ip -brief address
    ip -4 route show table all; ip -6 route; ip -4 rule; ip -6 rule
    cut -d' ' -f5 /proc/self/mountinfo
    ps -eo stat=,comm= | awk '$1 !~ /Z/ && $2 !~ /^(sh|ps|awk)$/ { print $2 }'
    ls -d /sys/fs/cgroup$0/*/ /sys/fs/cgroup/*$0/*/ 2> /dev/null
    find /run /var/lib/cni /var/lib/kontiki ! -type d ! -name '*.lock' | sort
    find /run/kontiki /var/log/pods /var/log/containers 2> /dev/null
    ls "$1"/kontiki.next "$1"/kontiki.previous 2> /dev/null
    losetup --noheadings --output BACK-FILE | grep "$2"
    true"#;

/// The state of each node.
pub(crate) type States = BTreeMap<&'static str, String>;

pub(crate) fn prepare(lab: &Lab) -> Result<States> {
    let prepare = |name| {
        let host = lab.host(name)?;
        host.run(&["sh", "-ec", FOREIGN])?;
        Ok((name, state(host, "no volume yet")?))
    };
    NODES.into_iter().map(prepare).collect()
}

fn state(host: &Host, volume: &str) -> Result<String> {
    host.run(&["sh", "-c", STATE, &host.cgroup(), &host.disk().display().to_string(), volume])
}

pub(crate) async fn leaves_hosts_as_they_were(stage: &Stage, before: &States) -> Result<()> {
    let volume = stage.succeeds("s2", &["get", "pv", "-o", "name"])?;
    let volume = volume.trim().trim_start_matches("persistentvolume/");
    let used = state(stage.host("w2"), volume)?;
    for ours in
        ["kontiki-vxlan", "kontiki-pods", "host-ports", "veth", "proto 107", "kubepods", ".img"]
    {
        ensure!(used.contains(ours), "no {ours} in {used}");
    }
    let yes = ["reset", "--yes"];
    stage.fails("w1", &yes, "kontiki runs on this host")?;
    stage.daemon("w2").signal(Signal::Kill);
    stage.daemon("w2").wait().await;
    for node in NODES {
        stage.host(node).run(&["kill", &stage.service(node)?])?;
        eventually("the service has stopped", STEP_MAX, async || stage.service(node).is_err())
            .await?;
    }

    stage.fails("w1", &["reset"], "run this again with --yes")?;
    stage.fails(
        "w1",
        &["reset", "--yes", "--data-dir=/run/typo"],
        "add --data-dir /var/lib/kontiki",
    )?;
    stage.succeeds("w1", &yes)?;

    // Without containerd, its shims and their containers are found all the same.
    let containerd = stage.host("w2").run(&["pgrep", "--exact", "containerd"])?;
    stage.host("w2").run(&["kill", "-KILL", containerd.trim()])?;
    stage.fails("w2", &yes, "add --delete-local-volumes")?;
    stage.succeeds("w2", &["reset", "--yes", "--delete-local-volumes"])?;

    stage.fails("s1", &yes, "is still a member")?;
    stage.succeeds("s2", &["member", "remove", "s1"])?;
    stage.succeeds("s1", &yes)?;

    for node in NODES {
        let after = state(stage.host(node), volume)?;
        let only = |one: &str, other: &str| -> Vec<String> {
            one.lines()
                .filter(|line| other.lines().all(|l| l != *line))
                .map(str::to_owned)
                .collect()
        };
        let (left, lost) = (only(&after, &before[node]), only(&before[node], &after));
        ensure!(left.is_empty() && lost.is_empty(), "{node}: left {left:#?}, lost {lost:#?}");
        stage.succeeds(node, &yes)?;
    }
    Ok(())
}
