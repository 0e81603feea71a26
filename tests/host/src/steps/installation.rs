//! The install script: a server, a worker, and their removal.

use std::{
    collections::BTreeSet,
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};

use super::application;
use crate::{
    cluster::{Cluster, KUBECONFIG, ensure_ready, get, text},
    guest::{Guest, SERVER, WORKER},
    lan, release,
};

/// The grace period is long, because an idle server's clock runs much faster than a busy worker's.
pub(super) const SERVER_CONFIG: &str = "node-monitor-grace-period: 15m";
/// It is well below the minute by which the install script lets clocks differ.
const CLOCK_INTERVAL: Duration = Duration::from_secs(20);
const INVENTORY: &str = include_str!("inventory.sh");

pub(super) fn install(cluster: &Cluster) -> Result<()> {
    start_bare(cluster, SERVER)?;
    configure(SERVER, SERVER_CONFIG)?;
    let output = run_script(cluster, SERVER, release::TESTED, "")?;
    let kubeconfig = SERVER.run("cat /var/lib/kontiki/admin.kubeconfig")?;
    fs::write(KUBECONFIG, kubeconfig.replace("127.0.0.1", SERVER.address))?;
    wait_for_node(cluster, SERVER, "containerd://2.")?;
    let nodes = SERVER.run(output.lines().last().unwrap_or_default())?;
    ensure!(nodes.contains(" Ready "), "the script's last line, as a command, prints {nodes:?}");
    Ok(())
}

pub(super) fn configure(guest: Guest, settings: &str) -> Result<()> {
    let script =
        format!("mkdir -p /etc/kontiki; umask 077; echo '{settings}' > /etc/kontiki/config.yaml");
    guest.run(&script).map(drop)
}

pub(super) fn join(cluster: &Cluster) -> Result<()> {
    install_worker(cluster)?;
    application::check(cluster)
}

/// Installs the nodes that are missing, without an application.
pub(super) fn ensure_both(cluster: &Cluster) -> Result<()> {
    let has_node =
        |guest: Guest| guest.is_running() && guest.run("test -e /var/lib/kontiki/kubelet").is_ok();
    if !has_node(SERVER) {
        install(cluster)?;
    }
    if has_node(WORKER) { Ok(()) } else { install_worker(cluster) }
}

fn install_worker(cluster: &Cluster) -> Result<()> {
    start_bare(cluster, WORKER)?;
    let token = SERVER.run("cat /var/lib/kontiki/agent-token")?;
    install_agent(cluster, WORKER, SERVER.address, &token)
}

/// Installs an agent, and waits for its node. Busy guests fall further behind than the script
/// accepts, so the clocks of the agent and of an emulated server are set meanwhile.
pub(super) fn install_agent(
    cluster: &Cluster,
    guest: Guest,
    server: &str,
    token: &str,
) -> Result<()> {
    let flags = format!("--agent --join {server} --token '{token}'");
    thread::scope(|scope| {
        let (installing, installed) = mpsc::channel::<()>();
        let clock = scope.spawn(move || {
            while installed.recv_timeout(CLOCK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                guest.set_clock()?;
                if server == SERVER.address {
                    SERVER.set_clock()?;
                }
            }
            anyhow::Ok(())
        });
        let output = run_script(cluster, guest, release::TESTED, &flags);
        drop(installing);
        clock.join().expect("setting a clock does not panic").and(output)
    })?;
    wait_for_node(cluster, guest, "containerd://2.")
}

fn start_bare(cluster: &Cluster, guest: Guest) -> Result<()> {
    if !guest.is_running() {
        guest.start(&cluster.image)?;
        fs::write(format!("{}.inventory", guest.name), guest.run(INVENTORY)?)?;
    }
    cluster.progress.log(&guest.run("uname -nr")?);
    let programs = "containerd runc nft iptables conntrack ip wg mkfs.ext4";
    guest.expect(&format!("for name in {programs}; do command -v $name || :; done"), "")
}

/// Installs from a directory of the web server, and returns what the script prints.
pub(super) fn run_script(
    cluster: &Cluster,
    guest: Guest,
    from: &str,
    flags: &str,
) -> Result<String> {
    let url = format!("{}/{from}", lan::URL);
    let output =
        guest.run(&format!("curl -fsS {url}/install.sh | sh -s -- --from {url} {flags}"))?;
    cluster.progress.output(&output);
    Ok(output)
}

pub(super) fn wait_for_node(cluster: &Cluster, guest: Guest, runtime: &str) -> Result<()> {
    cluster.wait(&format!("the node {} is ready", guest.name), || {
        let node = get(&format!("nodes/{}", guest.name))?;
        let version = text(&node, "/status/nodeInfo/containerRuntimeVersion")?;
        ensure!(version.starts_with(runtime), "it has {version}");
        ensure_ready(&node)
    })
}

pub(super) fn uninstall(cluster: &Cluster, guest: Guest) -> Result<()> {
    let flags = "--uninstall --yes --force --delete-local-volumes";
    run_script(cluster, guest, release::TESTED, flags).map(drop)
}

/// Uninstalls Kontiki from both guests while pods are running.
pub(super) fn remove(cluster: &Cluster) -> Result<()> {
    let mut traces = Vec::new();
    for guest in [WORKER, SERVER].into_iter().filter(|guest| guest.is_running()) {
        uninstall(cluster, guest)?;
        if guest.run("command -v containerd").is_ok() {
            guest.expect("ctr -n k8s.io containers list --quiet", "")?;
            guest.remove_layer("containerd")?;
            guest.run("rm -rf /var/lib/containerd /run/containerd /opt/containerd")?;
            // The removal keeps the settings that an administrator has added.
            guest.run("cd /etc; rm kontiki/*.d/containerd.yaml; rmdir -p kontiki/config.yaml.d")?;
        }
        let name = guest.name;
        let texts = [fs::read_to_string(format!("{name}.inventory"))?, guest.run(INVENTORY)?];
        let [before, after] = texts.each_ref().map(|text| text.lines().collect::<BTreeSet<_>>());
        traces.extend(after.difference(&before).map(|line| format!("{name} has {line}")));
        traces.extend(before.difference(&after).map(|line| format!("{name} lacks {line}")));
    }
    ensure!(traces.is_empty(), "compared with before the installation:\n{}", traces.join("\n"));
    Ok(())
}
