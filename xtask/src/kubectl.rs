//! Installs kubectl for the tests, from conda-forge: Debian 12 has only version 1.20.

use std::{fs, process::Command};

use anyhow::{Result, ensure};

use crate::environment::{Environment, capture, say};

const PACKAGE: &str = "kubernetes-client=1.34.3";
/// Directory in the cache. `kontiki_testkit::programs::kubectl` looks there first.
const DIRECTORY: &str = "kubectl";

/// Installs it unless it is there. A machine without a client of conda-forge has to have its own.
pub(crate) fn ensure_installed(environment: &Environment) -> Result<()> {
    let directory = environment.cache.join(DIRECTORY);
    let record = directory.join("installed");
    if fs::read_to_string(&record).is_ok_and(|text| text == PACKAGE) {
        return Ok(());
    }
    let runs = |program: &str, flag: &str| capture(Command::new(program).arg(flag)).is_ok();
    let installer =
        ["micromamba", "mamba", "conda"].into_iter().find(|name| runs(name, "--version"));
    let Some(installer) = installer else {
        ensure!(
            runs("kubectl", "--help"),
            "there is no kubectl: install it, or micromamba with which set-up installs it, or leave \
             its tests out with `--skip kubectl`"
        );
        return Ok(());
    };
    say(&format!("installing {PACKAGE}"));
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    let mut create = Command::new(installer);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge"]);
    capture(create.arg("--prefix").arg(&directory).arg(PACKAGE))?;
    Ok(fs::write(record, PACKAGE)?)
}
