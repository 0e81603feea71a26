//! Files with secrets or state: written atomically, readable by their owner only.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{ErrorKind, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

use anyhow::{Context, Result};

use crate::text;

/// Creates a folder for its owner only.
pub(crate) fn create_private_folder(path: &Path) -> Result<()> {
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
    fs::set_permissions(path, Permissions::from_mode(0o700))
        .with_context(|| format!("cannot restrict {}", path.display()))
}

/// Replaces a file atomically, also in a crash. Mode 0600.
pub(crate) fn write_private(path: &Path, contents: &str) -> Result<()> {
    let partial = path.with_added_extension("partial");
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&partial)?;
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        rename(&partial, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Renames a file durably.
pub(crate) fn rename(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to)?;
    let folder = to.parent().filter(|folder| !folder.as_os_str().is_empty());
    fs::File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Makes a folder with all its contents durable, if it exists. Files that were just copied by hand
/// would be empty after a power loss.
pub(crate) fn sync_folder(path: &Path) -> Result<()> {
    fn sync(folder: &Path) -> std::io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                sync(&entry.path())?;
            } else if entry.path().is_file() {
                fs::File::open(entry.path())?.sync_all()?;
            }
        }
        fs::File::open(folder)?.sync_all()
    }
    match sync(path).and_then(|()| fs::File::open(path.join(".."))?.sync_all()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome.with_context(|| format!("cannot sync {}", path.display())),
    }
}

/// A file's text, or `None` if there is no such file.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<String>> {
    match fs::File::open(path) {
        Ok(file) => text::read_from(file, &path.display().to_string()).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Removes a file if it exists.
pub(crate) fn remove_if_exists(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Parses YAML that may hold keys or tokens: an error has the place, and does not quote its lines.
pub(crate) fn parse_secret_yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T> {
    serde_saphyr::from_str(text).map_err(|error| anyhow::anyhow!("{}", error.without_snippet()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_files_keep_mode_0600() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        assert_eq!(read_if_exists(&path).unwrap(), None);
        write_private(&path, "one").unwrap();
        write_private(&path, "two").unwrap();
        assert_eq!(read_if_exists(&path).unwrap().as_deref(), Some("two"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
