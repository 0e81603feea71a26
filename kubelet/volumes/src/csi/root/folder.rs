//! A folder of the data directory that is mounted at the well-known path.
//!
//! The table of mounts then lists the volumes of pods where tools expect them, which a link cannot
//! achieve. The folder has only what other programs look for, so scripts that clean up after other
//! distributions do not reach images and local volumes. All files stay below the data directory,
//! which has a link to each entry, so that its paths show the mounted volumes too.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt, symlink},
    path::{Path, PathBuf},
};

use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

use super::is_same_file;
use crate::filesystem::{is_mount_point, unmount_all};

/// The folder's name in the data directory.
const NAME: &str = "root-dir";
/// Its directories. `pods` comes first, because its place tells which layout a node has.
const DIRECTORIES: [&str; 6] =
    ["pods", "device-plugins", "plugins", "plugins_registry", "pod-resources", PROFILES];
/// The directory of an administrator's seccomp profiles.
const PROFILES: &str = "seccomp";
/// The file of an administrator's credentials for registries.
const CREDENTIALS: &str = "config.json";

/// Mounts the folder at `well_known`, if the node has one or `may_begin` one. Returns whether it is
/// mounted. Otherwise its entries are in the data directory itself afterwards.
pub(super) fn mount(data_dir: &Path, well_known: &Path, may_begin: bool) -> io::Result<bool> {
    let has_folder = !is_missing(&data_dir.join(NAME).join("pods"));
    let begins_folder = may_begin && is_new(data_dir);
    if !has_folder && !begins_folder {
        return dissolve(data_dir, well_known).map(|()| false);
    }
    if !is_mounted(data_dir, well_known)
        && let Err(error) = mount_on_unused(data_dir, well_known)
    {
        tracing::debug!("cannot mount {}: {error}", well_known.display());
        return dissolve(data_dir, well_known).map(|()| false);
    }
    for name in DIRECTORIES {
        fs::create_dir_all(well_known.join(name))?;
    }
    for name in entries().filter(|name| is_missing(&data_dir.join(name))) {
        symlink(well_known.join(name), data_dir.join(name))?;
    }
    Ok(true)
}

/// Returns whether no kubelet has used the data directory, and no administrator has prepared it.
pub fn is_new(data_dir: &Path) -> bool {
    entries().all(|name| is_missing(&data_dir.join(name)))
}

/// Returns the directory of the node's own pods. The link `pods` may lead to another kubelet's
/// while the folder is not mounted.
pub fn pods(data_dir: &Path) -> PathBuf {
    let in_folder = data_dir.join(NAME).join("pods");
    if in_folder.exists() { in_folder } else { data_dir.join("pods") }
}

/// Unmounts the folder with all that is mounted in it, and moves its entries into the data
/// directory. An interrupted call can be repeated.
pub fn dissolve(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    let folder = data_dir.join(NAME);
    if is_missing(&folder) {
        return Ok(());
    }
    if is_mounted(data_dir, well_known) {
        unmount_all(well_known)?;
        let _ = fs::remove_dir(well_known);
    }
    // A crash in `bind` leaves the folder mounted on itself.
    unmount_all(&folder)?;
    // A reset would name an empty directory of profiles as the administrator's.
    let _ = fs::remove_dir(folder.join(PROFILES));
    for name in entries().map(Into::into).chain(names(&folder)?) {
        let outside = data_dir.join(&name);
        if fs::read_link(&outside).is_ok_and(|target| target == well_known.join(&name)) {
            fs::remove_file(&outside)?;
        }
        if is_missing(&outside) && !is_missing(&folder.join(&name)) {
            fs::rename(folder.join(&name), outside)?;
        }
    }
    // The folder stays if an administrator has replaced the link of one of its entries.
    let _ = fs::remove_dir(folder);
    Ok(())
}

fn is_mounted(data_dir: &Path, well_known: &Path) -> bool {
    !well_known.is_symlink() && is_same_file(&data_dir.join(NAME), well_known)
}

/// Unmounts the folder of a data directory that was deleted, as after a move to another disk.
pub(super) fn unmount_deleted(well_known: &Path) -> io::Result<()> {
    let is_deleted = well_known.symlink_metadata().is_ok_and(|found| found.nlink() == 0);
    if is_deleted && is_mount_point(well_known)? { unmount_all(well_known) } else { Ok(()) }
}

fn mount_on_unused(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    if well_known.is_symlink() || is_mount_point(well_known)? {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    fs::create_dir_all(well_known)?;
    let found = names(well_known)?;
    if found.iter().any(|name| name != PROFILES && name != CREDENTIALS) {
        return Err(io::ErrorKind::DirectoryNotEmpty.into());
    }
    let folder = data_dir.join(NAME);
    fs::create_dir_all(data_dir)?;
    // The volumes of pods have secrets, with whatever modes their owners chose.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    // Tools that set a host up write these settings before the kubelet starts.
    found.iter().try_for_each(|name| move_files(&well_known.join(name), &folder.join(name)))?;
    bind(&folder, well_known)
}

/// Moves a file or a tree, also to another disk. Files of the same name are replaced.
fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    let kind = from.symlink_metadata()?.file_type();
    if kind.is_dir() {
        fs::create_dir_all(to)?;
        names(from)?.iter().try_for_each(|name| move_files(&from.join(name), &to.join(name)))?;
        return fs::remove_dir(from);
    }
    let _ = fs::remove_file(to);
    if kind.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else {
        fs::copy(from, to)?;
        fs::File::open(to)?.sync_all()?;
    }
    fs::remove_file(from)
}

fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Mounts `folder` at `target`, so that later mounts in it are listed below `target` alone.
fn bind(folder: &Path, target: &Path) -> io::Result<()> {
    // A mount of a shared source would repeat them below `folder`. Making `target` private
    // afterwards would hide them from other mount namespaces too, so the source is made private.
    mount_bind(folder, folder)?;
    let bound = mount_change(folder, MountPropagationFlags::PRIVATE)
        .and_then(|()| mount_bind(folder, target));
    unmount(folder, UnmountFlags::DETACH)?;
    Ok(bound?)
}

fn entries() -> impl Iterator<Item = &'static str> {
    DIRECTORIES.into_iter().chain([CREDENTIALS])
}

/// Returns whether nothing has this name. A failing disk gives no such answer.
fn is_missing(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
