//! The disk of a server: ext4 in a sparse file. It is mounted only inside the host, so the kernel
//! releases the mount and the loop device with the host, also if the suite is killed.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use super::Testbed;

pub(crate) const MOUNT_POINT: &str = "/var/lib/kontiki";
const SIZE: u64 = 1 << 30;

fn image(testbed: &Testbed, server: &str) -> Result<String> {
    Ok(testbed.lab().host(server)?.disk().join("disk.img").display().to_string())
}

pub(super) fn create(testbed: &Testbed, server: &str) -> Result<()> {
    let image = image(testbed, server)?;
    File::create(&image)?.set_len(SIZE)?;
    let lazy = "lazy_itable_init=1,lazy_journal_init=1";
    testbed.run(server, &["mkfs.ext4", "-q", "-m", "0", "-E", lazy, &image])?;
    mount(testbed, server)
}

pub(super) fn mount(testbed: &Testbed, server: &str) -> Result<()> {
    let image = image(testbed, server)?;
    // Otherwise `mount` would reuse the file system that was shut down.
    testbed.until("the kernel to release a disk", || {
        let devices = testbed.run(server, &["losetup", "--associated", &image])?;
        ensure!(devices.is_empty(), "{devices}");
        Ok(())
    })?;
    testbed
        .run(server, &["mount", "-o", "loop,noinit_itable,errors=remount-ro", &image, MOUNT_POINT])
        .map(drop)
}

/// Opens the root of the disk. Fails for any other file system, such as the machine's own.
pub(crate) fn open(testbed: &Testbed, server: &str) -> Result<File> {
    let root = File::open(testbed.path(server, MOUNT_POINT)?)?;
    let backing = fs::read_to_string(device(&root)?.join("loop/backing_file"));
    let own = format!("{}/{server}/disk.img", testbed.lab().name());
    ensure!(
        backing.is_ok_and(|file| file.trim_end().ends_with(&own)),
        "the disk of {server} is not mounted"
    );
    Ok(root)
}

/// The directory in sysfs of the block device that has a file.
fn device(file: &File) -> Result<PathBuf> {
    let device = rustix::fs::fstat(file)?.st_dev;
    Ok(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)).into())
}

/// Reports an error to ext4, which refuses writes from then on until the disk is mounted again.
pub(crate) fn make_read_only(testbed: &Testbed, server: &str) -> Result<()> {
    // While it is open, no other disk can get its device.
    let root = open(testbed, server)?;
    let device = device(&root)?.canonicalize()?;
    let name = device.file_name().context("a device without a name")?;
    let trigger = Path::new("/sys/fs/ext4").join(name).join("trigger_fs_error");
    fs::write(&trigger, "injected by kontiki-chaos")
        .with_context(|| format!("write {}; /sys has to be writable", trigger.display()))
}

/// Discards what was not synced. All further access fails until the disk is mounted again.
pub(crate) fn shut_down(testbed: &Testbed, server: &str) -> Result<()> {
    const EXT4_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587d;
    const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
    let root = open(testbed, server)?;
    #[expect(unsafe_code, reason = "the ioctl reads one number")]
    let result =
        unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &EXT4_GOING_FLAGS_NOLOGFLUSH) };
    if result != 0 {
        return Err(io::Error::last_os_error()).context(format!("shut the disk of {server} down"));
    }
    Ok(())
}
