//! Checks that pods survive a restart of the service, and that data survives a restart of the
//! machine.

use anyhow::{Result, ensure};

use super::{
    application::{self, records},
    installation::run_script,
};
use crate::{
    cluster::{Cluster, get, kontiki, kubectl, text},
    guest::{self, SERVER},
    release,
};

/// Prints the processes of all pods with their cgroups.
const CONTAINERS: &str = "grep -r . /sys/fs/cgroup/kubepods.slice --include=cgroup.procs | sort";
/// Prints the program of the running containerd.
const CONTAINERD: &str = "readlink /proc/$(pidof containerd)/exe";
/// The upgrade command. Its timeout is long, because this machine's clock runs much faster than a
/// busy guest's.
pub(super) const UPGRADE: &str = "upgrade --timeout 10m";

fn on_all(script: &str) -> Result<Vec<String>> {
    guest::running().map(|guest| guest.run(script)).collect()
}

fn with_pods_running(cluster: &Cluster, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let before = on_all(CONTAINERS)?;
    ensure!(!before.iter().any(String::is_empty), "a node has no pods");
    change()?;
    application::check(cluster)?;
    let after = on_all(CONTAINERS)?;
    ensure!(before == after, "pods had\n{}\nand have\n{}", before.join("\n"), after.join("\n"));
    Ok(())
}

pub(super) fn restart(cluster: &Cluster) -> Result<()> {
    with_pods_running(cluster, || {
        guest::running().try_for_each(|guest| {
            // The new process is not serving yet, so the request succeeds only if the listening
            // socket survived the restart.
            let request = "curl -fsS --max-time 120 http://127.0.0.1/";
            let body = guest.run(&format!("systemctl restart {} && {request}", guest.unit))?;
            application::answered_by("web-", &body)
        })
    })
}

pub(super) fn reboot(cluster: &Cluster) -> Result<()> {
    // The reboot is delayed, so that the shell can still answer.
    let reboot = "(sleep 1; systemctl reboot) >/dev/null 2>&1 &";
    with_data_kept(cluster, || SERVER.run(reboot).map(drop))?;
    let journal = SERVER.run("journalctl --boot=-1 --lines=300 --output=cat _PID=1")?;
    ensure!(journal.contains("Removed slice kubepods.slice"), "pods were not stopped:\n{journal}");
    ensure!(!journal.contains("timed out"), "the shutdown had to wait:\n{journal}");
    let log = SERVER.run("journalctl --boot=-1 --lines=300 --output=cat --unit=kontiki")?;
    ensure!(log.contains("terminated the pods"), "the shutdown was not graceful:\n{log}");
    ensure!(!log.contains("containerd exited"), "containerd was stopped too early:\n{log}");
    Ok(())
}

/// Resets a guest, which loses all data that its kernel has not written to disk.
pub(super) fn power_cut(cluster: &Cluster) -> Result<()> {
    with_data_kept(cluster, || SERVER.monitor("system_reset"))
}

fn with_data_kept(cluster: &Cluster, end_boot: impl FnOnce() -> Result<()>) -> Result<()> {
    let boot = SERVER.boot_id()?;
    let synced = records()?.written;
    kubectl(&format!("create configmap boot-{boot}"))?;
    end_boot()?;
    SERVER.wait_for_boot(&boot)?;
    cluster.wait("the node reports its new boot", || {
        ensure!(text(&get("nodes/one")?, "/status/nodeInfo/bootID")? != boot, "it has the old one");
        Ok(())
    })?;
    get(&format!("namespaces/default/configmaps/boot-{boot}"))?;
    application::check(cluster)?;
    let found = records()?.found;
    ensure!(found >= synced, "the volume had {synced} records, and {found} after the boot");
    Ok(())
}

pub(super) fn upgrade(cluster: &Cluster) -> Result<()> {
    release::offer_other()?;
    let services = on_all("pidof kontiki")?;
    let old = on_all(CONTAINERD)?;
    with_pods_running(cluster, || {
        for guest in guest::running() {
            let output = run_script(cluster, guest, release::OTHER, "")?;
            ensure!(output.ends_with("kontiki upgrade"), "the script names another command");
        }
        ensure!(on_all("pidof kontiki")? == services, "the script has restarted a service");
        guest::running().try_for_each(guest::Guest::set_clock)?;
        cluster.progress.output(&kontiki(UPGRADE)?);
        let new = on_all(CONTAINERD)?;
        ensure!(!new.iter().any(|path| old.contains(path)), "containerd is not replaced: {new:?}");
        Ok(())
    })?;
    with_pods_running(cluster, || {
        cluster.progress.output(&kontiki(&format!("{UPGRADE} --rollback"))?);
        let now = on_all(CONTAINERD)?;
        ensure!(now == old, "containerd is {now:?} instead of {old:?}");
        Ok(())
    })
}
