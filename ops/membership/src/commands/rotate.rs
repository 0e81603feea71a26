//! `kontiki rotate`: replaces keys, certificates and join tokens of a running cluster.
//!
//! The servers do the work. A command starts it and waits, so it can be interrupted.

mod certificates;
mod encryption_key;
mod service_account_key;
mod status;
mod steps;
mod tokens;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use kontiki_command::block_on;

use self::steps::{RetireArguments, WaitArguments};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Show the keys and certificates in use, and when they expire
    Status(status::Arguments),
    /// Encrypt Secrets in the store with a new key; the first time this turns encryption on
    EncryptionKey(encryption_key::Arguments),
    /// Replace the join tokens; nodes that have joined go on
    Tokens(tokens::Arguments),
    /// Give all servers and agents new certificates
    Certificates(WaitArguments),
    /// Sign service account tokens with a new key; the old one is accepted until --retire
    ServiceAccountKey(RetireArguments),
    /// Replace the certificate authorities; the old ones are trusted until --retire
    Ca(RetireArguments),
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    block_on(async {
        match arguments.verb {
            Verb::Status(arguments) => status::run(arguments).await,
            Verb::EncryptionKey(arguments) => encryption_key::run(arguments).await,
            Verb::Tokens(arguments) => tokens::run(arguments).await,
            Verb::Certificates(arguments) => certificates::leaves(arguments).await,
            Verb::ServiceAccountKey(arguments) => service_account_key::run(arguments).await,
            Verb::Ca(arguments) => certificates::authorities(arguments).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}
