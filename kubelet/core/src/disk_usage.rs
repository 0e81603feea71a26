//! Usage of file systems and directories.

use std::{
    collections::HashSet,
    io, ops,
    path::{Path, PathBuf},
};

use walkdir::os::unix::MetadataExt;

use crate::walk;

/// How much of a resource is available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    pub available: u64,
    pub capacity: u64,
}

/// Most entries of a directory that are counted.
const ENTRIES_MAX: usize = 2_000_000;
/// The unit of `st_blocks`.
const BLOCK: u64 = 512;

/// Available bytes and inodes of the file system of a path, which need not exist yet.
pub fn file_system(path: &Path) -> io::Result<(Availability, Availability)> {
    let absolute = std::path::absolute(path)?;
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(&absolute);
    let facts = rustix::fs::statvfs(existing)?;
    let bytes = Availability {
        available: facts.f_bavail.saturating_mul(facts.f_frsize),
        capacity: facts.f_blocks.saturating_mul(facts.f_frsize),
    };
    Ok((bytes, Availability { available: facts.f_ffree, capacity: facts.f_files }))
}

/// What files use of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryUsage {
    pub bytes: u64,
    /// Files, directories and links.
    pub inodes: u64,
}

impl ops::AddAssign for DirectoryUsage {
    fn add_assign(&mut self, other: DirectoryUsage) {
        self.bytes += other.bytes;
        self.inodes += other.inodes;
    }
}

/// The disk usage of directories, without other file systems that are mounted in them. Files that
/// disappear meanwhile are ignored.
pub async fn measure_directories(directories: Vec<PathBuf>) -> DirectoryUsage {
    let count = move || {
        let mut all = DirectoryUsage::default();
        directories.iter().for_each(|directory| all += measure_directory(directory));
        all
    };
    tokio::task::spawn_blocking(count).await.unwrap_or_default()
}

fn measure_directory(directory: &Path) -> DirectoryUsage {
    let (mut seen, mut blocks, mut inodes) = (HashSet::new(), 0, 0);
    let entries = walk::bounded(directory).same_file_system(true).into_iter().take(ENTRIES_MAX);
    for facts in entries.flatten().filter_map(|entry| entry.metadata().ok()) {
        if facts.nlink() < 2 || facts.is_dir() || seen.insert(facts.ino()) {
            blocks += facts.blocks();
            inodes += 1;
        }
    }
    DirectoryUsage { bytes: blocks * BLOCK, inodes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hard_links_are_counted_once() {
        let dir = tempfile::tempdir().unwrap();
        let of = || measure_directories(vec![dir.path().to_owned()]);
        let empty = of().await;
        std::fs::create_dir(dir.path().join("inner")).unwrap();
        std::fs::write(dir.path().join("inner/a"), vec![1; 100_000]).unwrap();
        let one = of().await;
        let bytes = one.bytes - empty.bytes;
        assert!((100_000..150_000).contains(&bytes), "{bytes}");
        assert_eq!(one.inodes - empty.inodes, 2);
        std::fs::hard_link(dir.path().join("inner/a"), dir.path().join("b")).unwrap();
        assert_eq!(of().await, one);
    }
}
