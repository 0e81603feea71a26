//! The Rust toolchain that compiles for arm64 on amd64.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};

use crate::{
    arch::Arch,
    environment::{capture, say},
};

pub(crate) const TARGET: &str = "aarch64-unknown-linux-gnu";

/// Makes a cargo command compile for arm64, and installs that standard library if it is missing.
pub(crate) fn configure(cargo: &mut Command) -> Result<()> {
    cargo.args(["--target", TARGET]);
    let linker = Arch::Arm64.tool("gcc");
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", linker.get_program());
    let library =
        capture(Command::new("rustc").args(["--print=target-libdir", "--target", TARGET]))?;
    if !Path::new(library.trim()).is_dir() {
        say(&format!("installing Rust's standard library for {TARGET}"));
        capture(Command::new("rustup").args(["target", "add", TARGET]))
            .with_context(|| format!("Rust lacks the target {TARGET}; install it, or rustup"))?;
    }
    Ok(())
}
