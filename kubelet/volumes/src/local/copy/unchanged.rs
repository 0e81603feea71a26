//! Finds the parts of an image that are the same at two freezes, without reading them.
//!
//! A freeze waits for running writes and write-protects mapped pages, so every later write to a
//! file updates its ctime. Leaving a file out of the result is always safe, because its blocks are
//! then compared.

use std::{
    fs::File,
    io,
    ops::Range,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use rustix::{
    fs::{Mode, OFlags, ResolveFlags, openat2},
    ioctl::{Opcode, Updater, ioctl, opcode},
};
use walkdir::{WalkDir, os::unix::MetadataExt as _};

use crate::local::mounted::Mounted;

const FILE_BYTES_MIN: u64 = 4 << 20;
const FILES_MAX: usize = 8192;
const EXTENTS_MAX: usize = 1 << 18;
const SEARCH_MAX: Duration = Duration::from_secs(1);
const RECORD_MAX: Duration = Duration::from_millis(250);
/// The minimum age of a file's ctime. Timestamps are coarse, so a write soon after another may not
/// change the ctime.
const AGE_SECONDS_MIN: i64 = 2;
const FS_IOC_FIEMAP: Opcode = opcode::read_write::<[u64; 4]>(b'f', 11);
const FIEMAP_EXTENT_LAST: u32 = 1;
const BATCH: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    path: PathBuf,
    inode: u64,
    ctime: (i64, i64),
    /// The byte ranges that the file occupies in the image.
    extents: Vec<Range<u64>>,
}

/// Returns the relative paths of large files. Pods can replace the files at these paths at any
/// time.
pub(super) fn large_files(root: &Path) -> Vec<PathBuf> {
    let started = Instant::now();
    let entries = WalkDir::new(root).same_file_system(true).max_depth(32).max_open(33).into_iter();
    entries
        .take_while(|_| started.elapsed() < SEARCH_MAX)
        .flatten()
        .filter(|entry| entry.metadata().is_ok_and(|stat| stat.blocks() * 512 >= FILE_BYTES_MIN))
        .filter_map(|entry| Some(entry.path().strip_prefix(root).ok()?.to_owned()))
        .take(FILES_MAX)
        .collect()
}

/// Records the ctime and extents of files during the first freeze.
pub(super) fn record(root: &Mounted, paths: &[PathBuf]) -> Vec<Entry> {
    let started = Instant::now();
    let newest = Timestamp::now().as_second() - AGE_SECONDS_MIN;
    let mut budget = EXTENTS_MAX;
    paths
        .iter()
        .take_while(|_| started.elapsed() < RECORD_MAX)
        .filter_map(|path| read(root, path, &mut budget).ok())
        .filter(|entry| entry.ctime.0 < newest)
        .collect()
}

/// Drops the entries of files that have changed. Only a call during a freeze is sure to find all
/// changes.
pub(super) fn confirm(root: &Mounted, entries: &mut Vec<Entry>) {
    let mut budget = EXTENTS_MAX;
    entries.retain(|entry| read(root, &entry.path, &mut budget).is_ok_and(|now| now == *entry));
}

/// Returns the extents of all entries and the `others`, sorted and with adjacent ranges merged.
pub(super) fn ranges(entries: &[Entry], others: Vec<Range<u64>>) -> Vec<Range<u64>> {
    let mut all = others;
    all.extend(entries.iter().flat_map(|entry| entry.extents.clone()));
    all.sort_unstable_by_key(|range| range.start);
    all.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        if touches {
            last.end = last.end.max(next.end);
        }
        touches
    });
    all
}

fn read(root: &Mounted, path: &Path, budget: &mut usize) -> io::Result<Entry> {
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    // The file is not opened for reading until its type is known, because it may be a device.
    let found = openat2(root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), inside)?;
    let found = File::from(found);
    let status = found.metadata()?;
    if !status.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let link = format!("/proc/self/fd/{}", found.as_raw_fd());
    let file = rustix::fs::open(link, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    Ok(Entry {
        path: path.to_owned(),
        inode: status.ino(),
        ctime: (status.ctime(), status.ctime_nsec()),
        extents: extents(&File::from(file), budget)?,
    })
}

#[derive(Default)]
#[repr(C)]
struct Fiemap {
    start: u64,
    length: u64,
    _flags: u32,
    mapped: u32,
    capacity: u32,
    _reserved: u32,
    extents: [Extent; BATCH],
}

#[derive(Default)]
#[repr(C)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    _reserved: [u64; 2],
    flags: u32,
    _padding: [u32; 3],
}

/// Returns the file's extents with plain data, examining at most `budget` extents.
#[expect(unsafe_code, reason = "rustix has no function for this ioctl")]
fn extents(file: &File, budget: &mut usize) -> io::Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    let mut start = 0;
    while *budget >= BATCH {
        let mut map =
            Fiemap { start, length: u64::MAX, capacity: BATCH as u32, ..Fiemap::default() };
        // SAFETY: `map` is a `struct fiemap` with room for `capacity` extents.
        unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, Fiemap>::new(&mut map)) }?;
        let found = &map.extents[..map.mapped as usize];
        let Some(last) = found.last() else { break };
        start = last.logical + last.length;
        *budget -= found.len();
        let plain = found.iter().filter(|extent| extent.flags & !FIEMAP_EXTENT_LAST == 0);
        ranges.extend(plain.map(|extent| extent.physical..extent.physical + extent.length));
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extents_are_joined_but_gaps_stay() {
        let entry = |extents| Entry { path: PathBuf::new(), inode: 1, ctime: (0, 0), extents };
        let entries = [entry(vec![9..12, 0..4]), entry(vec![4..8, 9..12, 5..6])];
        assert_eq!(ranges(&entries, vec![20..22, 12..14]), [0..8, 9..14, 20..22]);
    }
}
