//! A real directory at the well-known path, with the entries that other programs look for.
//!
//! The table of mounts then lists the volumes of pods where tools expect them, which a link cannot
//! achieve. Images and local volumes stay in the data directory, out of reach of scripts that clean
//! up after other distributions. The data directory has a link to each entry.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{MetadataExt, PermissionsExt, symlink},
    },
    path::{Path, PathBuf},
};

use kontiki_base::fs::{PRIVATE, write_atomic};

use super::is_same_file;

/// The directories that the kubelet and its plugins fill.
pub const DIRECTORIES: [&str; 5] =
    ["device-plugins", "plugins", "plugins_registry", "pod-resources", "pods"];
/// The directory of an administrator's seccomp profiles.
pub const PROFILES: &str = "seccomp";
/// The file of an administrator's credentials for registries.
const CREDENTIALS: &str = "config.json";
/// The file that names the data directory. It is not a link, which `rm -r */` would follow.
pub const OWNER: &str = "kontiki-data-dir";

/// Makes `well_known` the directory of this kubelet, if it already is or if both paths are unused.
/// Returns whether it is. Otherwise the data directory is left without links to it.
pub(super) fn claim(data_dir: &Path, well_known: &Path) -> io::Result<bool> {
    fs::create_dir_all(data_dir)?;
    if !is_available(data_dir, well_known)? {
        return remove_links(data_dir, well_known).map(|()| false);
    }
    if !is_owned(data_dir, well_known) {
        fs::create_dir_all(well_known)?;
        // The volumes of pods have secrets, with whatever modes their owners chose.
        fs::set_permissions(well_known, fs::Permissions::from_mode(0o700))?;
        let owner = std::path::absolute(data_dir)?;
        write_atomic(&well_known.join(OWNER), owner.as_os_str().as_bytes(), PRIVATE)?;
    }
    for name in DIRECTORIES.into_iter().chain([PROFILES]) {
        fs::create_dir_all(well_known.join(name))?;
    }
    for name in entries().filter(|name| is_missing(&data_dir.join(name))) {
        symlink(well_known.join(name), data_dir.join(name))?;
    }
    if !is_on_disk_of(data_dir, well_known)? {
        tracing::warn!(
            "the files of pods in {0} are not on the disk of {1}, so they can fill theirs \
             unnoticed; drain the node, disable its service, reboot, and remove {0}",
            well_known.display(),
            data_dir.display()
        );
    }
    Ok(true)
}

/// Returns whether `well_known` is a directory that the kubelet of `data_dir` has claimed.
pub fn is_owned(data_dir: &Path, well_known: &Path) -> bool {
    let owner = owner(well_known).ok().flatten();
    owner.is_some_and(|owner| is_same_file(&owner, data_dir))
}

/// Removes the links of the data directory that lead into `well_known`.
pub fn remove_links(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    let mut linked = entries().filter(|name| is_linked(data_dir, well_known, name));
    linked.try_for_each(|name| fs::remove_file(data_dir.join(name)))
}

fn is_available(data_dir: &Path, well_known: &Path) -> io::Result<bool> {
    let is_unused =
        |name: &str| is_missing(&data_dir.join(name)) || is_linked(data_dir, well_known, name);
    if let Some(owner) = owner(well_known)? {
        // An owner that is gone was this data directory under its former path.
        let is_ours = is_same_file(&owner, data_dir) || is_missing(&owner);
        return Ok(is_ours && is_unused("pods"));
    }
    // Eviction and the node's capacity look at the disk of the data directory alone.
    Ok(entries().all(is_unused)
        && !well_known.is_symlink()
        && has_only_settings(well_known)
        && is_on_disk_of(data_dir, well_known)?)
}

fn owner(well_known: &Path) -> io::Result<Option<PathBuf>> {
    let file = well_known.join(OWNER);
    if is_missing(&file) {
        return Ok(None);
    }
    fs::read(file).map(|path| Some(OsString::from_vec(path).into()))
}

/// Returns whether a directory is missing, or has only what an administrator provides beforehand
/// and what an interrupted claim leaves.
fn has_only_settings(directory: &Path) -> bool {
    let is_setting = |entry: fs::DirEntry| {
        let name = entry.file_name();
        name == PROFILES || name == CREDENTIALS || name.to_string_lossy().contains(OWNER)
    };
    match fs::read_dir(directory) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(is_setting)),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Returns whether `path` is on the file system of `data_dir`, or would be if it were created.
fn is_on_disk_of(data_dir: &Path, path: &Path) -> io::Result<bool> {
    let device = data_dir.metadata()?.dev();
    let nearest = path.ancestors().find_map(|path| path.metadata().ok());
    Ok(nearest.is_some_and(|found| found.dev() == device))
}

fn entries() -> impl Iterator<Item = &'static str> {
    DIRECTORIES.into_iter().chain([PROFILES, CREDENTIALS])
}

fn is_linked(data_dir: &Path, well_known: &Path, name: &str) -> bool {
    fs::read_link(data_dir.join(name)).is_ok_and(|target| target == well_known.join(name))
}

/// Returns whether nothing has this name. A failing disk gives no such answer.
fn is_missing(path: &Path) -> bool {
    let absent = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
    path.symlink_metadata().is_err_and(|error| absent.contains(&error.kind()))
}

#[cfg(test)]
mod tests {
    use super::{super::prepare, *};

    /// Returns a data directory and a well-known path on one disk, neither of which exists.
    fn paths(root: &tempfile::TempDir) -> (PathBuf, PathBuf) {
        (root.path().join("kontiki/kubelet"), root.path().join("kubelet"))
    }

    #[test]
    fn new_node_keeps_pods_at_the_well_known_path_and_takes_prepared_settings() {
        let root = tempfile::tempdir().unwrap();
        let (data, known) = paths(&root);
        fs::create_dir_all(known.join(PROFILES)).unwrap();
        fs::write(known.join(CREDENTIALS), "{}").unwrap();
        for _start in 0..2 {
            assert_eq!(prepare(&data, Some(&known)), known);
            let pods = known.canonicalize().unwrap().join("pods");
            assert_eq!(data.join("pods").canonicalize().unwrap(), pods);
            assert_eq!(fs::read_to_string(data.join(CREDENTIALS)).unwrap(), "{}");
            assert_eq!(known.metadata().unwrap().mode() & 0o777, 0o700);
        }
    }

    #[test]
    fn directory_follows_a_moved_or_wiped_data_directory_but_no_second_one() {
        let root = tempfile::tempdir().unwrap();
        let (data, known) = paths(&root);
        prepare(&data, Some(&known));
        fs::create_dir(data.join("pods/1")).unwrap();
        let second = root.path().join("second");
        assert_eq!(prepare(&second, Some(&known)), second);
        assert!(!second.join("pods/1").exists() && is_owned(&data, &known));

        let moved = root.path().join("moved");
        fs::rename(&data, &moved).unwrap();
        assert_eq!(prepare(&moved, Some(&known)), known);
        assert!(moved.join("pods/1").exists() && is_owned(&moved, &known));

        fs::remove_dir_all(&moved).unwrap();
        assert_eq!(prepare(&moved, Some(&known)), known);
        assert!(moved.join("pods/1").exists());
    }

    #[test]
    fn removed_directory_is_made_again_and_that_of_another_kubelet_is_left_alone() {
        let root = tempfile::tempdir().unwrap();
        let (data, known) = paths(&root);
        prepare(&data, Some(&known));
        fs::create_dir(data.join("local-volumes")).unwrap();
        fs::remove_dir_all(&known).unwrap();
        assert_eq!(prepare(&data, Some(&known)), known);
        assert!(data.join("pods").is_dir() && data.join("local-volumes").is_dir());

        fs::remove_dir_all(&known).unwrap();
        fs::create_dir_all(known.join("pods/foreign")).unwrap();
        assert_eq!(prepare(&data, Some(&known)), data);
        assert_eq!(fs::read_dir(data.join("pods")).unwrap().count(), 0);
        assert!(known.join("pods/foreign").is_dir() && !is_owned(&data, &known));
    }

    #[test]
    fn pods_stay_on_the_disk_of_the_data_directory() {
        let root = tempfile::tempdir().unwrap();
        let other_disk = tempfile::tempdir_in("/dev/shm").unwrap();
        let known = root.path().join("kubelet");
        assert_eq!(prepare(other_disk.path(), Some(&known)), known);
        assert!(known.is_symlink() && !other_disk.path().join("pods").is_symlink());
    }
}
