//! A folder of the data directory that is mounted at the well-known path.
//!
//! The table of mounts then lists the volumes of pods where tools expect them, which a link cannot
//! achieve. All files stay below the data directory, which has a link to each directory, so that its
//! paths show the mounted volumes too.

mod covered;
mod identity;

use std::{
    ffi::OsString,
    fs, io,
    os::unix::{
        fs::{PermissionsExt, symlink},
        net::UnixStream,
    },
    path::{Component, Path, PathBuf},
};

use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

use self::covered::Covered;
pub use self::identity::Identity;
use super::is_same_file;
use crate::filesystem::{Mount, is_mount_point, mounts_below, unmount_all};

/// The folder's name in the data directory.
const NAME: &str = "root-dir";
/// Its directories. `pods` comes first, because its link tells which layout a node has.
const DIRECTORIES: [&str; 6] =
    ["pods", "device-plugins", "plugins", "plugins_registry", "pod-resources", PROFILES];
/// The directory of an administrator's seccomp profiles.
const PROFILES: &str = "seccomp";
/// The file of an administrator's credentials for registries.
const CREDENTIALS: &str = "config.json";
/// What an administrator may have put into the data directory of a new node.
const SETTINGS: [&str; 2] = [PROFILES, CREDENTIALS];

/// Mounts the folder at `well_known`, if the node has one or `may_begin` one. Returns whether it is
/// mounted. Otherwise the data directory has the entries, or links into the folder.
pub(super) fn mount(data_dir: &Path, well_known: &Path, may_begin: bool) -> io::Result<bool> {
    let folder = data_dir.join(NAME);
    let has_folder = has_folder(data_dir, well_known);
    let begins_folder = !has_folder && may_begin && is_new(data_dir);
    if !has_folder && !begins_folder {
        return dissolve(data_dir, well_known).map(|()| false);
    }
    fs::create_dir_all(&folder)?;
    // Pods' volumes have secrets with any modes, and the root of a new disk is open to all users.
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o700))?;
    if begins_folder {
        for name in SETTINGS {
            // A setting that cannot move goes on working where it is.
            let _ = fs::rename(data_dir.join(name), folder.join(name));
        }
    }
    if !is_mounted(data_dir, well_known)
        && let Err(error) = mount_on_unused(data_dir, well_known, has_folder)
    {
        // A new node leaves the path to another kubelet for good, but a disk may yet be moved.
        if begins_folder && !is_mount_point(well_known)? {
            return dissolve(data_dir, well_known).map(|()| false);
        }
        tracing::warn!("cannot mount {} at {}: {error}", folder.display(), well_known.display());
        return link_entries(data_dir, well_known, Path::new(NAME)).map(|()| false);
    }
    // A relative link also resolves in a pod that has the host's root at `/host`.
    let depth = fs::canonicalize(data_dir)?.iter().count() - 1;
    let mut place = PathBuf::from_iter(vec![".."; depth]);
    place.push(from_root(well_known));
    link_entries(data_dir, well_known, &place).map(|()| true)
}

/// Returns whether the node's links lead to `well_known` although the folder is not mounted there.
pub fn has_lost_mount(data_dir: &Path, well_known: &Path) -> bool {
    let is_expected = fs::read_link(data_dir.join("pods"))
        .is_ok_and(|target| leads_to(&target, &well_known.join("pods")));
    is_expected && has_folder(data_dir, well_known) && !is_mounted(data_dir, well_known)
}

/// Returns whether a link climbs to the root and then names `path`. It may climb any number of
/// levels, because the data directory may have moved.
fn leads_to(target: &Path, path: &Path) -> bool {
    let is_climb = |part: &Component<'_>| matches!(part, Component::ParentDir | Component::RootDir);
    target.components().next().is_some_and(|first| is_climb(&first))
        && target.components().skip_while(is_climb).eq(from_root(path).components())
}

fn from_root(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

fn has_folder(data_dir: &Path, well_known: &Path) -> bool {
    if is_missing(&data_dir.join("pods")) {
        return !is_missing(&data_dir.join(NAME).join("pods"));
    }
    has_traces(data_dir, well_known) && is_own_entry_link(data_dir, well_known, "pods")
}

/// Returns whether there is a folder, or all links of a deleted one. Otherwise any links to the
/// well-known path are an administrator's.
fn has_traces(data_dir: &Path, well_known: &Path) -> bool {
    !is_missing(&data_dir.join(NAME))
        || DIRECTORIES.iter().all(|name| is_own_entry_link(data_dir, well_known, name))
}

/// Points the links of the data directory to the directories in `place`, which is relative to it.
/// The credentials get no link, because they are read in both places.
fn link_entries(data_dir: &Path, well_known: &Path, place: &Path) -> io::Result<()> {
    for name in DIRECTORIES {
        fs::create_dir_all(data_dir.join(place).join(name))?;
        let link = data_dir.join(name);
        let target = place.join(name);
        if is_own_entry_link(data_dir, well_known, name) && fs::read_link(&link)? != target {
            fs::remove_file(&link)?;
        }
        if is_missing(&link) {
            symlink(target, link)?;
        }
    }
    Ok(())
}

fn is_own_entry_link(data_dir: &Path, well_known: &Path, name: impl AsRef<Path>) -> bool {
    let Ok(target) = fs::read_link(data_dir.join(&name)) else { return false };
    leads_to(&target, &well_known.join(&name)) || target == Path::new(NAME).join(&name)
}

/// Returns whether no kubelet has used the data directory, and its settings can move to the folder.
pub fn is_new(data_dir: &Path) -> bool {
    let is_movable = |path: &Path| {
        !path.is_symlink() && mounts_below(path).is_ok_and(|mounts| mounts.is_empty())
    };
    entries().all(|name| {
        let path = data_dir.join(name);
        is_missing(&path) || (SETTINGS.contains(&name) && is_movable(&path))
    })
}

/// Returns the directory of the node's own pods. The link `pods` may lead to another kubelet's
/// while the folder is not mounted.
pub fn pods(data_dir: &Path) -> PathBuf {
    let usual = data_dir.join("pods");
    let in_folder = data_dir.join(NAME).join("pods");
    let is_directory = usual.symlink_metadata().is_ok_and(|found| found.is_dir());
    if in_folder.exists() && !is_directory { in_folder } else { usual }
}

/// Fails if the folder is mounted, and has mounts that are not those of pods and plugins.
pub fn check_unmountable(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    if is_mounted(data_dir, well_known) { check_only_own_mounts(well_known) } else { Ok(()) }
}

fn check_only_own_mounts(well_known: &Path) -> io::Result<()> {
    let root = fs::canonicalize(well_known)?;
    let is_own = |mount: &Path| {
        let is_inside =
            |name| mount.parent().is_some_and(|above| above.starts_with(root.join(name)));
        mount == root || is_inside("pods") || is_inside("plugins")
    };
    let Some(foreign) = mounts_below(&root)?.into_iter().find(|mount| !is_own(&mount.path)) else {
        return Ok(());
    };
    let path = foreign.path.display();
    Err(io::Error::other(format!("Kontiki has not mounted {path}; unmount it first")))
}

/// Unmounts the folder with the volumes of its pods, and moves its entries into the data directory,
/// unless it is a disk. An interrupted call can be repeated.
pub fn dissolve(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    if !has_traces(data_dir, well_known) {
        return Ok(());
    }
    let folder = data_dir.join(NAME);
    if is_mounted(data_dir, well_known) {
        check_only_own_mounts(well_known)?;
        unmount_all(well_known)?;
        let _ = fs::remove_dir(well_known);
    }
    // A reset would name an empty directory of profiles as the administrator's.
    let _ = fs::remove_dir(folder.join(PROFILES));
    let is_disk = folder.is_symlink() || is_mount_point(&folder)?;
    let found = if is_missing(&folder) { Vec::new() } else { names(&folder)? };
    for name in entries().map(Into::into).chain(found) {
        let outside = data_dir.join(&name);
        if is_own_entry_link(data_dir, well_known, &name) {
            fs::remove_file(&outside)?;
        }
        if !is_disk && is_missing(&outside) && !is_missing(&folder.join(&name)) {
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

/// Returns the mount at a path, if it is the folder of this or another data directory.
fn find_folder_mount(path: &Path) -> io::Result<Option<Mount>> {
    let Ok(real) = fs::canonicalize(path) else { return Ok(None) };
    let is_folder = |mount: &Mount| {
        let source = mount.root.to_string_lossy();
        // The kernel appends this word to the name of a deleted directory.
        let source = Path::new(source.trim_end_matches("//deleted"));
        mount.path == real && source.ends_with(Path::new("kubelet").join(NAME))
    };
    Ok(mounts_below(path)?.into_iter().find(is_folder))
}

/// Unmounts the folder of another data directory, as after a move to another disk, unless anything
/// uses it. Returns the mount if it stays.
pub fn unmount_former(data_dir: &Path, well_known: &Path) -> io::Result<Option<Mount>> {
    let former = find_folder_mount(well_known)?.filter(|_| !is_mounted(data_dir, well_known));
    if former.is_none() || has_running_kubelet(well_known) || mounts_below(well_known)?.len() > 1 {
        return Ok(former);
    }
    unmount_all(well_known).map(|()| None)
}

fn has_running_kubelet(well_known: &Path) -> bool {
    UnixStream::connect(well_known.join("device-plugins/kubelet.sock")).is_ok()
}

/// Returns whether another kubelet seems to use the path. A node that has mounted its folder there
/// before gives way only to clear signs.
fn is_in_use(well_known: &Path, has_folder: bool) -> io::Result<bool> {
    if well_known.is_symlink() {
        return Ok(true);
    }
    fs::create_dir_all(well_known)?;
    let has_entries = |path: &Path| names(path).is_ok_and(|names| !names.is_empty());
    if has_folder {
        let pods = well_known.join("pods");
        let has_pods = has_entries(&pods) && !is_mount_point(&pods)?;
        return Ok(has_pods || has_running_kubelet(well_known));
    }
    let is_unknown = |name: &OsString| {
        let path = well_known.join(name);
        !SETTINGS.iter().any(|setting| name == setting) && (!path.is_dir() || has_entries(&path))
    };
    Ok(names(well_known)?.iter().any(is_unknown))
}

fn mount_on_unused(data_dir: &Path, well_known: &Path, has_folder: bool) -> io::Result<()> {
    let folder = fs::canonicalize(data_dir.join(NAME))?;
    if mounts_below(&folder)?.iter().any(|mount| mount.path != folder) {
        return Err(io::Error::other("the folder has mounts; a reboot ends those of pods"));
    }
    // A start that could not mount the folder may have left this link.
    if has_folder && super::is_own_link(data_dir, well_known) {
        fs::remove_file(well_known)?;
    }
    if is_mount_point(well_known)? {
        return Err(io::Error::other("something else is mounted there"));
    }
    if is_in_use(well_known, has_folder)? {
        return Err(io::Error::other("another kubelet seems to use it"));
    }
    let covered = Covered::open(well_known)?;
    bind(&folder, well_known)?;
    if let Err(error) = covered.bring_to_top() {
        tracing::warn!("the mount at {} hides some earlier files: {error}", well_known.display());
    }
    Ok(())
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
