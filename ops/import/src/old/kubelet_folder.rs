//! Sets the old kubelet's folder aside. Kontiki mounts its own at that path, where the manifests of
//! CSI drivers and device plugins expect it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::fs::rename;
use kontiki_kubelet::volumes::filesystem::mounts_below;
use rustix::mount::{UnmountFlags, unmount};

use super::at;

const FOLDER: &str = "/var/lib/kubelet";
pub(crate) const SET_ASIDE: &str = "/var/lib/kubelet.before-kontiki";

/// Returns where the old kubelet's files are now.
pub(super) fn current(root: &Path) -> PathBuf {
    let set_aside = at(root, SET_ASIDE);
    if set_aside.symlink_metadata().is_ok() { set_aside } else { at(root, FOLDER) }
}

pub(super) fn check_flag(root_dir: Option<&str>) -> Result<()> {
    let folder = root_dir.unwrap_or(FOLDER);
    ensure!(
        Path::new(folder) == Path::new(FOLDER),
        "the kubelet has the --root-dir {folder}, which is no known layout; make {FOLDER} a link to \
         it, and remove the flag"
    );
    Ok(())
}

fn is_set_aside() -> bool {
    Path::new(SET_ASIDE).symlink_metadata().is_ok()
}

/// Fails if the folder cannot be set aside.
pub(crate) fn check() -> Result<()> {
    let mounts = mounts_below(Path::new(FOLDER)).context("cannot read the table of mounts")?;
    ensure!(
        is_set_aside() || mounts.iter().all(|mount| mount.path != Path::new(FOLDER)),
        "{FOLDER} is a mount point, so it cannot be set aside; mount that disk elsewhere, and make \
         {FOLDER} a link to it"
    );
    Ok(())
}

/// Unmounts the volumes of the stopped pods, and renames the folder. Nothing in it is deleted.
pub(crate) fn set_aside() -> Result<()> {
    if is_set_aside() || !Path::new(FOLDER).exists() {
        return Ok(());
    }
    let real = fs::canonicalize(FOLDER)?;
    // A volume that stayed mounted would be mounted twice, or be written from two nodes later.
    for folder in ["pods", "plugins"].map(|name| real.join(name)) {
        let mut problem = None;
        for mount in mounts_below(&folder)?.iter().rev() {
            problem = unmount(&mount.path, UnmountFlags::NOFOLLOW).err().or(problem);
        }
        let cause = problem.map(|error| format!(": {error}")).unwrap_or_default();
        if let Some(left) = mounts_below(&folder)?.first() {
            let path = left.path.display();
            anyhow::bail!("cannot unmount {path}{cause}; end what uses it, and run this again");
        }
    }
    rename(Path::new(FOLDER), Path::new(SET_ASIDE))
        .with_context(|| format!("cannot rename {FOLDER} to {SET_ASIDE}"))
}

/// Puts the folder back, after Kontiki's has gone.
pub(crate) fn put_back() -> Result<()> {
    if !is_set_aside() {
        return Ok(());
    }
    // A link cannot replace the empty folder on which Kontiki's was mounted.
    let _ = fs::remove_dir(FOLDER);
    rename(Path::new(SET_ASIDE), Path::new(FOLDER)).with_context(|| {
        format!(
            "cannot rename {SET_ASIDE} to {FOLDER}; move away what is there, and run this again"
        )
    })
}
