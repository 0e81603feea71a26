//! A cluster of an earlier release is upgraded, taken back, upgraded for good and restored, by the
//! steps of the manual.
//!
//! `KONTIKI_OLD_BIN` names that release's binary as it was shipped. The product needs its bundled
//! programs too.

mod backups;
mod requests;
mod shop;
mod stage;
mod warnings;

use anyhow::{Result, ensure};

use self::{
    backups::Backups,
    requests::{Ports, Requests},
    shop::Shop,
    stage::{NODES, Stage},
    warnings::Warnings,
};

/// The cluster version of release 0.3.0, which was the first to back up volumes and to keep the
/// ports of the Ingress open during a restart.
const VERSION_OF_0_3: u64 = 5;

#[test]
fn a_cluster_is_upgraded_taken_back_upgraded_for_good_and_restored() -> Result<()> {
    let stage = Stage::new()?;
    run(&stage).map_err(|error| stage.cluster.with_logs(error))
}

fn run(stage: &Stage) -> Result<()> {
    let agent_token = stage.form()?;
    let old_version = stage.cluster_version()?;
    let is_before_0_3 = old_version < VERSION_OF_0_3;
    let ports = if is_before_0_3 { Ports::MayClose } else { Ports::StayOpen };
    let mut shop = Shop::open(stage)?;
    let backups = Backups::take(stage, &shop, old_version)?;
    let mut requests = Requests::start(stage)?;
    let mut warnings = Warnings::from_now(stage)?;

    // Failed requests and warnings do not end the test, because later steps may explain them.
    let mut findings = Vec::new();
    let mut check = |step: &str| -> Result<()> {
        let mut found = requests.failures(ports)?;
        found.extend(warnings.unexpected(ports)?);
        shop.is_undisturbed_and_grows()?;
        backups.take_another()?;
        found.extend(requests.failures(Ports::StayOpen)?);
        found.extend(warnings.unexpected(Ports::StayOpen)?);
        stage.progress.output(&found.join("\n"));
        findings.extend(found.iter().map(|finding| format!("{step}: {finding}")));
        Ok(())
    };
    upgrade_with_a_way_back(stage, old_version)?;
    check("upgrade")?;
    go_back(stage, old_version)?;
    check("rollback")?;
    upgrade_for_good(stage, old_version)?;
    check("upgrade for good")?;
    drop(requests);

    stage.progress.heading("A new worker joins with a token of the earlier release");
    stage.add_worker("w2", &agent_token)?;
    shop.expect_further_node("w2")?;
    findings.extend(warnings.unexpected(Ports::StayOpen)?);

    // From here on hosts lose power, which the others rightly warn of.
    for host in ["w1", "s2"] {
        shop.outlasts_reboot(host)?;
    }
    backups.restore_namespace()?;
    findings.extend(warnings::errors(stage)?);
    for host in ["s2", "s3", "w1", "w2"] {
        stage.cluster.lab().power_off(host)?;
    }
    // Once the cluster version has risen, a restore with the old binary is the only way back.
    for binary in [&stage.new, &stage.old] {
        backups.restore_cluster(binary)?;
        findings.extend(warnings::errors(stage)?);
    }
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    Ok(())
}

fn upgrade_with_a_way_back(stage: &Stage, old_version: u64) -> Result<()> {
    stage.progress.heading("An upgrade that holds the cluster version");
    stage.configure_servers(&format!("cluster-version: {old_version}"))?;
    stage.install(&NODES, &stage.new)?;
    stage.administer("upgrade --dry-run")?;
    stage.all_run(&stage.old)?;
    stage.administer("upgrade")?;
    stage.all_run(&stage.new)?;
    ensure!(stage.cluster_version()? == old_version, "the cluster version was not held");
    Ok(())
}

fn go_back(stage: &Stage, old_version: u64) -> Result<()> {
    stage.progress.heading("A rollback");
    stage.administer("upgrade --rollback")?;
    stage.all_run(&stage.old)?;
    ensure!(stage.cluster_version()? == old_version, "the cluster version has changed");
    Ok(())
}

/// The rollback has installed the old binary again, so this upgrade is led by the old command.
fn upgrade_for_good(stage: &Stage, old_version: u64) -> Result<()> {
    stage.progress.heading("An upgrade for good");
    stage.configure_servers("")?;
    stage.administer("upgrade")?;
    stage.until("the cluster version rises", || {
        stage.cluster_version().is_ok_and(|version| version > old_version)
    })?;
    let outcome = stage.administer("upgrade --rollback");
    let is_refused =
        outcome.as_ref().is_err_and(|error| error.to_string().contains("cannot go back"));
    ensure!(is_refused, "the rollback was not refused: {outcome:?}");
    stage.all_run(&stage.new)
}
