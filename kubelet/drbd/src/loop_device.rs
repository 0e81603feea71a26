//! Loop devices that free themselves when their last user has closed them.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::Path,
};

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags, major, minor};

const LOOP_CONFIGURE: libc::Ioctl = 0x4c0a;
const LOOP_SET_CAPACITY: libc::Ioctl = 0x4c07;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
const AUTOCLEAR: u32 = 4;
const DIRECT_IO: u32 = 16;
const SECTOR: u32 = 512;
/// Another process may take a free device first.
const ATTEMPTS_MAX: usize = 20;

/// The kernel's `loop_config` as 76 words, and the places of the fields that are set.
type Config = [u32; 76];
const FILE: usize = 0;
const BLOCK_SIZE: usize = 1;
const FLAGS: usize = 15;

/// An open loop device.
pub(crate) struct LoopDevice(File);

#[expect(unsafe_code, reason = "rustix has no functions for these ioctls")]
impl LoopDevice {
    /// Attaches a file with direct I/O and synchronous writes. Fails if its disk does not allow that.
    pub(crate) fn attach(path: &Path) -> io::Result<LoopDevice> {
        let file = File::options().read(true).write(true).open(path)?;
        // No flush arrives here. The attribute is set each time, because copying a file drops it.
        ioctl_setflags(&file, ioctl_getflags(&file)? | IFlags::SYNC)?;
        let control = File::open("/dev/loop-control")?;
        let mut config: Config = [0; 76];
        config[FILE] = file.as_raw_fd().cast_unsigned();
        config[BLOCK_SIZE] = SECTOR;
        config[FLAGS] = AUTOCLEAR | DIRECT_IO;
        for _ in 0..ATTEMPTS_MAX {
            // SAFETY: the call has no argument.
            let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) };
            if number < 0 {
                return Err(io::Error::last_os_error());
            }
            let device =
                File::options().read(true).write(true).open(format!("/dev/loop{number}"))?;
            // SAFETY: the call reads a `loop_config`, which has 304 bytes.
            if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, config.as_ptr()) } == 0 {
                if fs::read_to_string(format!("/sys/block/loop{number}/loop/dio"))?.trim() != "1" {
                    return Err(io::Error::other("its disk allows no direct I/O of 512 bytes"));
                }
                return Ok(LoopDevice(device));
            }
            let error = io::Error::last_os_error();
            if error.kind() != io::ErrorKind::ResourceBusy {
                return Err(error);
            }
        }
        Err(io::ErrorKind::ResourceBusy.into())
    }

    /// Makes a device as large as its file is now.
    pub(crate) fn follow_file(path: &Path) -> io::Result<()> {
        let device = File::open(path)?;
        // SAFETY: the call has no argument.
        if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// Returns the device as `MAJOR:MINOR`.
    pub(crate) fn number(&self) -> io::Result<String> {
        let device = self.0.metadata()?.rdev();
        Ok(format!("{}:{}", major(device), minor(device)))
    }
}
