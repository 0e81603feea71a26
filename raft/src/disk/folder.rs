//! Creates folders durably.

use std::{
    fs::{self},
    io,
    path::Path,
};

use kontiki_base::fs::sync_directory;

/// Creates a folder and its missing parents, durably: synced files are lost in a crash if the name
/// of their folder is not on disk.
pub(crate) fn create(folder: &Path) -> io::Result<()> {
    if folder.as_os_str().is_empty() || folder.is_dir() {
        return Ok(());
    }
    let above = folder.parent().unwrap_or(Path::new(""));
    create(above)?;
    match fs::create_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
    sync_directory(above)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_created_with_its_parents() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("a/b/c");
        create(&folder).unwrap();
        create(&folder).unwrap();
        assert!(folder.is_dir());
        fs::write(folder.join("file"), "").unwrap();
        assert!(create(&folder.join("file/below")).is_err());
    }
}
