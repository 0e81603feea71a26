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
    /// As for tests, so that the demo and tests share one build. It has failpoints.
    Dev,
    /// Optimised and incremental, with line tables: for measuring after a change.
    Profiling,
    /// Optimised, for production.
    Release,
}

impl Profile {
    /// Cargo's name of the profile, and of its directory.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Profile::Dev => ("dev", "debug"),
            Profile::Profiling => ("profiling", "profiling"),
            Profile::Release => ("release", "release"),
        }
    }

    /// Builds the binaries of some packages, one of which is `kontiki-cli`.
    pub(crate) fn build(self, environment: &Environment, packages: &[&str]) -> Result<()> {
        let mut cargo = environment.cargo(["build", "--bins", "--locked", "--profile"]);
        cargo.arg(self.names().0).args(packages.iter().flat_map(|name| ["--package", name]));
        if self == Profile::Dev {
            // What the dev-dependencies of tests turn on. Selecting that crate compiles nothing of it.
            cargo.args([
                "--package",
                "kontiki-workspace-hack",
                "--features=kontiki-raft/failpoints",
            ]);
        }
        run_command(&mut cargo)
    }

    /// Where a binary is once it is built.
    pub(crate) fn binary(self, environment: &Environment, name: &str) -> PathBuf {
        environment.target.join(self.names().1).join(name)
    }

    /// Builds `kontiki` alone and returns its path.
    fn product(self, environment: &Environment) -> Result<PathBuf> {
        self.build(environment, &["kontiki-cli"])?;
        Ok(self.binary(environment, "kontiki"))
    }
}

/// `cargo xtask build [--pgo | --profiling]`: the optimised binary, whose path is printed.
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let build: fn(&Environment) -> Result<PathBuf> = match arguments {
        [] => release,
        [flag] if flag == "--pgo" => pgo::build,
        [flag] if flag == "--profiling" => |environment| Profile::Profiling.product(environment),
        _ => bail!("usage: cargo xtask build [--pgo | --profiling]"),
    };
    setup::for_builds(environment, &[])?;
    let binary = build(environment)?;
    writeln!(std::io::stdout(), "{}", binary.display()).context("cannot write to stdout")
}

/// Builds the optimised `kontiki` and returns its path.
pub(crate) fn release(environment: &Environment) -> Result<PathBuf> {
    Profile::Release.product(environment)
}
