//! The guests' network: a network namespace with a bridge and no external connectivity.

use std::{fs, process::Command, time::Duration};

use anyhow::{Result, ensure};
use kontiki_lab::Network;
use kontiki_testkit::eventually_blocking;

use crate::process::{self, shell};

/// The name of the process that keeps the namespace alive and serves the working directory at
/// [`URL`].
pub(crate) const PROCESS: &str = "lan";
pub(crate) const ADDRESS: &str = "10.99.0.1";
pub(crate) const URL: &str = "http://10.99.0.1";

const SET_UP: &str = "ip link set lo up
    ip link add br0 address 52:54:00:00:00:01 type bridge
    for host in 1 2 3; do ip address add 10.99.0.$host/24 dev br0; done
    ip link set br0 up
    echo ready
    exec busybox httpd -f";

/// Moves this thread, and all that it starts later, into the namespace. Creates the namespace if it
/// does not exist.
pub(crate) fn enter() -> Result<()> {
    let pid = match process::find(PROCESS) {
        Some(pid) => pid,
        None => process::start(PROCESS, Command::new("unshare").args(["-n", "sh", "-ec", SET_UP]))?,
    };
    eventually_blocking("the network is set up", Duration::from_secs(30), || {
        let log = fs::read_to_string(format!("{PROCESS}.log"))?;
        ensure!(log.starts_with("ready"), "{log}");
        Ok(())
    })?;
    Ok(Network::from_process(pid)?.enter()?)
}

pub(crate) fn add_port(name: &str) -> Result<()> {
    shell(&format!(
        "ip link show dev {name} || ip tuntap add dev {name} mode tap
        ip link set dev {name} master br0 up"
    ))
    .map(drop)
}

/// Turns isolation on or off. Isolated guests reach this machine but not each other.
pub(crate) fn set_isolated(is_isolated: bool) -> Result<()> {
    let state = if is_isolated { "on" } else { "off" };
    shell(&format!("for port in one two; do bridge link set dev $port isolated {state}; done"))
        .map(drop)
}

/// Keeps a guest from the servers on this machine, and from their probes.
pub(crate) fn cut_off(address: &str) -> Result<()> {
    let rules = format!(
        "table ip cuts {{
            chain input {{
                type filter hook input priority 0
                ip saddr {address} tcp dport 6443 drop
                ip saddr {address} ip protocol icmp drop
            }}
        }}\n"
    );
    process::output(Command::new("nft").args(["-f", "-"]), &rules).map(drop)
}

pub(crate) fn end_cuts() -> Result<()> {
    shell("nft add table ip cuts; nft delete table ip cuts").map(drop)
}

/// Makes the bridge drop all unencrypted pod traffic.
pub(crate) fn drop_plain_pod_traffic() -> Result<()> {
    let rules = "table bridge lan {
        chain forward {
            type filter hook forward priority 0
            ip saddr 10.42.0.0/16 drop
            ip daddr 10.42.0.0/16 drop
            udp dport 8472 drop
        }
    }\n";
    process::output(Command::new("nft").args(["-f", "-"]), rules).map(drop)
}

/// Counts from zero the packets between guests that are a copy's in clear, and those of WireGuard.
pub(crate) fn count_copy_traffic() -> Result<()> {
    let rules = "add table bridge copies
    delete table bridge copies
    table bridge copies {
        counter plain {}
        counter tunnelled {}
        chain forward {
            type filter hook forward priority 0
            tcp dport 23700-23999 counter name plain
            tcp sport 23700-23999 counter name plain
            udp dport 51820 counter name tunnelled
        }
    }\n";
    process::output(Command::new("nft").args(["-f", "-"]), rules).map(drop)
}

/// Returns the packets that [`count_copy_traffic`] has found `plain` or `tunnelled`.
pub(crate) fn counted(name: &str) -> Result<u64> {
    let listed = shell(&format!("nft list counter bridge copies {name}"))?;
    let mut words = listed.split_whitespace().skip_while(|word| *word != "packets");
    Ok(words.nth(1).unwrap_or_default().parse()?)
}

/// Sends an HTTP GET for `/` and returns the body. Fails on an error status.
pub(crate) fn get(address: &str, port: u16) -> Result<String> {
    shell(&format!("curl -fsS --noproxy '*' --max-time 30 http://{address}:{port}/"))
}
