//! Builds and runs the program that tests a release on Debian 13 in QEMU.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};

use crate::{
    arch::Arch,
    build::{self, Profile},
    environment::{Environment, run as run_command},
    kubectl,
    package::Effort,
    packages::{self, Package},
    release, setup,
};

pub(crate) const PROGRAM: &str = "kontiki-test-host";
const PACKAGES: &[Package] = &[
    ("busybox-static", "the web server that guests download from"),
    ("curl", "a client of the guests"),
    ("e2fsprogs", "the guests' disk"),
    ("iproute2", "the guests' network"),
    ("mmdebstrap", "the guests' Debian, and QEMU"),
    ("nftables", "the guests' network"),
    ("xz-utils", "modules of the guests' kernel"),
];

/// `cargo xtask test-host [--release DIR] [--keep] [STEP...]`
pub(crate) fn run(environment: &Environment, arguments: &[String]) -> Result<()> {
    let mut command = command(environment, &environment.target.join("test-host"))?;
    setup::for_builds(environment, &[])?;
    Profile::Dev.build(environment, &[PROGRAM])?;
    let has = |flag: &str| arguments.iter().any(|word| word.split('=').next() == Some(flag));
    if !["--release", "--shell", "--help", "-h"].into_iter().any(has) {
        let output = environment.target.join("test-host/built");
        let binary = build::release(environment)?;
        release::archive(environment, Arch::Amd64, &binary, &output, Effort::Quick)?;
        command.arg("--release").arg(output);
    }
    run_command(command.args(arguments))
}

/// Installs what the program needs, and returns its command. `directory` gets the state and the
/// journals of the guests.
pub(crate) fn command(environment: &Environment, directory: &Path) -> Result<Command> {
    ensure!(packages::is_root() && Arch::HOST == Arch::Amd64, "test-host needs root, on amd64");
    packages::ensure(PACKAGES)?;
    kubectl::ensure_installed(environment)?;
    let mut command = Command::new(Profile::Dev.binary(environment, PROGRAM));
    command.arg("--cache").arg(&environment.cache);
    command.arg("--directory").arg(directory);
    Ok(command)
}
