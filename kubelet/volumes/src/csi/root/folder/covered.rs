//! Brings to the top what a new mount has covered.
//!
//! After a boot, `/etc/fstab` and other services may put things at the well-known path before the
//! kubelet has mounted its folder there. They must stay visible at the same paths.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, lchown, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::mount::{
    MountPropagationFlags, UnmountFlags, mount_bind_recursive, mount_change, unmount,
};

use super::names;
use crate::filesystem::mounts_below;

/// A directory that is about to be covered by a mount.
pub(super) struct Covered {
    path: PathBuf,
    directory: File,
    mounts: Vec<PathBuf>,
}

impl Covered {
    pub(super) fn open(path: &Path) -> io::Result<Covered> {
        // The table of mounts lists canonical paths.
        let path = fs::canonicalize(path)?;
        let mounts = mounts_below(&path)?.into_iter().map(|mount| mount.path).collect();
        Ok(Covered { directory: File::open(&path)?, path, mounts })
    }

    /// Moves the files and the mounts into what is now mounted on the directory. A file stays
    /// covered if a newer one has its name.
    pub(super) fn bring_to_top(&self) -> io::Result<()> {
        let hidden = format!("/proc/self/fd/{}", self.directory.as_raw_fd());
        self.move_entries(Path::new(&hidden), &self.path)
    }

    /// Goes on after an error, so that one entry cannot keep the others hidden.
    fn move_entries(&self, from: &Path, to: &Path) -> io::Result<()> {
        let move_entry = |name| self.move_entry(&from.join(&name), &to.join(&name));
        Vec::from_iter(names(from)?.into_iter().map(move_entry)).into_iter().collect()
    }

    fn move_entry(&self, from: &Path, to: &Path) -> io::Result<()> {
        let found = from.symlink_metadata()?;
        if self.mounts.iter().any(|mount| mount == to) {
            return move_mount(from, to, found.is_dir());
        }
        if found.is_dir() {
            if !to.is_dir() {
                fs::create_dir(to)?;
                copy_rights(&found, to)?;
            }
            self.move_entries(from, to)?;
            // A socket stays behind, and so does its directory.
            let _ = fs::remove_dir(from);
            return Ok(());
        }
        let displaced = to.symlink_metadata().ok();
        if displaced.as_ref().is_some_and(|other| other.modified().ok() > found.modified().ok()) {
            return Ok(());
        }
        let partial = to.with_added_extension("kontiki-partial");
        let _ = fs::remove_file(&partial);
        if found.is_symlink() {
            symlink(fs::read_link(from)?, &partial)?;
        } else if found.is_file() {
            fs::copy(from, &partial)?;
            copy_rights(&found, &partial)?;
            File::open(&partial)?.sync_all()?;
        } else {
            return Ok(());
        }
        if displaced.is_some() && fs::read(to).ok() != fs::read(&partial).ok() {
            let kept = to.with_added_extension("replaced");
            tracing::info!(
                "{} has a newer version; the former is {}",
                to.display(),
                kept.display()
            );
            fs::rename(to, kept)?;
        }
        kontiki_base::fs::rename(&partial, to)?;
        fs::remove_file(from)
    }
}

fn copy_rights(original: &fs::Metadata, to: &Path) -> io::Result<()> {
    lchown(to, Some(original.uid()), Some(original.gid()))?;
    fs::set_permissions(to, original.permissions())
}

/// The kernel moves no mount out of a shared one, so this makes a copy and detaches the original.
fn move_mount(from: &Path, to: &Path, is_directory: bool) -> io::Result<()> {
    if is_directory {
        fs::create_dir_all(to)?;
    } else if !to.exists() {
        File::create(to)?;
    }
    mount_bind_recursive(from, to)?;
    // Otherwise the mounts inside the copy would be detached too.
    mount_change(from, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    unmount(from, UnmountFlags::DETACH)?;
    let _ = if is_directory { fs::remove_dir(from) } else { fs::remove_file(from) };
    Ok(())
}
