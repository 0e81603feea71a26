//! Gives each host an installed binary of its own, which a test can replace while it runs.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use kontiki_lab::{Host, Lab};

pub(crate) fn path(host: &Host) -> PathBuf {
    host.disk().join("kontiki")
}

/// Replaces the installed binary, as a package manager does.
pub(crate) fn replace(lab: &Lab, hosts: &[&str], binary: &Path) -> Result<()> {
    for name in hosts {
        let host = lab.host(name)?;
        let unpacked = host.disk().join("unpacked");
        fs::hard_link(binary, &unpacked)?;
        fs::rename(unpacked, path(host))?;
    }
    Ok(())
}
