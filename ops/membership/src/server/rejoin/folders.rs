//! Notices that the store's paths lead to other folders than before, as after a disk is mounted.

use std::{os::unix::fs::MetadataExt, path::Path};

/// The folders below the data directory that may be mount points, including itself.
const MOUNT_POINTS: [&str; 4] = [".", "store", "store/log", "store/state"];

#[derive(Clone, Copy, PartialEq, Eq)]
struct FolderId {
    device: u64,
    inode: u64,
}

/// The folders at the [`MOUNT_POINTS`], as far as they exist.
#[derive(Clone, Copy)]
pub(super) struct Folders([Option<FolderId>; MOUNT_POINTS.len()]);

impl Folders {
    pub(super) fn read(data: &Path) -> Folders {
        Folders(MOUNT_POINTS.map(|name| {
            let metadata = data.join(name).metadata().ok()?;
            Some(FolderId { device: metadata.dev(), inode: metadata.ino() })
        }))
    }

    /// Adds the folders that were created in the meantime.
    pub(super) fn with_created(self, data: &Path) -> Folders {
        let current = Folders::read(data);
        Folders(std::array::from_fn(|index| self.0[index].or(current.0[index])))
    }

    /// Whether a folder is new or was replaced. One that cannot be read does not count.
    pub(super) fn have_changed(self, data: &Path) -> bool {
        let current = Folders::read(data);
        current.0.into_iter().zip(self.0).any(|(now, before)| now.is_some() && now != before)
    }
}
