//! Removes the databases and snapshots that an earlier process has left.

use std::{fs, io, path::Path};

/// Removes the numbered directories in `root`, except `kept`. Other entries are an administrator's.
pub(super) fn remove(root: &Path, kept: Option<&str>) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // RocksDB adds this ending while it writes a checkpoint.
        let number = name.trim_end_matches(".tmp");
        let is_numbered =
            number.parse::<u64>().is_ok_and(|parsed| format!("{parsed:06}") == number);
        if is_numbered && kept != Some(&name) && entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unused_numbered_directories_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let paths =
            ["000001", "000002", "000003.tmp", "2026", "saved"].map(|name| root.path().join(name));
        for path in &paths {
            fs::create_dir(path).unwrap();
        }
        remove(root.path(), Some("000002")).unwrap();
        assert_eq!(paths.map(|path| path.exists()), [false, true, false, true, true]);
    }
}
