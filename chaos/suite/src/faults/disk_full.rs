//! Fills a host's disk.
//!
//! Blocks are allocated but not written, so the sparse image takes no space on the machine.

use std::{os::fd::OwnedFd, time::Duration};

use anyhow::Result;
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, fallocate, fstatvfs, openat},
    io::Errno,
};

use super::{Fault, Injection, SERVERS, Scope};
use crate::{history::Effect, testbed::disk};

pub(super) const FAULT: Fault = Fault {
    name: "disk-full",
    description: "another file takes all free space, or nearly all",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

const REFILL_INTERVAL: Duration = Duration::from_millis(500);

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    // Nothing, less than a quarter of the store's reserve, and less than the reserve.
    let left = fault.choose(&[0, 5, 30], "MiB left").unsigned_abs() << 20;
    // Closing the files frees the space.
    let mut files = fill(fault, left)?;
    if !fault.is_partial {
        return fault.hold();
    }
    // A kubelet frees its reserve and its images, after which the disk would no longer be full.
    fault.repeat(|fault| {
        files.extend(fill(fault, left)?);
        fault.testbed.sleep(REFILL_INTERVAL)
    })
}

/// Returns files that take all but `left` bytes of each host's disk.
fn fill(fault: &Injection<'_>, left: u64) -> Result<Vec<OwnedFd>> {
    let mut files = Vec::new();
    for host in fault.hosts {
        let root = disk::open(fault.testbed, host)?;
        let space = fstatvfs(&root)?;
        let size = (space.f_bavail * space.f_frsize).saturating_sub(left);
        if size == 0 {
            continue;
        }
        let file =
            openat(&root, ".", OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        match fallocate(&file, FallocateFlags::empty(), 0, size) {
            Ok(()) | Err(Errno::NOSPC) => files.push(file),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(files)
}
