//! Finds programs, and tells one version of a file from the next.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

pub use kontiki_base::programs::{find, is_executable};

/// A text that changes when a file is replaced.
pub fn fingerprint(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    Some(format!("{} {} {}.{}", file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}
