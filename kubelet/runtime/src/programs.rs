//! Finds programs, and tells one version of a file from the next.

use std::{
    env, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// Whether a path is a file that can be run.
pub fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}

/// The file of a program, by its absolute path or its name in `PATH`.
pub fn find(program: &Path) -> Option<PathBuf> {
    let directories = env::var_os("PATH").unwrap_or_default();
    let mut paths = env::split_paths(&directories).map(|directory| directory.join(program));
    paths.find(|path| path.is_absolute() && is_executable(path))
}

/// A text that changes when a file is replaced.
pub(crate) fn fingerprint(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    Some(format!("{} {} {}.{}", file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}
