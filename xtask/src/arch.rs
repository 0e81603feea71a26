//! The architectures that releases are made for, and the tools for cross-compiling.

use std::{path::Path, process::Command};

use anyhow::{Result, bail, ensure};

use crate::packages::{self, Package};

const CROSS_TOOLS: &[Package] =
    &[("g++-aarch64-linux-gnu", "the binary for arm64"), ("qemu-user", "running it")];
/// The command prefix that runs an arm64 program under QEMU with the cross compiler's libraries.
pub(crate) const EMULATOR: [&str; 3] = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arch {
    Amd64,
    Arm64,
}

impl Arch {
    pub(crate) const HOST: Arch =
        if cfg!(target_arch = "aarch64") { Arch::Arm64 } else { Arch::Amd64 };

    pub(crate) fn parse(name: &str) -> Result<Arch> {
        match name {
            "amd64" => Ok(Arch::Amd64),
            "arm64" => Ok(Arch::Arm64),
            _ => bail!("there is no architecture {name:?}; take amd64 or arm64"),
        }
    }

    /// Returns the architecture's name in Debian and OCI.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Arch::Amd64 => "amd64",
            Arch::Arm64 => "arm64",
        }
    }

    /// Returns the architecture's name in the kernel, compilers and RPM.
    pub(crate) fn machine(self) -> &'static str {
        match self {
            Arch::Amd64 => "x86_64",
            Arch::Arm64 => "aarch64",
        }
    }

    /// Returns the file name of glibc's dynamic loader.
    pub(crate) fn loader(self) -> &'static str {
        match self {
            Arch::Amd64 => "ld-linux-x86-64.so.2",
            Arch::Arm64 => "ld-linux-aarch64.so.1",
        }
    }

    pub(crate) fn is_foreign(self) -> bool {
        self != Arch::HOST
    }

    /// Installs what [`Arch::tool`] and [`Arch::command`] need.
    pub(crate) fn ensure_tools(self) -> Result<()> {
        if !self.is_foreign() {
            return Ok(());
        }
        ensure!(self == Arch::Arm64, "a release for amd64 needs a machine of that architecture");
        packages::ensure(CROSS_TOOLS)
    }

    /// Returns a command that runs a GCC or binutils program for this architecture.
    pub(crate) fn tool(self, name: &str) -> Command {
        Command::new(format!("{}-linux-gnu-{name}", self.machine()))
    }

    /// Returns a command that runs a program of this architecture, under QEMU if the host's
    /// architecture differs.
    pub(crate) fn command(self, program: &Path) -> Command {
        if !self.is_foreign() {
            return Command::new(program);
        }
        let mut command = Command::new(EMULATOR[0]);
        command.args(&EMULATOR[1..]).arg(program);
        command
    }
}
