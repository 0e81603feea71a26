//! Fills a server's disk.
//!
//! Blocks are allocated but not written, so the sparse image takes no space on the machine.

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

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    // Nothing, less than a quarter of the store's reserve, and less than the reserve.
    let left = fault.choose(&[0, 5, 30], "MiB left").unsigned_abs() << 20;
    let mut files = Vec::new();
    for host in fault.hosts {
        let root = disk::open(fault.testbed, host)?;
        let file =
            openat(&root, ".", OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        let space = fstatvfs(&root)?;
        let size = (space.f_bavail * space.f_frsize).saturating_sub(left);
        match fallocate(&file, FallocateFlags::empty(), 0, size) {
            Ok(()) | Err(Errno::NOSPC) => files.push(file),
            Err(error) => return Err(error.into()),
        }
    }
    // Closing the files frees the space.
    fault.hold()
}
