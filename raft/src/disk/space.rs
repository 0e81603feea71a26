//! Measures the free space on the data directory's disk, and decides which operations it still
//! allows.
//!
//! ```text
//!   enough   everything                                available >= 1.5 reserves
//!   full     puts are refused if a majority is full   available <  reserve
//!   critical no entries of a leader that accepts puts  available <  reserve / 4
//! ```
//!
//! The reserve is for deletions, compactions and flushes: without free space RocksDB could not
//! merge tables, and so not free any.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// The default reserve is this many bytes, or a share of the disk if that is less.
const RESERVE_BYTES_MAX: u64 = 1 << 30;
const RESERVE_SHARE: u64 = 20;
/// The space that a member needs to start, because RocksDB writes when it opens.
const START_BYTES_MIN: u64 = 4 << 20;
/// Pause between checks of a member that waits to start.
const START_PAUSE: Duration = Duration::from_secs(1);
/// The wait for space is logged once in this many checks, which is once a minute.
const START_CHECKS_PER_LOG: u32 = 60;
/// Checks in a row that find space short before the spare file is removed.
const SPARE_CHECKS_MAX: u32 = 3;

/// The level of free space on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SpaceLevel {
    /// Nothing is restricted.
    #[default]
    Enough,
    /// Below the reserve.
    Full,
    /// Far below the reserve.
    Critical,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

impl DiskSpace {
    /// Measures the disk that holds `path`.
    pub(crate) fn measure(path: &Path) -> io::Result<DiskSpace> {
        let disk = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            available: disk.f_bavail.saturating_mul(disk.f_frsize),
            capacity: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }

    /// The reserve of this disk, unless another one is configured.
    pub(crate) fn reserve(self, asked: Option<u64>) -> u64 {
        asked.unwrap_or_else(|| RESERVE_BYTES_MAX.min(self.capacity / RESERVE_SHARE))
    }
}

/// See [`Tuning::spare_file`](crate::Tuning::spare_file).
#[derive(Debug)]
pub(crate) struct SpareFile {
    path: PathBuf,
    short_checks: AtomicU32,
}

impl SpareFile {
    pub(crate) fn new(path: PathBuf) -> SpareFile {
        SpareFile { path, short_checks: AtomicU32::new(0) }
    }

    /// Measures the disk that holds `directory`. If space is low, the spare file counts as free
    /// space and is deleted after `SPARE_CHECKS_MAX` such checks. The delay lets its owner stop
    /// whatever is filling the disk.
    pub(crate) fn space_with_it(
        &self,
        directory: &Path,
        reserve: Option<u64>,
    ) -> io::Result<DiskSpace> {
        let device = directory.metadata()?.dev();
        let file = self.path.metadata().ok().filter(|file| file.dev() == device);
        let space = DiskSpace::measure(directory)?;
        let Some(file) = file.filter(|_| space.available < space.reserve(reserve)) else {
            self.short_checks.store(0, Relaxed);
            return Ok(space);
        };
        if self.short_checks.fetch_add(1, Relaxed) + 1 >= SPARE_CHECKS_MAX {
            let _ = fs::remove_file(&self.path);
        }
        Ok(DiskSpace { available: space.available + file.blocks() * 512, ..space })
    }
}

/// The level of free space. With hysteresis: it rises only well above a limit. Pure.
pub(crate) fn level(before: SpaceLevel, available: u64, reserve: u64) -> SpaceLevel {
    let now = if available < reserve / 4 {
        SpaceLevel::Critical
    } else if available < reserve {
        SpaceLevel::Full
    } else {
        SpaceLevel::Enough
    };
    if now >= before {
        return now;
    }
    let enough = |limit: u64| available >= limit + limit / 2;
    match before {
        SpaceLevel::Critical if now == SpaceLevel::Enough && enough(reserve) => SpaceLevel::Enough,
        SpaceLevel::Critical if enough(reserve / 4) => SpaceLevel::Full,
        SpaceLevel::Full if enough(reserve) => SpaceLevel::Enough,
        _ => before,
    }
}

/// Waits for the space that is needed to start: otherwise a member with a full disk would be
/// restarted again and again. The [spare file](crate::Tuning::spare_file) gives its space for that.
pub fn wait_for_space(directory: &Path, spare_file: Option<PathBuf>) {
    let spare = spare_file.map(SpareFile::new);
    let mut looks = 0u32;
    while let Ok(space) = DiskSpace::measure(directory)
        && space.available < START_BYTES_MIN
    {
        if looks.is_multiple_of(START_CHECKS_PER_LOG) {
            tracing::error!(
                folder = %directory.display(), available = space.available, needed = START_BYTES_MIN,
                "the disk is full: waiting for free space to start"
            );
        }
        looks += 1;
        if let Some(spare) = &spare {
            let _ = spare.space_with_it(directory, Some(START_BYTES_MIN));
        }
        std::thread::sleep(START_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_level_rises_only_well_above_its_limit() {
        use SpaceLevel::{Critical, Enough, Full};
        let mut current = Enough;
        let mut seen = Vec::new();
        for available in
            [2_000, 1_000, 999, 1_100, 1_499, 1_500, 900, 249, 300, 374, 376, 10, 5_000]
        {
            current = level(current, available, 1_000);
            seen.push(current);
        }
        assert_eq!(
            seen,
            [
                Enough, Enough, Full, Full, Full, Enough, Full, Critical, Critical, Critical, Full,
                Critical, Enough
            ]
        );
    }

    #[test]
    fn spare_file_is_removed_only_when_space_stays_short() {
        let directory = tempfile::tempdir().unwrap();
        let spare = SpareFile::new(directory.path().join("spare"));
        fs::write(&spare.path, "x").unwrap();
        let (short, enough) = (u64::MAX, 0);
        let stays = [short, short, enough, short, short, short].map(|reserve| {
            spare.space_with_it(directory.path(), Some(reserve)).unwrap();
            spare.path.exists()
        });
        assert_eq!(stays, [true, true, true, true, true, false]);
    }

    #[test]
    fn reserve_is_a_share_of_small_disks() {
        let disk = |capacity| DiskSpace { available: 0, capacity };
        assert_eq!(disk(1 << 40).reserve(None), 1 << 30);
        assert_eq!(disk(100 << 20).reserve(None), 5 << 20);
        assert_eq!(disk(100 << 20).reserve(Some(7)), 7);
        assert!(DiskSpace::measure(Path::new("/")).unwrap().capacity > 0);
    }
}
