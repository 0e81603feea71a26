//! The path by which drivers know the kubelet's data directory.
//!
//! Manifests of drivers mount `/var/lib/kubelet/pods`, `plugins` and `plugins_registry` into their
//! containers at the same paths. So paths in calls of drivers begin with `/var/lib/kubelet`. A new
//! node mounts a [`folder`] there. On other nodes it is a link to the data directory.
//!
//! The link is relative. A pod that sees the host's root at `/host` or `/proc/1/root` would resolve
//! an absolute link in its own container.

pub mod folder;

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use kontiki_base::errors::error_chain;

use super::error::Error;

/// Directories that manifests of drivers expect.
const EXPECTED: [&str; 3] = ["plugins", "plugins_registry", "pods"];

/// The path to use in calls of drivers: `well_known` if it has the same pods and plugins as
/// `data_dir`, which it does after this call unless something else is there. Only with
/// `may_mount` does a new node get a mounted folder.
pub fn prepare(data_dir: &Path, well_known: Option<&Path>, may_mount: bool) -> PathBuf {
    let Some(well_known) = well_known else { return data_dir.to_owned() };
    match mount_or_link(data_dir, well_known, may_mount) {
        Ok(()) => well_known.to_owned(),
        Err(problem) => {
            tracing::warn!(
                "CSI drivers have to be installed with the kubelet directory {}: {}",
                data_dir.display(),
                error_chain(&problem)
            );
            data_dir.to_owned()
        }
    }
}

/// Returns whether `well_known` is the link that this release or an earlier one makes to `data_dir`.
pub fn is_own_link(data_dir: &Path, well_known: &Path) -> bool {
    let Ok(target) = fs::read_link(well_known) else { return false };
    target == data_dir || relative_target(data_dir, well_known).is_ok_and(|own| own == target)
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    identity(one).is_some_and(|found| identity(other) == Some(found))
}

fn mount_or_link(data_dir: &Path, well_known: &Path, may_mount: bool) -> Result<(), Error> {
    let failed = |error: io::Error| Error::Link { path: well_known.to_owned(), source: error };
    let former = folder::unmount_former(data_dir, well_known).map_err(failed)?;
    if folder::mount(data_dir, well_known, may_mount).map_err(failed)? {
        return Ok(());
    }
    for name in EXPECTED {
        fs::create_dir_all(data_dir.join(name)).map_err(failed)?;
    }
    if let Some(mount) = former {
        return Err(Error::FormerMount { path: mount.path, source_path: mount.root });
    }
    match fs::metadata(well_known) {
        Ok(_) if is_same_file(well_known, data_dir) => {
            // Drivers work with the absolute link too, so a full disk must not change their paths.
            if let Err(error) = replace_absolute_link(data_dir, well_known) {
                tracing::warn!(
                    "{} stays an absolute link until the next start: {error}",
                    well_known.display()
                );
            }
            return Ok(());
        }
        Ok(_) if well_known.is_symlink() => {
            return Err(Error::ForeignLink { path: well_known.to_owned() });
        }
        // Only an empty directory can be removed like this.
        Ok(_) => fs::remove_dir(well_known).map_err(failed)?,
        // A link to a directory that does not exist any more.
        Err(_) if well_known.is_symlink() => fs::remove_file(well_known).map_err(failed)?,
        Err(_) => {}
    }
    if let Some(parent) = well_known.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    let target = relative_target(data_dir, well_known).map_err(failed)?;
    symlink(target, well_known).map_err(failed)
}

/// Replaces the link of release 0.3.0 or earlier. Running pods use it, so it is never missing.
fn replace_absolute_link(data_dir: &Path, well_known: &Path) -> io::Result<()> {
    if !fs::read_link(well_known).is_ok_and(|target| target == data_dir) {
        return Ok(());
    }
    let replacement = well_known.with_extension("kontiki-partial");
    // A crash before the rename leaves the replacement behind.
    if replacement.is_symlink() {
        fs::remove_file(&replacement)?;
    }
    symlink(relative_target(data_dir, well_known)?, &replacement)?;
    kontiki_base::fs::rename(&replacement, well_known)
}

/// Returns the path from the parent of `well_known` to `data_dir`. Links in `data_dir` stay
/// unresolved, because an administrator may point them to another disk later.
fn relative_target(data_dir: &Path, well_known: &Path) -> io::Result<PathBuf> {
    let data_dir = std::path::absolute(data_dir)?;
    let parent = well_known.parent().ok_or(io::ErrorKind::InvalidInput)?;
    if let Ok(below_parent) = data_dir.strip_prefix(parent) {
        return Ok(below_parent.to_owned());
    }
    // If the parent is itself a link, the kernel resolves `..` from the place that it leads to.
    let parent = fs::canonicalize(parent)?;
    let shared = parent.iter().zip(&data_dir).take_while(|(from, to)| from == to).count();
    let mut target: PathBuf = parent.iter().skip(shared).map(|_| "..").collect();
    target.extend(data_dir.iter().skip(shared));
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(data_dir: &Path, well_known: Option<&Path>) -> PathBuf {
        prepare(data_dir, well_known, false)
    }

    #[test]
    fn well_known_path_leads_to_data_directory_unless_it_is_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let (data, known) = (path("kontiki/kubelet"), path("kubelet"));
        assert_eq!(link(&data, None), data);
        assert_eq!(link(&data, Some(&known)), known);
        assert_eq!(fs::read_link(&known).unwrap(), Path::new("kontiki/kubelet"));
        assert_eq!(link(&data, Some(&known)), known, "a second start");
        let other = path("other");
        assert_eq!(link(&other, Some(&known)), other, "another kubelet's link was taken");
        fs::remove_dir_all(path("kontiki")).unwrap();
        assert_eq!(link(&other, Some(&known)), known, "a dangling link stays");
        let used = path("used");
        fs::create_dir(&used).unwrap();
        assert_eq!(link(&data, Some(&used)), used, "an empty directory stays");
        fs::remove_file(&used).unwrap();
        fs::create_dir_all(used.join("pods")).unwrap();
        assert_eq!(link(&data, Some(&used)), data, "a directory in use was taken");
        assert!(used.join("pods").is_dir());
    }

    #[test]
    fn absolute_link_becomes_relative_also_in_a_linked_parent() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("disks/one/lib")).unwrap();
        symlink("disks/one/lib", root.join("lib")).unwrap();
        let known = root.join("lib/kubelet");
        let leftover = root.join("lib/kubelet.kontiki-partial");
        for (data, target) in [
            ("lib/kontiki/kubelet", "kontiki/kubelet"),
            ("srv/kubelet", "../../../srv/kubelet"),
            ("disks/two/kubelet", "../../two/kubelet"),
        ] {
            let data = root.join(data);
            symlink(&data, &known).unwrap();
            symlink("stale", &leftover).unwrap();
            assert!(is_own_link(&data, &known));
            assert_eq!(link(&data, Some(&known)), known);
            assert_eq!(fs::read_link(&known).unwrap(), Path::new(target));
            assert_eq!(known.canonicalize().unwrap(), data.canonicalize().unwrap());
            assert!(is_own_link(&data, &known));
            assert!(!is_own_link(&root.join("other"), &known));
            assert!(!leftover.is_symlink());
            fs::remove_file(&known).unwrap();
        }
    }

    #[test]
    fn mount_counts_as_lost_only_if_the_links_of_the_folder_lead_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let known = directory.path().join("kubelet");
        let data = directory.path().join("data");
        fs::create_dir_all(data.join("root-dir/pods")).unwrap();
        let relative = Path::new("../../..").join(known.strip_prefix("/").unwrap());
        for (place, is_lost) in [(&*relative, true), (&known, true), (Path::new("root-dir"), false)]
        {
            symlink(place.join("pods"), data.join("pods")).unwrap();
            assert_eq!(folder::has_lost_mount(&data, &known), is_lost, "{}", place.display());
            fs::remove_file(data.join("pods")).unwrap();
        }
    }

    #[test]
    fn links_of_an_administrator_stay_on_a_node_without_the_folder() {
        let directory = tempfile::tempdir().unwrap();
        let known = directory.path().join("kubelet");
        let data = directory.path().join("data");
        fs::create_dir(&data).unwrap();
        for name in ["pods", "seccomp"] {
            fs::create_dir_all(known.join(name)).unwrap();
            symlink(known.join(name), data.join(name)).unwrap();
        }
        assert_eq!(prepare(&data, Some(&known), true), data);
        for name in ["pods", "seccomp"] {
            assert_eq!(fs::read_link(data.join(name)).unwrap(), known.join(name));
        }
    }

    #[test]
    fn link_through_which_the_data_directory_leads_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join("disk");
        let known = directory.path().join("kubelet");
        let data = directory.path().join("data");
        fs::create_dir(&disk).unwrap();
        symlink(&disk, &known).unwrap();
        symlink(&known, &data).unwrap();
        assert_eq!(link(&data, Some(&known)), known);
        assert_eq!(fs::read_link(&known).unwrap(), disk);
        assert!(!is_own_link(&data, &known));
    }
}
