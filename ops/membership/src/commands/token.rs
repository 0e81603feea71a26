//! `kontiki token`: tokens for joining the cluster.

mod create;
mod delete;
mod list;

use anyhow::Result;
use clap::Subcommand;
use kontiki_command::session::ConnectionArguments;

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Create a token and print it
    Create(create::Arguments),
    /// List the tokens, without their secrets
    List(ConnectionArguments),
    /// Delete a token; nodes that have joined with it go on
    Delete(delete::Arguments),
}

pub async fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::Create(arguments) => create::run(arguments).await,
        Verb::List(connection) => list::run(connection).await,
        Verb::Delete(arguments) => delete::run(arguments).await,
    }
}
