//! A replicated volume is compared, repaired and grown while its database writes.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{
    COPIES, RECORD,
    faults::{self, CHATTR, Fault, Harm, Role},
    ledger::Ledger,
    record_of, volume, wait_until_equal, wait_until_healed,
};
use crate::{
    cluster::{Cluster, get, kubectl, text},
    guest::Guest,
};

/// The file system has not reached this block, so only the comparison can mend it.
const UNUSED_BLOCK: u32 = 24_000;

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let ledger = Ledger::open(cluster, roles.writer)?;
    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, roles.writer)?;
        damage_is_found(cluster, &roles)?;
        let flushes = count_flushes(roles.writer)?;
        volume_grows(cluster, &roles)?;
        ledger.wait_for_rows(cluster, roles.writer)?;
        no_flush_has_reached_drbd(roles.writer, flushes)?;
        // Copying the files to another disk would also drop their attribute.
        roles.writer.run(&format!("{CHATTR} -S {COPIES}/*/data {COPIES}/*/metadata; sync -f /"))?;
        roles.inflict(cluster, Harm::PowerCut(Role::Writer))?;
        roles.inflict(cluster, Harm::PowerCut(Role::Standby))?;
        faults::heal(cluster)?;
        ledger.wait_for_rows(cluster, wait_until_healed(cluster)?)
    })?;
    let writer = wait_until_healed(cluster)?;
    let lsattr = CHATTR.replace("chattr", "lsattr");
    let attributes = format!("{lsattr} {COPIES}/*/data {COPIES}/*/metadata | cut -c3");
    roles.writer.expect(&attributes, "S S")?;
    ledger.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}

fn damage_is_found(cluster: &Cluster, roles: &Fault) -> Result<()> {
    roles.guest(Role::Standby).run(&format!(
        "dd if=/dev/urandom of=$(echo {COPIES}/*/data) bs=4K seek={UNUSED_BLOCK} count=1 \
         conv=notrunc oflag=direct"
    ))?;
    cluster.wait("a comparison is due", || {
        let volume = volume()?;
        let mut record = record_of(&volume)?;
        record["comparedAt"] = json!(0);
        let metadata = &volume["metadata"];
        let patch = json!({"metadata": {
            "resourceVersion": metadata["resourceVersion"],
            "annotations": {RECORD: record.to_string()},
        }});
        kubectl(&format!("patch pv {} --type=merge -p {patch}", text(metadata, "/name")?))
    })?;
    cluster.wait("the difference is reported and repaired", || {
        let events = kubectl("get events --field-selector reason=CopiesDiffer")?;
        ensure!(events.contains("differ in 4 KiB"), "{events}");
        roles.writer.run("dmesg | grep 'Resync done'; grep 'oos:0$' /proc/drbd")
    })?;
    let writer = wait_until_healed(cluster)?;
    ensure!(writer.name == roles.writer.name, "the repair has moved the pod");
    ensure!(record_of(&volume()?)?["comparedAt"] != 0, "the comparison is not recorded");
    Ok(())
}

/// The metadata has to grow too for this size.
fn volume_grows(cluster: &Cluster, roles: &Fault) -> Result<()> {
    roles.writer.run("dmesg --clear")?;
    let patch = json!({"spec": {"resources": {"requests": {"storage": "160Mi"}}}});
    kubectl(&format!("patch pvc data-db-0 -p {patch}"))?;
    cluster.wait("the claim has grown", || {
        let claim: Value = get("namespaces/default/persistentvolumeclaims/data-db-0")?;
        ensure!(claim["status"]["capacity"]["storage"] == "160Mi", "{}", claim["status"]);
        Ok(())
    })?;
    let megabytes = roles.writer.run("df -m --output=size /dev/dm-7700 | tail -1")?;
    ensure!(megabytes.parse::<u32>()? > 140, "the file system has {megabytes} MiB");
    let log = roles.writer.run("dmesg")?;
    ensure!(!log.contains("Began resync"), "the new part was copied: {log}");
    let below = "cd /sys/block/drbd7700/slaves
        cat */queue/discard_max_bytes */queue/stable_writes";
    roles.writer.expect(below, "0 0 1 1")?;
    let queue = "cd /sys/block/dm-7700/queue; cat discard_max_bytes stable_writes";
    roles.writer.expect(queue, "0 1")
}

/// Counts at the loop device, because DRBD passes each flush on to it.
fn count_flushes(writer: Guest) -> Result<u64> {
    let device = format!("losetup --noheadings --output=NAME --associated {COPIES}/*/data");
    let script = format!("awk '{{ print $16 }}' /sys/block/$(basename $({device}))/stat");
    Ok(writer.run(&script)?.parse()?)
}

/// DRBD could keep a flush for ever.
fn no_flush_has_reached_drbd(writer: Guest, before: u64) -> Result<()> {
    let caches = "cd /sys/block/dm-7700; cat queue/write_cache slaves/*/queue/write_cache";
    writer.expect(caches, "write through write through")?;
    writer.run("sync -d /dev/dm-7700")?;
    let after = count_flushes(writer)?;
    ensure!(after == before, "the number of flushes has gone from {before} to {after}");
    writer.run("sync -d /dev/drbd7700")?;
    ensure!(count_flushes(writer)? > after, "a flush of DRBD's own device is not counted");
    Ok(())
}
