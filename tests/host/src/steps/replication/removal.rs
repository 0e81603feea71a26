//! The ends of a replicated volume: it vanishes, its claim is deleted, its nodes are reset.

use anyhow::{Result, ensure};

use super::{
    COPIES, MANIFEST,
    faults::{CHATTR, Fault, Harm, Role},
    ledger::Ledger,
    wait_until_healed,
};
use crate::{
    cluster::{Cluster, apply, get, kubectl, pods, text},
    guest::GUESTS,
    steps::installation,
};

/// Prints the devices that the kernel has of copies.
const DEVICES: &str = "ls /sys/block | grep '^dm-\\|^drbd' || :
    cat /sys/block/loop*/loop/backing_file 2>/dev/null || :";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    volume_vanishes(cluster)?;
    claim_is_deleted(cluster)?;
    nodes_are_reset(cluster)
}

/// So it does at the restore of a backup that is older than the volume.
fn volume_vanishes(cluster: &Cluster) -> Result<()> {
    wait_until_healed(cluster)?;
    let volume = get("persistentvolumes")?["items"][0].take();
    let name = text(&volume, "/metadata/name")?;
    kubectl(&format!("delete pv {name} --wait=false"))?;
    kubectl(&format!(r#"patch pv {name} --type=merge -p {{"metadata":{{"finalizers":null}}}}"#))?;
    kubectl("delete statefulset db")?;
    cluster.wait("the pod and the devices are gone, and the files are kept", || {
        ensure!(pods("app=db")?.is_empty(), "the pod exists");
        GUESTS.iter().try_for_each(|guest| {
            guest.expect(&format!("ls -I '*.pair' {COPIES}; {DEVICES}"), name)
        })
    })?;
    kubectl("delete pvc data-db-0")?;
    let clean = format!("rm -r {COPIES}/{name}*; dmesg --clear");
    GUESTS.iter().try_for_each(|guest| guest.run(&clean).map(drop))
}

fn claim_is_deleted(cluster: &Cluster) -> Result<()> {
    apply(MANIFEST)?;
    let log = wait_until_healed(cluster)?.run("dmesg")?;
    ensure!(!log.contains("will sync 98304 KB"), "a new volume was copied in full: {log}");
    kubectl("delete statefulset db")?;
    kubectl("delete pvc data-db-0 --wait=false")?;
    cluster.wait("the volume is gone", || {
        ensure!(get("persistentvolumes")?["items"][0].is_null(), "it exists");
        GUESTS.iter().try_for_each(|guest| guest.expect(&format!("ls {COPIES}; {DEVICES}"), ""))
    })
}

fn nodes_are_reset(cluster: &Cluster) -> Result<()> {
    apply(MANIFEST)?;
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    // Without agents, the writer holds its writes and the standby its errors for good.
    let standby = roles.guest(Role::Standby);
    GUESTS.iter().try_for_each(|guest| guest.run("systemctl stop kontiki-agent").map(drop))?;
    Ledger::open(cluster, roles.writer)?.under_writes(|| {
        roles.inflict(cluster, Harm::DiskFails(Role::Standby))?;
        cluster.wait("writes are held", || roles.writer.run("grep ' s' /proc/drbd | grep cs:"))
    })?;
    standby.run(&format!("dmesg | grep 'Failing path'; {CHATTR} -i {COPIES}/*/*"))?;
    for guest in [Role::Standby, Role::Writer].map(|role| roles.guest(role)) {
        installation::uninstall(cluster, guest)?;
        let handler = "cat /sys/module/drbd/parameters/usermode_helper";
        let folders = "ls -d /var/lib/kontiki /run/kontiki* 2>/dev/null || :";
        guest.expect(&format!("{DEVICES}; {folders}; {handler}"), "/sbin/drbdadm")?;
    }
    Ok(())
}
