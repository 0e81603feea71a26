//! The machine that both sides share, as far as it decides the figures.

use std::{
    fs::{self, File},
    io::{self, BufReader, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Advice, fadvise};

use crate::latency::Latencies;

/// Synced writes that tell how fast the disk is.
const PROBES: usize = 200;
/// Bytes of each write that probes the disk.
const PROBE_BYTES: usize = 4_096;
/// Bytes of a read that fills the page cache.
const READ_BYTES: usize = 1 << 20;

/// Describes the CPU, kernel, load and the directory's disk in one line. Measures fsync latency,
/// and fails if the directory is on tmpfs or ramfs.
pub(crate) fn describe(directory: &Path) -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let mounts = read("/proc/self/mounts");
    let file_system = file_system(&mounts, &directory.canonicalize()?).unwrap_or("?").to_owned();
    ensure!(
        !["tmpfs", "ramfs"].contains(&file_system.as_str()),
        "{} is in memory, where fsync costs nothing; name a folder on a disk with --dir",
        directory.display()
    );
    let (p50, p99) = probe(directory)?;
    let load = read("/proc/loadavg");
    Ok(format!(
        "{cores} cores ({}), Linux {}, {file_system}, fdatasync of 4 KiB p50 {p50:.2?} p99 \
         {p99:.2?}, load before {}",
        processor(),
        read("/proc/sys/kernel/osrelease").trim(),
        load.split(' ').next().unwrap_or("?"),
    ))
}

pub(crate) fn processor() -> String {
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    model.map_or("?", |(_, name)| name).to_owned()
}

/// The type of the file system that holds a path: that of the longest mount point above it.
fn file_system<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    let above = mounts.filter(|(point, _)| path.starts_with(point));
    // If several mounts share a mount point, the last is the visible one.
    above.max_by_key(|(point, _)| point.len()).map(|(_, kind)| kind)
}

fn probe(directory: &Path) -> Result<(Duration, Duration)> {
    let path = directory.join("fsync-probe");
    let mut file = File::create(&path).context("cannot write where the members would")?;
    let mut latencies = Latencies::default();
    for _ in 0..PROBES {
        file.write_all(&[7; PROBE_BYTES])?;
        let start = Instant::now();
        file.sync_data()?;
        latencies.record(start.elapsed());
    }
    fs::remove_file(&path)?;
    Ok((latencies.percentile(50), latencies.percentile(99)))
}

/// Returns the files below a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let below = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => files(&entry.path()),
        Ok(kind) if kind.is_file() => vec![entry.path()],
        _ => Vec::new(),
    };
    entries.flat_map(below).collect()
}

/// Returns the disk usage of a directory in bytes. Tolerates files that disappear during the count.
pub(crate) fn disk_bytes(directory: &Path) -> u64 {
    files(directory).iter().flat_map(fs::metadata).map(|file| file.blocks() * 512).sum()
}

/// Whether files are in the page cache when a measurement begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum PageCache {
    /// The files are cached, as far as they fit in memory.
    Warm,
    /// The store's files are not in the page cache.
    Cold,
}

impl PageCache {
    /// What tables call it.
    pub(super) fn name(self) -> &'static str {
        match self {
            PageCache::Warm => "warm",
            PageCache::Cold => "cold",
        }
    }

    /// Loads the files below a directory into the page cache, or evicts them from it.
    pub(super) fn prepare(self, directory: &Path) -> Result<()> {
        for file in files(directory).iter().flat_map(File::open) {
            match self {
                PageCache::Warm => {
                    io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut io::sink())?;
                }
                PageCache::Cold => {
                    // Sync first, because `DontNeed` does not evict dirty pages.
                    file.sync_data()?;
                    fadvise(&file, 0, None, Advice::DontNeed)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_lies_on_the_innermost_mount() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/b /tmp/x xfs rw 0 0\n";
        let cases = [("/var", "ext4"), ("/tmp/y", "tmpfs"), ("/tmp/x/z", "xfs"), ("/tmpx", "ext4")];
        for (path, expected) in cases {
            assert_eq!(file_system(mounts, Path::new(path)), Some(expected), "{path}");
        }
    }
}
