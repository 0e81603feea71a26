//! A virtual environment with the Kubernetes client and gRPC for Python, for tests.
//!
//! It is in the cache folder. Without a network, or without Python's `venv`, the tests that need it
//! print that they are skipped.

use std::{path::Path, process::Command};

use anyhow::Result;

use crate::environment::{Environment, capture, run, say};

/// The versions that the tests were written with, separated by spaces.
const PACKAGES: &str = "kubernetes==37.0.2 grpcio==1.86.1 grpcio-tools==1.86.0 protobuf==7.37.1";

/// Makes the Python unless it is there.
pub(crate) fn ensure(environment: &Environment) {
    let folder = environment.cache.join("python");
    if has_packages(&folder) {
        return;
    }
    if let Err(error) = make_venv(&folder, PACKAGES) {
        say(&format!("no Python client here, its tests are skipped: {error:#}"));
    }
}

/// Makes a virtual environment that holds packages of PyPI, separated by spaces.
pub(crate) fn make_venv(folder: &Path, packages: &str) -> Result<()> {
    run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(folder))?;
    let mut install = Command::new(folder.join("bin/pip"));
    install.args(["install", "--quiet", "--disable-pip-version-check", "--retries=1"]);
    run(install.arg("--timeout=20").args(packages.split(' ')))
}

/// Whether those versions are installed.
fn has_packages(folder: &Path) -> bool {
    let script = "import sys, importlib.metadata as m; \
                  print(*(f'{name}=={m.version(name)}' for name in sys.argv[1:]))";
    let names = PACKAGES.split(' ').filter_map(|package| package.split('=').next());
    let mut python = Command::new(folder.join("bin/python"));
    capture(python.args(["-c", script]).args(names)).is_ok_and(|found| found.trim() == PACKAGES)
}
