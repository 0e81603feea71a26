//! The package for RPM, as `xtask/packaging/kontiki.spec` describes it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{
    environment::{Environment, capture},
    package::{Effort, tree::Tree},
    packages,
};

pub(super) fn build(
    environment: &Environment,
    tree: &Tree,
    output: &Path,
    effort: Effort,
) -> Result<PathBuf> {
    packages::ensure(&[("rpm", "the package for Fedora, RHEL and SUSE")])?;
    let top = tree.scratch.join("rpm");
    let machine = tree.arch.machine();
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.env("SOURCE_DATE_EPOCH", tree.time.to_string());
    rpmbuild.args(["-bb", "--nodeps", "--target", &format!("{machine}-linux")]);
    for definition in [
        format!("_topdir {}", top.display()),
        format!("_dbpath {}", top.join("database").display()),
        format!("_binary_payload {}", effort.choose("w0.gzdio", "w6.xzdio")),
        "_buildhost localhost".to_owned(),
        "use_source_date_epoch_as_buildtime 1".to_owned(),
        "clamp_mtime_to_source_date_epoch 1".to_owned(),
        format!("kontiki_tree {}", tree.root.display()),
        format!("kontiki_version {}", tree.version),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }
    capture(rpmbuild.arg(environment.root.join("xtask/packaging/kontiki.spec")))?;
    let name = format!("kontiki-{}-1.{machine}.rpm", tree.version);
    fs::rename(top.join("RPMS").join(machine).join(&name), output.join(&name))?;
    Ok(output.join(name))
}
