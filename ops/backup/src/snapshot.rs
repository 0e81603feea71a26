//! `kontiki snapshot`: backups of the whole cluster's state.

mod list;
pub(crate) mod restore;
pub(crate) mod save;
mod status;

use std::path::Path;

use anyhow::{Context, Result};
use clap::Subcommand;
use tempfile::TempDir;

use crate::encrypted_keys::SECRETS;

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Write a backup to a file
    Save(save::Arguments),
    /// List the scheduled backups
    List(list::Arguments),
    /// Verify a backup and show its details
    Status(status::Arguments),
    /// Create a new data folder from a backup, or replace a server's store
    Restore(Box<restore::Arguments>),
}

pub async fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::Save(arguments) => save::run(arguments).await,
        Verb::List(arguments) => list::run(arguments).await,
        Verb::Status(arguments) => status::run(&arguments),
        Verb::Restore(arguments) => restore::run(&arguments).await,
    }
}

/// Creates a temporary folder in a data directory, under a name that `kontiki reset` knows.
fn scratch(data_dir: &Path) -> Result<TempDir> {
    TempDir::with_prefix_in("backup.reading-", data_dir)
        .with_context(|| format!("cannot create a folder in {}", data_dir.display()))
}
