//! WireGuard between the nodes, and the host's own network manager and firewall.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::application;
use crate::{
    cluster::{Cluster, kontiki, text},
    guest::{SERVER, WORKER},
    lan,
};

pub(super) fn wireguard(cluster: &Cluster) -> Result<()> {
    ensure!(WORKER.is_running(), "there is one node; run the step `join` first");
    // The command is retried, because its own timeout runs on this machine's faster clock.
    cluster.wait("the nodes have changed to WireGuard", || kontiki("pod-network wireguard"))?;
    lan::drop_plain_pod_traffic()?;
    application::check(cluster)?;
    // The nodes probe each other every five seconds.
    let metric = "kontiki_network_silent_paths";
    cluster.wait("probes pass the tunnel", || {
        WORKER.run("sleep 10")?;
        let metrics = kontiki(&format!("get --raw /api/v1/nodes/{}/proxy/metrics", WORKER.name))?;
        let sample = metrics.lines().find_map(|line| line.strip_prefix(metric));
        ensure!(sample == Some(" 0"), "{metric} is {sample:?}");
        Ok(())
    })
}

/// Checks that the node's routes survive systemd-networkd. By default, systemd-networkd deletes
/// rules and routes that it has not made.
pub(super) fn networkd(cluster: &Cluster) -> Result<()> {
    let read = "tool ip rule; tool ip -4 route show table all; tool ip -4 -brief address";
    let before = SERVER.run(read)?;
    ensure!(before.contains("lookup 107"), "no rule leads to a tunnel; run `wireguard` first");
    let restart =
        "systemctl restart systemd-networkd; /usr/lib/systemd/systemd-networkd-wait-online -q";
    SERVER.run(restart)?;
    cluster.wait("the running node has all its routes", || SERVER.expect(read, &before))?;
    // While the service is stopped, nothing restores the `unreachable` route for unknown pods. That
    // is harmless, because nftables also drops their packets.
    let stop = "systemctl stop kontiki; trap 'systemctl start kontiki' EXIT";
    let kept: Vec<&str> = before.lines().filter(|line| !line.starts_with("unreachable")).collect();
    SERVER.expect(&format!("{stop}; {restart}; {read}"), &kept.join("\n"))?;
    application::check(cluster)?;
    ensure_passes("network-managers")
}

pub(super) fn firewalld(cluster: &Cluster) -> Result<()> {
    SERVER.add_layer("firewalld")?;
    SERVER.run("systemd-sysusers; systemctl reload dbus; systemctl start firewalld")?;
    let outcome = open_firewall(cluster);
    SERVER.run("systemctl stop polkit")?;
    SERVER.remove_layer("firewalld")?;
    SERVER.run("rm -rf /var/log/firewalld /run/firewalld")?;
    outcome
}

fn open_firewall(cluster: &Cluster) -> Result<()> {
    ensure!(lan::get(SERVER.address, 80).is_err(), "firewalld blocks nothing");
    let commands = remedies("firewall")?;
    ensure!(!commands.is_empty(), "doctor does not notice firewalld");
    for command in commands {
        cluster.progress.output(&command);
        SERVER.run(&command)?;
    }
    ensure_passes("firewall")?;
    // Whether an Ingress is public is left to the administrator.
    SERVER.run("firewall-cmd --add-port=80/tcp")?;
    application::check(cluster)
}

fn ensure_passes(check: &str) -> Result<()> {
    let left = remedies(check)?;
    ensure!(left.is_empty(), "doctor asks for {left:?}");
    Ok(())
}

/// Returns the remedies that a check of `kontiki doctor` suggests on the server.
fn remedies(name: &str) -> Result<Vec<String>> {
    let report = SERVER.run("kontiki doctor --only host -o json 2>/dev/null || :")?;
    let report: Value = serde_json::from_str(&report).context(report)?;
    let mut checks = report["checks"].as_array().into_iter().flatten();
    let check = checks.find(|check| check["name"] == name && check["status"] != "skipped");
    let check = check.with_context(|| format!("doctor has not checked {name}: {report}"))?;
    let findings = check["findings"].as_array().into_iter().flatten();
    findings.map(|finding| Ok(text(finding, "/remedy")?.to_owned())).collect()
}
