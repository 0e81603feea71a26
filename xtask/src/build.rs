//! Builds the product's binaries, in the profile of the tests or optimised.

use std::{io::Write, path::PathBuf};

use anyhow::{Context, Result, bail};

use crate::{
    environment::{Environment, run as run_command},
    pgo, setup,
};

/// How the binaries are built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// As for tests, so that the demo and tests share one build.
    Dev,
    /// Optimised, for measurements and production.
    Release,
}

impl Profile {
    /// Cargo's name of the profile, and of its folder.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Profile::Dev => ("dev", "debug"),
            Profile::Release => ("release", "release"),
        }
    }

    /// Builds every binary.
    pub(crate) fn build(self, environment: &Environment) -> Result<()> {
        run_command(&mut environment.cargo([
            "build",
            "--workspace",
            "--bins",
            "--locked",
            "--profile",
            self.names().0,
        ]))
    }

    /// Where a binary is once it is built.
    pub(crate) fn binary(self, environment: &Environment, name: &str) -> PathBuf {
        environment.target.join(self.names().1).join(name)
    }
}

/// `cargo xtask build [--pgo]`: the optimised binary, whose path is printed.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let build = match arguments {
        [] => release,
        [flag] if flag == "--pgo" => pgo::build,
        _ => bail!("usage: cargo xtask build [--pgo]"),
    };
    setup::for_builds(environment)?;
    let binary = build(environment)?;
    writeln!(std::io::stdout(), "{}", binary.display()).context("cannot write to stdout")
}

/// Builds the optimised `kontiki` and returns its path.
fn release(environment: &Environment) -> Result<PathBuf> {
    run_command(&mut environment.cargo([
        "build",
        "--package",
        "kontiki-cli",
        "--locked",
        "--release",
    ]))?;
    Ok(Profile::Release.binary(environment, "kontiki"))
}
