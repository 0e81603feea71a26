//! Builds the product's binaries, in the profile of the tests or optimised.

use std::{
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

use crate::{
    arch::Arch,
    cross,
    environment::{Environment, capture, run as run_command},
    libstdcxx, pgo, prebuilt, setup,
};

/// How the binaries are built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// The same profile as for tests, so that the demo and tests share one build. It has
    /// failpoints.
    Dev,
    /// Optimised and incremental, with line tables: for measuring after a change.
    Profiling,
    /// Optimised, for production.
    Release,
}

impl Profile {
    /// Returns cargo's name of the profile, and of its directory.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Profile::Dev => ("dev", "debug"),
            Profile::Profiling => ("profiling", "profiling"),
            Profile::Release => ("release", "release"),
        }
    }

    /// Builds the binaries of `packages`, which must include `kontiki-cli`.
    pub(crate) fn build(self, environment: &Environment, packages: &[&str]) -> Result<()> {
        let mut cargo = environment.cargo(["build", "--bins", "--locked", "--profile"]);
        cargo.arg(self.names().0).args(packages.iter().flat_map(|name| ["--package", name]));
        if self == Profile::Dev {
            // This enables the same features as the tests' dev-dependencies. The workspace hack
            // itself has nothing to compile.
            cargo.args([
                "--package",
                "kontiki-workspace-hack",
                "--features=kontiki-raft/failpoints",
            ]);
        }
        if self == Profile::Release {
            leave_out_paths(environment, &mut cargo)?;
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
    release_for(environment, Arch::HOST)
}

/// Builds the optimised `kontiki` for an architecture, with the C++ standard library linked
/// statically.
pub(crate) fn release_for(environment: &Environment, arch: Arch) -> Result<PathBuf> {
    arch.ensure_tools()?;
    // Unlike RUSTFLAGS, the flags of `cargo rustc` do not compile the other crates again.
    let mut cargo = environment.cargo(["rustc", "--locked", "--release"]);
    cargo.args(["--package", "kontiki-cli", "--bin", "kontiki"]);
    leave_out_paths(environment, &mut cargo)?;
    let mut binary = Profile::Release.binary(environment, "kontiki");
    if arch.is_foreign() {
        let target = environment.target.join(arch.name());
        cross::configure(&mut cargo)?;
        cargo.envs(prebuilt::ensure_foreign(environment, arch)?).env("CARGO_TARGET_DIR", &target);
        binary = target.join(cross::TARGET).join("release/kontiki");
    }
    run_command(cargo.arg("--").arg(libstdcxx::static_flag(environment, arch)?))?;
    Ok(binary)
}

/// Builds optimised programs beside the product, which stays as [`release`] has linked it.
pub(crate) fn tools(environment: &Environment, programs: &[(&str, &str)]) -> Result<()> {
    // Naming the product's package gives the dependencies the features that they were built with.
    let mut cargo = environment.cargo(["build", "--locked", "--release", "--package=kontiki-cli"]);
    for (package, program) in programs {
        cargo.args(["--package", package, "--bin", program]);
    }
    leave_out_paths(environment, &mut cargo)?;
    run_command(&mut cargo)
}

/// Keeps the folders of this machine out of the binary, so that any clone builds the same one.
fn leave_out_paths(environment: &Environment, cargo: &mut Command) -> Result<()> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let home = home.context("neither CARGO_HOME nor HOME is set")?;
    // Where several prefixes match, the last one counts.
    let mut folders = vec![
        (environment.root.clone(), "kontiki".to_owned()),
        (environment.target.clone(), "target".to_owned()),
        (home, "cargo".to_owned()),
    ];
    let rustc = |flag: &str| capture(Command::new("rustc").arg(flag));
    // Without this component of rustup, the standard library has the path on the right already.
    let library = Path::new(rustc("--print=sysroot")?.trim()).join("lib/rustlib/src/rust");
    if library.exists() {
        let version = rustc("-vV")?;
        let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "));
        folders.push((library, format!("rustc/{}", commit.unwrap_or_default())));
    }
    let flag = |(folder, name): &(PathBuf, String)| {
        format!("--remap-path-prefix={}=/{name}", folder.display())
    };
    let flags = Vec::from_iter(folders.iter().map(flag));
    cargo.arg("--config").arg(format!("target.'cfg(unix)'.rustflags={flags:?}"));
    // The wrapper's path would be hashed into the names of symbols, and only tests need it.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "");
    Ok(())
}
