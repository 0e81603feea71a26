//! `kontiki volume`, whose verbs come from two crates.

use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;
use kontiki_backup::restore;
use kontiki_command::block_on;
use kontiki_volumes::command;

#[derive(Subcommand, Debug)]
pub(super) enum Verb {
    /// Make a claim's folder on a node a local volume, and restart its pods
    Adopt(command::Adopt),
    /// List Kontiki's volumes, with their nodes and the age of their backups
    List(command::List),
    /// Move the volume of a claim to another node, with its pods
    Move(command::Move),
    /// Choose the copy of a replicated volume that pods use
    Promote(command::Promote),
    /// Restore the volumes of a lost node from their last backups
    Recover(restore::Recover),
    /// Give the local volume of a claim a second copy, and restart its pods
    Replicate(command::Replicate),
}

pub(super) fn run(verb: Verb) -> Result<ExitCode> {
    match verb {
        Verb::Adopt(arguments) => block_on(arguments.run()).map(|()| ExitCode::SUCCESS),
        Verb::List(arguments) => block_on(arguments.run()).map(|()| ExitCode::SUCCESS),
        Verb::Move(arguments) => block_on(arguments.run()).map(|()| ExitCode::SUCCESS),
        Verb::Promote(arguments) => block_on(arguments.run()).map(|()| ExitCode::SUCCESS),
        Verb::Replicate(arguments) => block_on(arguments.run()).map(|()| ExitCode::SUCCESS),
        Verb::Recover(arguments) => block_on(restore::recover(arguments)),
    }
}
