//! Detects a disk or network share that is not mounted yet. Its empty mount point would otherwise
//! make the host look new.
//!
//! `RequiresMountsFor` in the systemd units is not enough: it does not follow symlinks, and systemd
//! never retries a service after its mount has failed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use kontiki_kubelet::volumes::filesystem::mounts_below;

/// The subdirectories of the data directory whose disk a service must not start without.
pub const DATA_FOLDERS: [&str; 3] = ["store", "kubelet/local-volumes", "kubelet/root-dir"];

/// Fails if the path is on a file system that `/etc/fstab` lists but that is not mounted.
pub fn refuse_unmounted(path: &Path) -> Result<()> {
    let table = fs::read("/etc/fstab").unwrap_or_default();
    check(path, &String::from_utf8_lossy(&table))
}

fn check(path: &Path, table: &str) -> Result<()> {
    let path = &std::path::absolute(path)?;
    let resolved = resolve(path);
    // Mount points are compared without resolving their links, because resolving an unrelated, hung
    // mount point would block.
    let is_above = |point: &PathBuf| path.starts_with(point) || resolved.starts_with(point);
    for point in table.lines().filter_map(mount_point).filter(is_above) {
        // If the mount point contains files, the host evidently runs without this mount.
        let has_files = point.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        ensure!(
            has_files || !mounts_below(&resolve(&point))?.is_empty(),
            "cannot find {}, since {} is not mounted; mount it, or remove it from /etc/fstab",
            path.display(),
            point.display()
        );
    }
    Ok(())
}

fn mount_point(line: &str) -> Option<PathBuf> {
    let mut fields = line.split_whitespace();
    fields.next().filter(|source| !source.starts_with('#'))?;
    Some(fields.next()?.replace("\\040", " ").into())
}

/// Canonicalizes the longest existing prefix of `path` and appends the rest.
fn resolve(path: &Path) -> PathBuf {
    let below = |part: &Path| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?));
    path.ancestors().find_map(below).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_mount_point_above_the_path_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("my disk");
        fs::create_dir(&disk).unwrap();
        std::os::unix::fs::symlink(&disk, root.path().join("data")).unwrap();
        let store = root.path().join("data/store");
        let entry = format!("UUID=1\t{}/my\\040disk/ xfs nofail 0 2", root.path().display());
        let table = format!("/dev/a / ext4\n/dev/b none swap\n\n{entry}\n");
        assert!(check(&store, &table).unwrap_err().to_string().contains("is not mounted"));
        let below_current = std::env::current_dir().unwrap().join("absent");
        check(
            Path::new("absent/store"),
            &format!("/dev/a {} xfs", below_current.display().to_string().replace(' ', "\\040")),
        )
        .unwrap_err();
        check(&store, &format!("#{entry}")).unwrap();
        check(&root.path().join("other"), &table).unwrap();
        fs::write(disk.join("lock"), "").unwrap();
        check(&store, &table).unwrap();
    }
}
