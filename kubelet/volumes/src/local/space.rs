//! Keeps copies from filling the node's disk.

use std::{
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
    time::Duration,
};

use tokio::time::sleep;

use crate::in_background;

/// How much may be written between two checks.
pub(crate) const CHECK_BYTES: u64 = 64 << 20;
/// The space kept free for concurrent writes by pods and other copies. Small disks keep a twentieth
/// of their capacity instead.
const MARGIN_MAX: u64 = 1 << 30;
/// The interval between checks of free space. Even a fast disk takes longer to fill the margin.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Maps the capacity of a disk to the free bytes below which pods are evicted.
pub type Reserve = Box<dyn Fn(u64) -> u64 + Send + Sync>;

/// The eviction reserve. It can be global, because a process has only one kubelet.
static RESERVE: OnceLock<Reserve> = OnceLock::new();

pub fn set_reserve(reserve: Reserve) {
    let _ = RESERVE.set(reserve);
}

/// Returns the bytes that can be used without evicting pods. Blocks the thread.
pub fn usable(directory: &Path) -> io::Result<u64> {
    let [capacity, free] = capacity_and_free(directory)?;
    let threshold = RESERVE.get().map_or(0, |reserve| reserve(capacity));
    Ok(room(capacity, free, threshold))
}

pub(super) fn capacity_and_free(directory: &Path) -> io::Result<[u64; 2]> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok([disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize)))
}

/// Fails unless the disk has room for `more` bytes. Blocks the thread.
pub(crate) fn check(directory: &Path, more: u64) -> io::Result<()> {
    let room = usable(directory)?;
    if more < room {
        return Ok(());
    }
    let message = format!(
        "not enough space in {}: {} MiB are needed, and {} MiB can be used without evicting pods; \
         free space on the node, for example by deleting snapshots",
        directory.display(),
        more.div_ceil(1 << 20),
        room >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

/// Polls the disk's free space, and returns the error once no room is left or the check fails.
pub(crate) async fn exhausted(directory: PathBuf) -> io::Error {
    loop {
        sleep(WATCH_INTERVAL).await;
        let directory = directory.clone();
        if let Err(error) = in_background(move || check(&directory, 1)).await {
            return error;
        }
    }
}

fn room(capacity: u64, free: u64, threshold: u64) -> u64 {
    free.saturating_sub(threshold).saturating_sub(MARGIN_MAX.min(capacity / 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threshold_and_margin_stay_free() {
        for (capacity, free, threshold, expected) in
            [(1000, 500, 100, 350), (1000, 140, 100, 0), (1 << 40, 3 << 30, 0, 2 << 30)]
        {
            assert_eq!(room(capacity, free, threshold), expected);
        }
        let directory = tempfile::tempdir().unwrap();
        let error = check(directory.path(), u64::MAX).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
