//! The commands that show a replicated volume, wait for it, and choose its writer.

use anyhow::{Result, ensure};

use super::{
    faults::{self, Fault, Harm::*, Role::*},
    ledger::Ledger,
    wait_until_equal, wait_until_healed,
};
use crate::cluster::{Cluster, kontiki, kubectl};

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    for command in ["drain WRITER --ignore-daemonsets", "volume promote data-db-0 STANDBY"] {
        move_without_loss(cluster, command)?;
    }
    promote_by_force(cluster)
}

fn move_without_loss(cluster: &Cluster, command: &str) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let standby = roles.guest(Standby);
    let ledger = Ledger::open(cluster, roles.writer)?;
    ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, roles.writer)?;
        kontiki(&command.replace("WRITER", roles.writer.name).replace("STANDBY", standby.name))?;
        ledger.wait_for_rows(cluster, standby)
    })?;
    faults::heal(cluster)?;
    ledger.verify(cluster, standby)
}

fn promote_by_force(cluster: &Cluster) -> Result<()> {
    let roles = Fault::new(0, wait_until_healed(cluster)?);
    let writer = roles.writer;
    let standby = roles.guest(Standby);
    let kept = Ledger::open(cluster, writer)?;
    kept.under_writes(|| kept.wait_for_rows(cluster, writer))?;
    roles.inflict(cluster, LinkCut)?;
    roles.inflict(cluster, WriterGoesOn)?;
    let lost = Ledger::open(cluster, writer)?;
    lost.under_writes(|| lost.wait_for_rows(cluster, writer))?;

    let behind = format!("the copy on {} is not current", standby.name);
    let promote = format!("volume promote data-db-0 {}", standby.name);
    let drain = format!("drain {} --ignore-daemonsets --timeout 5s", writer.name);
    for (command, must_fail, expected) in [
        ("volume list", false, behind.as_str()),
        ("why pvc/data-db-0", false, &behind),
        ("doctor", false, "1 persistentvolume with only one current copy"),
        (&drain, true, &behind),
        (&promote, true, "With --force, those are lost for good"),
    ] {
        let outcome = kontiki(command).map_err(|error| format!("{error:#}"));
        let (Ok(output) | Err(output)) = &outcome;
        let is_right = output.contains(expected) && (outcome.is_err() || !must_fail);
        ensure!(is_right, "kontiki {command}: {outcome:?}");
    }
    kubectl(&format!("uncordon {}", writer.name))?;

    roles.inflict(cluster, PowerCut(Writer))?;
    kontiki(&format!("{promote} --force"))?;
    let verdict = format!("{:?}", lost.verify(cluster, standby));
    ensure!(verdict.contains("acknowledged rows are lost"), "the copy was not behind: {verdict}");
    kept.under_writes(|| kept.wait_for_rows(cluster, standby))?;
    faults::heal(cluster)?;
    let survivor = wait_until_healed(cluster)?;
    ensure!(survivor.name == standby.name, "{} has taken the volume back", writer.name);
    kept.verify(cluster, standby)?;
    wait_until_equal(cluster, standby)
}
