//! An agent finds the devices of a demotion that was interrupted and is no longer wanted.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{
    faults::{self, Fault, Role},
    ledger::Ledger,
    volume, wait_until_equal, wait_until_healed,
};
use crate::cluster::{Cluster, get, kubectl, pods, text};

const REMOVE: &str = "LD_LIBRARY_PATH=/srv/layers/drbd/usr/lib/x86_64-linux-gnu \
    /srv/layers/drbd/usr/sbin/dmsetup remove --retry --noudevsync";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let ledger = Ledger::open(cluster, roles.writer)?;
    let upper = format!("kontiki-{}", text(&volume()?, "/metadata/name")?);
    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, roles.writer)?;
        record_outlasts_devices(cluster, &roles, &upper)?;
        ledger.wait_for_rows(cluster, roles.writer)?;
        lower_device_is_smaller(cluster, &roles, &upper)?;
        ledger.wait_for_rows(cluster, roles.writer)
    })?;
    ledger.verify(cluster, roles.writer)?;
    wait_until_equal(cluster, roles.writer)
}

/// The agent still has the record of a pod that has ended.
fn record_outlasts_devices(cluster: &Cluster, roles: &Fault, upper: &str) -> Result<()> {
    keep_from_standby(roles)?;
    roles.writer.run("systemctl kill --kill-whom=main -s STOP kontiki-agent")?;
    kubectl("delete pod db-0 --force")?;
    roles.writer.run(&format!(
        "while tool busybox killall -KILL postgres; do sleep 0.1; done
        umount --all-targets /dev/dm-7700
        {REMOVE} {upper} {upper}-front"
    ))?;
    // An interrupted growth of the files can leave DRBD without stable pages.
    roles.writer.run("echo 0 > /sys/block/drbd7700/queue/stable_writes")?;
    restart_agent(roles)?;
    wait_for_pod(cluster, roles)?;
    roles.writer.expect("cd /sys/block/dm-7700/queue; cat discard_max_bytes stable_writes", "0 1")
}

/// The volume has grown without a pod, so the devices above DRBD have not followed.
fn lower_device_is_smaller(cluster: &Cluster, roles: &Fault, upper: &str) -> Result<()> {
    kubectl("scale statefulset db --replicas=0")?;
    cluster.wait("the pod is gone", || {
        ensure!(pods("app=db")?.is_empty(), "it is there");
        Ok(())
    })?;
    let lower_size = "cat /sys/block/drbd7700/holders/*/size";
    let former_sectors = roles.writer.run(lower_size)?;
    let mebibytes = (former_sectors.parse::<u64>()? >> 11) + 4;
    let size = format!("{mebibytes}Mi");
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    kubectl(&format!("patch pvc data-db-0 -p {patch}"))?;
    let sectors = (mebibytes << 11).to_string();
    cluster
        .wait("DRBD has grown", || roles.writer.expect("cat /sys/block/drbd7700/size", &sectors))?;
    keep_from_standby(roles)?;
    roles.writer.expect(lower_size, &former_sectors)?;
    roles.writer.run(&format!("{REMOVE} {upper}"))?;
    restart_agent(roles)?;
    kubectl("scale statefulset db --replicas=1")?;
    wait_for_pod(cluster, roles)?;
    cluster.wait("the claim has grown", || {
        let claim = get("namespaces/default/persistentvolumeclaims/data-db-0")?;
        ensure!(claim["status"]["capacity"]["storage"] == size, "{}", claim["status"]);
        Ok(())
    })?;
    roles.writer.expect("cat /sys/block/dm-7700/size", &sectors)
}

fn restart_agent(roles: &Fault) -> Result<()> {
    let script = "systemctl kill -s KILL kontiki-agent; systemctl restart kontiki-agent";
    roles.writer.run(script).map(drop)
}

/// A handover would make new devices, and so hide the fault.
fn keep_from_standby(roles: &Fault) -> Result<()> {
    kubectl(&format!("cordon {}", roles.guest(Role::Standby).name)).map(drop)
}

fn wait_for_pod(cluster: &Cluster, roles: &Fault) -> Result<()> {
    cluster.wait("the pod runs", || {
        let is_running = |pod: &Value| pod["status"]["phase"] == "Running";
        ensure!(pods("app=db")?.iter().any(is_running), "it does not");
        Ok(())
    })?;
    faults::heal(cluster)?;
    let writer = wait_until_healed(cluster)?;
    ensure!(writer.name == roles.writer.name, "the pod has moved to {}", writer.name);
    Ok(())
}
