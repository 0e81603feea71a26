//! Adoption, volume snapshots, backups, restores and moves of a PostgreSQL that is being written to.
//!
//! The test in this file runs before every merge. The tests in the modules need an optimised
//! binary, and `cargo xtask ci --full` runs them.

mod adoption;
mod backups;
mod faults;
mod moves;
mod snapshots;

use anyhow::{Result, ensure};
use kontiki_chaos::volume_data::{Database, Disks, Stage};
use kontiki_lab::cluster::product;

#[test]
fn small_database_is_copied_restored_and_moved() -> Result<()> {
    Stage::start(&product()?, 1, Disks::Own)?.run(|stage| {
        let database = &adoption::adopted_database(stage)?;
        stage.refuses("get --raw /api/v1/nodes/w1/proxy/kontiki/volume-data", "only servers")?;
        stage.define_snapshots()?;
        snapshots::snapshot_opens(database)?;
        moves::move_loses_no_row(database)?;
        let backup = backups::take(database)?;
        backups::restic_reads(database)?;
        backups::node_is_destroyed(database, &backup)?;
        backups::namespace_is_deleted(database, &backup)
    })
}

/// Runs a scenario on a new cluster, with a database in the namespace `shop`.
fn with_database(
    servers: usize,
    mebibytes: u64,
    scenario: impl FnOnce(&Database<'_>) -> Result<()>,
) -> Result<()> {
    Stage::start(&product()?, servers, Disks::Own)?
        .run(|stage| scenario(&Database::create(stage, "shop", mebibytes)?))
}

/// Waits until the database's image is the only file on the disks of both workers.
fn only_image_remains(database: &Database<'_>) -> Result<()> {
    let stage = database.stage;
    let image = format!("{}.img", database.volume()?);
    stage.until("all other copies are removed", || {
        let files = [stage.files("w1")?, stage.files("w2")?];
        ensure!(files.concat() == [image.as_str()], "{files:?}");
        Ok(())
    })
}
