//! `kontiki why`.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct Arguments {}

pub(crate) fn run(arguments: Arguments) -> Result<ExitCode> {
    bail!("to be written: {arguments:?}")
}
