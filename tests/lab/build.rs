//! Builds the one process that a lab host starts with, and the library that injects faults.
//!
//! They are compiled by the same rustc as everything else, on their own, so that this library
//! carries them and works from any program that links it: a test, xtask, the chaos suite.

use std::{env, path::PathBuf, process::Command};

fn main() {
    let static_program = ["--crate-name=lab_init", "-Copt-level=s", "-Ctarget-feature=+crt-static"];
    compile("init/init.rs", "lab-init", &static_program);
    compile("preload/preload.rs", "preload.so", &["--crate-type=cdylib", "-Copt-level=2"]);
}

fn compile(source: &str, output: &str, flags: &[&str]) {
    println!("cargo::rerun-if-changed={source}");
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR")).join(output);
    let status = Command::new(env::var_os("RUSTC").expect("cargo sets RUSTC"))
        .args(["--edition=2024", "-Cpanic=abort", "-Cstrip=symbols", source, "-o"])
        .arg(output)
        .args(flags)
        .status()
        .expect("rustc starts");
    assert!(status.success(), "rustc could not build {source}");
}
