//! Removes the databases and snapshots that an earlier process has left.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::disk::own_files;

/// Removes the databases in `root`, except `kept`. Other entries are an administrator's.
pub(super) fn remove(root: &Path, kept: Option<&str>) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let path = entry?.path();
        if !kept.is_some_and(|name| path.ends_with(name)) && own_files::is_database(&path)? {
            own_files::remove_database(&path)?;
        }
    }
    Ok(())
}

/// Returns the path for the state after the one with `number`. It removes what a failed attempt has
/// left there, and skips an administrator's entries.
pub(super) fn free_path_after(root: &Path, mut number: u64) -> io::Result<PathBuf> {
    loop {
        number += 1;
        let path = root.join(format!("{number:06}"));
        if own_files::is_database(&path)? {
            own_files::remove_database(&path)?;
        }
        if !path.exists() {
            return Ok(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_unused_databases_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            ("000001/000004.log", false),
            ("000001/OPTIONS-000007.dbtmp", false),
            ("000001/examined/LOCK", false),
            ("000002/CURRENT", true),
            ("000003.tmp/000012.sst", false),
            ("000004/MANIFEST-000005", false),
            ("000004/20260101.log", true),
            ("000005/photo.jpg", true),
            ("2026/LOG", true),
            ("202601/000012.sst", true),
            ("saved/CURRENT", true),
        ];
        for (name, _) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x").unwrap();
        }
        remove(root.path(), Some("000002")).unwrap();
        assert_eq!(files.map(|(name, _)| (name, root.path().join(name).exists())), files);
        assert!(!root.path().join("000001").exists());
        assert!(free_path_after(root.path(), 3).unwrap().ends_with("000006"));
    }
}
