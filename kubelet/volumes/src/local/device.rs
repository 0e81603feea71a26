//! The settings of a volume's loop device that a full disk calls for. All functions block the thread.
//!
//! The kernel keeps these settings for the device's next user, so each attachment makes all of them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, StatxFlags, major, minor, statx};

use super::image::WITHOUT_CHECKSUMS;

/// The sizes that pages have on the supported processors, in KiB.
const PAGE_SIZES: [u32; 3] = [4, 16, 64];
/// How much a volume may have in the page cache that its image has yet to find room for.
const DIRTY_BYTES_MAX: u64 = 32 << 20;

/// The folder of a loop device in sysfs.
pub(super) struct Device(PathBuf);

/// Returns whether an image may be written with direct I/O. File systems with checksums keep the
/// page cache: a volume may change a page during its write, and the block would then be unreadable.
pub(super) fn allows_direct_io(image: &Path) -> bool {
    // With `data=journal`, ext4 accepts the request and still writes through the cache.
    let is_ignored = statx(CWD, image, AtFlags::empty(), StatxFlags::DIOALIGN).is_ok_and(|facts| {
        facts.stx_mask & StatxFlags::DIOALIGN.bits() != 0 && facts.stx_dio_offset_align == 0
    });
    !is_ignored && rustix::fs::statfs(image).is_ok_and(|on| WITHOUT_CHECKSUMS.contains(&on.f_type))
}

impl Device {
    pub(super) fn at(node: &Path) -> Device {
        Device(Path::new("/sys/block").join(node.file_name().unwrap_or_default()))
    }

    pub(super) fn numbered(number: u64) -> io::Result<Device> {
        let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(number), minor(number)))?;
        Ok(Device::at(&link))
    }

    /// Returns the folder of the ext4 file system on the device.
    pub(super) fn file_system(&self) -> PathBuf {
        Path::new("/sys/fs/ext4").join(self.0.file_name().unwrap_or_default())
    }

    /// Through the page cache, some releases of Linux report a request as written of which a full
    /// disk has taken only the first pages. A request of one page is written whole, or fails.
    pub(super) fn prevent_partial_writes(&self) -> io::Result<()> {
        if fs::read_to_string(self.0.join("loop/dio"))?.trim() == "1" {
            let _ = self.allow_large_requests();
            return Ok(());
        }
        self.limit_requests()
    }

    fn limit_requests(&self) -> io::Result<()> {
        let path = self.0.join("queue/max_sectors_kb");
        let present = fs::read_to_string(&path)?;
        // The kernel refuses less than a page, and stops the device for each change.
        let mut outcome = Ok(());
        for kib in PAGE_SIZES.map(|kib| kib.to_string()) {
            outcome = if present.trim() == kib { Ok(()) } else { fs::write(&path, kib) };
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    fn allow_large_requests(&self) -> io::Result<()> {
        let path = self.0.join("queue/max_sectors_kb");
        let largest = fs::read_to_string(self.0.join("queue/max_hw_sectors_kb"))?;
        if fs::read_to_string(&path)? == largest { Ok(()) } else { fs::write(path, largest) }
    }

    /// Limits the data that is still written after its pod was killed. Before Linux 6.2 there is no
    /// such setting.
    pub(super) fn limit_dirty_pages(&self, is_limited: bool) {
        let set = |name: &str, value: u64| {
            let _ = fs::write(self.0.join("bdi").join(name), value.to_string());
        };
        set("strict_limit", is_limited.into());
        if is_limited { set("max_bytes", DIRTY_BYTES_MAX) } else { set("max_ratio", 100) }
    }

    /// Restores the kernel's settings, unless the device has an image.
    pub(super) fn release(&self) {
        let is_attached = || self.0.join("loop").exists();
        if is_attached() {
            return;
        }
        self.limit_dirty_pages(false);
        let _ = self.allow_large_requests();
        // Another volume may have taken the device meanwhile.
        if is_attached() {
            let _ = self.prevent_partial_writes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_one_page_unless_they_bypass_the_cache() {
        let root = tempfile::tempdir().unwrap();
        let device = Device(root.path().to_owned());
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let limit = || fs::read_to_string(root.path().join("queue/max_sectors_kb")).unwrap();
        write("queue/max_hw_sectors_kb", "1280");
        write("queue/max_sectors_kb", "1280");
        for (is_direct, expected) in [("0\n", "4"), ("1\n", "1280"), ("0\n", "4")] {
            write("loop/dio", is_direct);
            device.prevent_partial_writes().unwrap();
            device.release();
            assert_eq!(limit(), expected);
        }
        fs::remove_dir_all(root.path().join("loop")).unwrap();
        device.release();
        assert_eq!(limit(), "1280");
    }
}
