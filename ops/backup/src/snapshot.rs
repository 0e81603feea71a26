//! `kontiki snapshot`: backups of the whole cluster's state.

mod list;
pub(crate) mod restore;
pub(crate) mod save;
mod status;

use anyhow::Result;
use clap::Subcommand;

use crate::encrypted_keys::SECRETS;

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Write a backup to a file
    Save(save::Arguments),
    /// List the scheduled backups
    List(list::Arguments),
    /// Verify a backup and show its details
    Status(status::Arguments),
    /// Create a new data folder from a backup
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
