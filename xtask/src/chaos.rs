//! The chaos suite: builds it and the product, and hands over.

use std::process::Command;

use anyhow::Result;

use crate::{
    build::Profile,
    environment::{Environment, run as run_command},
    packages, setup,
};

/// `cargo xtask chaos [--debug] ARGUMENTS`. Only the debug build has failpoints, so that an optimised
/// binary never has them.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    setup::for_builds(environment, &[packages::NODE, packages::PEERS])?;
    let (profile, arguments) = match arguments {
        [first, rest @ ..] if first == "--debug" => (Profile::Dev, rest),
        all => (Profile::Release, all),
    };
    profile.build(environment, &["kontiki-chaos-suite", "kontiki-cli"])?;
    run_command(Command::new(profile.binary(environment, "kontiki-chaos")).args(arguments))
}
