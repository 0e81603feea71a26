//! A third node takes the place of a lost one, and gives it back when its Node is deleted.

use anyhow::{Result, ensure};

use super::{
    COPIES, ensure_holders,
    faults::{self, Fault, Harm, Role},
    join,
    ledger::Ledger,
    volume, wait_until_equal, wait_until_healed,
};
use crate::{
    cluster::{Cluster, kubectl},
    guest::{Guest, SPARE},
    process,
};

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let writer = roles.writer;
    let former = roles.guest(Role::Standby);
    let ledger = Ledger::open(cluster, writer)?;
    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, writer)?;
        roles.inflict(cluster, Harm::PowerCut(Role::Standby))?;
        ledger.wait_for_rows(cluster, writer)
    })?;
    join(cluster, SPARE)?;
    ledger.under_writes(|| {
        wait_for_pair(cluster, [writer, SPARE])?;
        roles.inflict(cluster, Harm::PowerCut(Role::Writer))?;
        ledger.wait_for_rows(cluster, SPARE)
    })?;
    // The former node stays off meanwhile, or it could take the place of the one that boots.
    writer.monitor("cont")?;
    writer.wait_for_boot("")?;
    wait_until_healed(cluster)?;
    faults::heal(cluster)?;
    ledger.verify(cluster, SPARE)?;
    wait_until_equal(cluster, SPARE)?;
    cluster.wait("the former node has removed its copy", || {
        let metadata = volume()?["metadata"].take();
        let label = &metadata["labels"][format!("copy.kontiki.dev/{}", former.name)];
        ensure!(label.is_null(), "{metadata}");
        former.expect(&format!("find {COPIES} -name data; ls /sys/block | grep drbd || :"), "")
    })?;

    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, SPARE)?;
        process::kill(SPARE.name)?;
        kubectl(&format!("delete node {}", SPARE.name))?;
        ledger.wait_for_rows(cluster, writer)?;
        wait_for_pair(cluster, [writer, former])
    })?;
    ledger.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}

fn wait_for_pair(cluster: &Cluster, wanted: [Guest; 2]) -> Result<()> {
    cluster.wait(&format!("{} gets a copy", wanted[1].name), || ensure_holders(wanted))?;
    wait_until_healed(cluster).map(drop)
}
