//! Builds and runs the program that compares Kontiki with Kubernetes.

use std::process::Command;

use anyhow::Result;

use crate::{
    build::Profile,
    environment::{Environment, run as run_command},
    packages, setup,
};

/// `cargo xtask upstream ARGUMENTS`. The suites get the optimised product, unless `KONTIKI_BIN` names
/// another. `moving` gets the debug build, because only that can kill itself after a step.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let is_suite = arguments.first().is_some_and(|first| first == "e2e" || first == "gateway");
    let is_moving = arguments.first().is_some_and(|first| first == "moving");
    setup::for_builds(environment, if is_suite || is_moving { &[packages::NODE] } else { &[] })?;
    let programs: &[&str] =
        if is_moving { &["kontiki-cli", "kontiki-upstream"] } else { &["kontiki-upstream"] };
    Profile::Dev.build(environment, programs)?;
    let mut command = Command::new(Profile::Dev.binary(environment, "kontiki-upstream"));
    if is_suite && std::env::var_os("KONTIKI_BIN").is_none() {
        Profile::Release.build(environment, &["kontiki-cli"])?;
        command.env("KONTIKI_BIN", Profile::Release.binary(environment, "kontiki"));
    }
    run_command(command.args(arguments))
}
