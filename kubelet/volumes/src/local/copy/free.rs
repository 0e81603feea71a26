//! Finds the parts of an image that its mounted file system does not use.
//!
//! A replicated volume discards nothing, so its image has no holes that would tell this. Leaving a
//! range out of the result is always safe, because its blocks are then compared.

use std::{io, ops::Range, os::fd::AsFd};

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use super::pass::CHUNK;

const FS_IOC_GETFSMAP: Opcode = opcode::read_write::<[u64; 24]>(b'X', 59);
const FMR_OF_SPECIAL_OWNER: u32 = 0x10;
const FMR_OWN_FREE: u64 = 1;
/// ext4 lists the metadata of all block groups for each call, so calls should be few.
const BATCH: usize = 2048;

#[repr(C)]
struct Query {
    _flags: [u32; 2],
    capacity: u32,
    filled: u32,
    _reserved: [u64; 6],
    after: Segment,
    until: Segment,
    segments: [Segment; BATCH],
}

#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Segment {
    device: u32,
    flags: u32,
    start: u64,
    owner: u64,
    offset: u64,
    length: u64,
    _reserved: [u64; 3],
}

/// Returns the free byte ranges in which a pass could skip a chunk. Only the result of a call during
/// a freeze holds for the image.
#[expect(unsafe_code, reason = "rustix has no function for this ioctl")]
pub(super) fn ranges(root: impl AsFd) -> io::Result<Vec<Range<u64>>> {
    let first = Segment::default();
    let until = Segment {
        device: u32::MAX,
        flags: u32::MAX,
        start: u64::MAX,
        owner: u64::MAX,
        offset: u64::MAX,
        ..first
    };
    let mut query = Query {
        _flags: [0; 2],
        capacity: BATCH as u32,
        filled: 0,
        _reserved: [0; 6],
        after: first,
        until,
        segments: [first; BATCH],
    };
    let mut ranges = Vec::new();
    loop {
        // SAFETY: `query` is a `struct fsmap_head` with room for `capacity` records.
        unsafe { ioctl(&root, Updater::<FS_IOC_GETFSMAP, Query>::new(&mut query)) }?;
        let found = &query.segments[..query.filled as usize];
        let free = found.iter().filter(|segment| {
            segment.flags & FMR_OF_SPECIAL_OWNER != 0
                && segment.owner == FMR_OWN_FREE
                && segment.length >= CHUNK
        });
        ranges.extend(free.map(|segment| segment.start..segment.start + segment.length));
        match found.get(BATCH - 1) {
            Some(last) if last.start > query.after.start => query.after = *last,
            _ => return Ok(ranges),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        os::unix::fs::FileExt,
        path::Path,
        process::Command,
    };

    use super::*;
    use crate::local::image::format_arguments;

    const FILES: usize = 3 * BATCH;

    fn shell(script: &str, directory: &Path) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
        assert!(status.unwrap().success(), "{script}");
    }

    fn content(number: usize) -> Vec<u8> {
        let size = if number.is_multiple_of(200) { 2 * CHUNK as usize + 5 } else { 5 };
        vec![(number % 251 + 1) as u8; size]
    }

    #[test]
    fn file_system_is_whole_without_its_free_ranges() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("image");
        let image = File::create_new(&path).unwrap();
        image.set_len(600 << 20).unwrap();
        let made = Command::new("mkfs.ext4").args(format_arguments(&path)).status();
        assert!(made.unwrap().success());
        // The mount leaves the table at once, so that it ends with this process.
        let mount = || {
            shell("mkdir -p files; mount -o loop image files", root.path());
            let mounted = File::open(root.path().join("files")).unwrap();
            shell("umount --lazy files", root.path());
            mounted
        };
        let file = |mounted: &File, number: usize| {
            format!("/proc/self/fd/{}/{number}", std::os::fd::AsRawFd::as_raw_fd(mounted))
        };
        let is_kept = |number: &usize| number % 2 == 1 || number % 400 == 200;

        let mounted = mount();
        (0..FILES).for_each(|number| fs::write(file(&mounted, number), content(number)).unwrap());
        rustix::fs::syncfs(&mounted).unwrap();
        for number in (0..FILES).filter(|number| !is_kept(number)) {
            fs::remove_file(file(&mounted, number)).unwrap();
        }
        rustix::fs::syncfs(&mounted).unwrap();
        let free = ranges(&mounted).unwrap();
        let total: u64 = free.iter().map(|range| range.end - range.start).sum();
        assert!(total > 480 << 20, "{free:?}");

        shell("cp --sparse=always image copy; mv copy image", root.path());
        let copy = File::options().write(true).open(&path).unwrap();
        for range in free {
            copy.write_all_at(&[0xff; 4096], range.start).unwrap();
            copy.write_all_at(&[0xff; 4096], range.end - 4096).unwrap();
        }
        let mounted = mount();
        for number in (0..FILES).filter(is_kept) {
            assert!(fs::read(file(&mounted, number)).unwrap() == content(number), "{number}");
        }
    }
}
