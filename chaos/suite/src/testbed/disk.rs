//! The disk of a host, which has its whole data directory.

use std::{
    fs::{self, File},
    io::Read,
    os::{fd::AsRawFd, unix::process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use kontiki_lab::disk::{Disk, device};

use super::{DATA_DIR, Testbed};

pub(crate) const MOUNT_POINT: &str = "/var/lib/kontiki";
/// The folder that stands for the second disk of a server, in runs with partial faults.
const STORE_DISK: &str = "/var/lib/kontiki/store-disk";
const SIZE: u64 = 1 << 30;

fn disk<'a>(testbed: &'a Testbed, host: &str) -> Result<Disk<'a>> {
    Ok(Disk { host: testbed.lab().host(host)?, mount_point: MOUNT_POINT })
}

pub(super) fn create(testbed: &Testbed, host: &str) -> Result<()> {
    disk(testbed, host)?.create(SIZE)
}

pub(crate) fn mount(testbed: &Testbed, host: &str) -> Result<()> {
    disk(testbed, host)?.mount()
}

pub(crate) fn open(testbed: &Testbed, host: &str) -> Result<File> {
    disk(testbed, host)?.open()
}

/// Reports an error to ext4, which refuses writes from then on until the disk is mounted again.
pub(crate) fn make_read_only(testbed: &Testbed, host: &str) -> Result<()> {
    // While the root directory is open, its device cannot be reused for another disk.
    let root = open(testbed, host)?;
    let device = device(&root)?.canonicalize()?;
    let name = device.file_name().context("a device without a name")?;
    let trigger = Path::new("/sys/fs/ext4").join(name).join("trigger_fs_error");
    fs::write(&trigger, "injected by kontiki-chaos")
        .with_context(|| format!("write {}; /sys has to be writable", trigger.display()))
}

/// Discards what was not synced. All further access fails until the disk is mounted again.
pub(crate) fn shut_down(testbed: &Testbed, host: &str) -> Result<()> {
    disk(testbed, host)?.shut_down()
}

/// Gives a new server a second disk for its store.
pub(super) fn create_store_disk(testbed: &Testbed, server: &str) -> Result<()> {
    fs::create_dir_all(testbed.path(server, DATA_DIR)?.join("store"))?;
    fs::create_dir(testbed.path(server, STORE_DISK)?)?;
    rustix::fs::syncfs(open(testbed, server)?)?;
    mount_store(testbed, server)
}

/// Mounts the second disk of a host, if it has one.
pub(crate) fn mount_store(testbed: &Testbed, host: &str) -> Result<()> {
    if testbed.path(host, STORE_DISK)?.exists() {
        testbed.run(host, &["mount", "--bind", STORE_DISK, &format!("{DATA_DIR}/store")])?;
    }
    Ok(())
}

/// A disk on which every write hangs until this value is dropped.
pub(crate) struct FrozenDisk(Child);

pub(crate) fn freeze(testbed: &Testbed, host: &str) -> Result<FrozenDisk> {
    // A frozen file system outlives its host, and its writers cannot be killed. So a process outside
    // the host thaws it at the end of its input, which also comes if the suite is killed.
    const SCRIPT: &str =
        "trap '' HUP INT PIPE TERM; fsfreeze -f . || exit; echo; read -r line; fsfreeze -u .";
    // `open` refuses every other file system, so the machine's own is never frozen.
    let root = open(testbed, host)?;
    let mut command = Command::new("sh");
    command.args(["-c", SCRIPT]).current_dir(format!("/proc/self/fd/{}", root.as_raw_fd()));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut frozen = FrozenDisk(command.spawn()?);
    let output = frozen.0.stdout.as_mut().expect("stdout is piped");
    output.read_exact(&mut [0]).with_context(|| format!("run fsfreeze on the disk of {host}"))?;
    Ok(frozen)
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        // Waiting closes the input of the process first.
        let _ = self.0.wait();
    }
}
