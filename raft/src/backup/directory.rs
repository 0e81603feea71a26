//! Copies and replaces the directories of stores that are not open.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use kontiki_base::fs::sync_directory;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::BackupError;
use crate::{
    disk::directory::{create, is_mount_point},
    state::current::{self, FIRST},
};

/// Whether a directory exists and is not empty.
pub(super) fn has_entries(directory: &Path) -> io::Result<bool> {
    match fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// A path next to `directory`, for temporary or previous contents.
pub(super) fn sibling(directory: &Path, what: &str) -> PathBuf {
    directory.with_added_extension(what)
}

/// Removes a directory if it exists.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Creates the directories of a new store, and returns the one for the files of its state.
pub(super) fn new_state(store: &Path) -> io::Result<PathBuf> {
    let state = store.join("state");
    let files = state.join(FIRST);
    create(&files)?;
    current::write(&state, FIRST)?;
    Ok(files)
}

/// The directory with the files of a store's state.
pub(super) fn current_state(store: &Path) -> io::Result<PathBuf> {
    let state = store.join("state");
    let name = current::read(&state)?.ok_or(io::ErrorKind::NotFound)?;
    Ok(state.join(name))
}

/// Copies the state of the stopped store `from` into the new store `to`. Tables never change, so
/// they are linked where possible.
pub(super) fn copy_state(from: &Path, to: &Path) -> io::Result<()> {
    let files = new_state(to)?;
    for entry in fs::read_dir(current_state(from)?)? {
        let entry = entry?;
        if !entry.file_type()?.is_file() || entry.file_name() == "LOCK" {
            continue;
        }
        let (path, target) = (entry.path(), files.join(entry.file_name()));
        let table = path.extension().is_some_and(|extension| extension == "sst");
        if !(table && fs::hard_link(&path, &target).is_ok()) {
            fs::copy(&path, &target)?;
        }
    }
    sync_all(&files)
}

/// Returns the sorted paths of a directory's files, except `LOCK`.
pub(super) fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name() != "LOCK" {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Fsyncs a directory, its entries and its parent.
pub(super) fn sync_all(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        File::open(entry?.path())?.sync_all()?;
    }
    sync_directory(directory)?;
    match directory.parent() {
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Whether `path` is no mount point. A link to one can be renamed.
pub(super) fn can_be_renamed(path: &Path) -> bool {
    path.is_symlink() || !is_mount_point(path)
}

/// Fails if `store` is a mount point, which [`replace`] cannot rename.
pub(super) fn refuse_mount_point(store: &Path) -> Result<(), BackupError> {
    if can_be_renamed(store) {
        return Ok(());
    }
    let reason = "it is a mount point, which cannot be replaced. Comment it out in /etc/fstab, \
                  mount its disk at another folder instead, and run this again. Before the server \
                  starts, move any `log` and `state` off that disk, move the new ones onto it, \
                  and mount it as before";
    Err(BackupError::Store { path: store.to_owned(), reason: reason.to_owned() })
}

/// Replaces `directory` by `fresh` atomically. The previous contents are then at `fresh`.
pub(super) fn replace(fresh: &Path, directory: &Path) -> io::Result<()> {
    let exists = directory.try_exists()?;
    let flags = if exists { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
    renameat_with(CWD, fresh, CWD, directory, flags)?;
    if exists && !has_entries(fresh)? {
        fs::remove_dir(fresh)?;
    }
    match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_replaced_atomically() {
        let root = tempfile::tempdir().unwrap();
        let [old, new] = ["store", "store.fresh"].map(|name| root.path().join(name));
        fs::create_dir(&new).unwrap();
        fs::write(new.join("a"), "1").unwrap();
        replace(&new, &old).unwrap();
        assert!(!new.exists() && old.join("a").exists());
        fs::create_dir(&new).unwrap();
        fs::write(new.join("b"), "2").unwrap();
        replace(&new, &old).unwrap();
        assert!(new.join("a").exists() && old.join("b").exists());
        assert!(has_entries(&old).unwrap());
        remove(&old).unwrap();
        remove(&old).unwrap();
        assert!(!has_entries(&old).unwrap());
    }

    #[test]
    fn mount_point_is_refused_but_a_link_to_one_is_not() {
        let root = tempfile::tempdir().unwrap();
        let store = root.path().join("store");
        refuse_mount_point(Path::new("/proc")).unwrap_err();
        refuse_mount_point(root.path()).unwrap();
        refuse_mount_point(&store).unwrap();
        std::os::unix::fs::symlink("/proc", &store).unwrap();
        refuse_mount_point(&store).unwrap();
    }
}
