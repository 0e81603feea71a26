//! Creates directories durably, and recognizes mount points.

use std::{
    fs::{self},
    io,
    path::{Path, PathBuf},
};

use kontiki_base::fs::sync_directory;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// Whether `path` leads to a mount point. Linux reports that since version 5.8.
pub fn is_mount_point(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Creates a directory and its missing parents, durably: synced files are lost in a crash if the name
/// of their directory is not on disk.
pub(crate) fn create(directory: &Path) -> io::Result<()> {
    if directory.as_os_str().is_empty() || directory.is_dir() {
        return Ok(());
    }
    let above = directory.parent().unwrap_or(Path::new(""));
    create(above)?;
    match fs::create_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
    sync_directory(above)
}

/// Returns `path`, with a number appended if it exists already.
pub(crate) fn unused(path: &Path) -> io::Result<PathBuf> {
    let mut candidate = path.to_owned();
    let mut number = 1;
    while candidate.try_exists()? {
        number += 1;
        path.clone_into(&mut candidate);
        candidate.as_mut_os_string().push(format!("-{number}"));
    }
    Ok(candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_created_with_its_parents() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("a/b/c");
        create(&directory).unwrap();
        create(&directory).unwrap();
        assert!(directory.is_dir());
        fs::write(directory.join("file"), "").unwrap();
        assert!(create(&directory.join("file/below")).is_err());
    }
}
