//! The store is restored from a backup whose record names the wrong writer.

use anyhow::Result;

use super::{
    faults::{Fault, Role},
    ledger::Ledger,
    wait_until_equal, wait_until_healed,
};
use crate::{
    cluster::{Cluster, kontiki},
    process,
    servers::{self, PASSPHRASE},
};

const FILE: &str = "./before-the-move";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let standby = roles.guest(Role::Standby);
    let ledger = Ledger::open(cluster, roles.writer)?;
    process::shell(&format!("rm -f {FILE}"))?;
    kontiki(&format!("snapshot save {FILE} --passphrase-file {PASSPHRASE}"))?;
    let writer = ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, roles.writer)?;
        kontiki(&format!("volume move data-db-0 {}", standby.name))?;
        ledger.wait_for_rows(cluster, standby)?;
        servers::restore(cluster, FILE)?;
        let writer = wait_until_healed(cluster)?;
        ledger.wait_for_rows(cluster, writer)?;
        Ok(writer)
    })?;
    ledger.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}
