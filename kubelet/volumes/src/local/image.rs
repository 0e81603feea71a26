//! The backing file (image) of a local volume. It holds an ext4 file system or raw blocks, and is
//! attached as a loop device.

mod e2fsprogs;

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{CWD, FsWord, Mode, OFlags, RenameFlags, renameat_with},
    io::Errno,
};

use self::e2fsprogs::{FEATURES, Failure};
use super::{
    device::{self, Device},
    mounted::Mounted,
};
use crate::{Error, filesystem, in_background, program};

/// The timeout for `mkfs.ext4`, `losetup` and `mount`. `e2fsck` and `resize2fs` run without a
/// timeout.
pub(super) const LIMIT: Duration = Duration::from_secs(100);
pub(crate) const PROGRAMS: [&str; 5] = ["e2fsck", "losetup", "mkfs.ext4", "mount", "resize2fs"];
/// The magic numbers of ext4 and XFS.
pub(crate) const WITHOUT_CHECKSUMS: [FsWord; 2] = [0xef53, 0x5846_5342];
/// The folder for temporary files, which are not needed after a kubelet restart.
pub(crate) const TEMPORARY: &str = "tmp";
/// The name of a temporary file is this prefix and a number.
pub(super) const COPY_PREFIX: &str = "copy-";
/// The extension of the folder at which a temporary image is mounted for a moment.
pub(super) const TEMPORARY_MOUNT: &str = "mount";
/// The most that a fully grown ext4 can be smaller than its device. ext4 leaves the end unused if
/// it is too small for a block group.
const UNUSED_MAX: u64 = 16 << 20;
/// From this size on, blocks are whole pages, so that no request reaches into two pages of the image.
/// A smaller file system would lose much of its room to the larger journal.
const PAGE_BLOCKS_FROM: u64 = 32 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub file: PathBuf,
    /// The mount point of the image's file system, or `None` for a block volume.
    pub mount_point: Option<PathBuf>,
    /// Options of the mount, from the PersistentVolume.
    pub options: Vec<String>,
}

impl Image {
    /// Creates a sparse image, and formats it unless it is a block volume. The file is renamed into
    /// place after it is synced, so a power failure never leaves a partial image.
    pub(crate) async fn create(&self, size: u64) -> Result<(), Error> {
        let next = self.file.with_extension("next");
        let file = next.clone();
        in_background(move || create_sparse(&file, size)).await?;
        if self.mount_point.is_some() {
            let mut arguments = format_arguments(&next);
            if size >= PAGE_BLOCKS_FROM {
                arguments.splice(..0, ["-b", "4096"].map(OsString::from));
            }
            program::run("mkfs.ext4", &arguments, LIMIT).await?;
        }
        let file = self.file.clone();
        Ok(in_background(move || {
            File::open(&next)?.sync_all()?;
            kontiki_base::fs::rename(&next, &file)
        })
        .await?)
    }

    /// Attaches the image to a loop device if necessary, and mounts it unless it is a block volume.
    /// Returns the device.
    pub(crate) async fn attach(&self) -> Result<PathBuf, Error> {
        if let Some(mount_point) = &self.mount_point
            && self.is_mounted(mount_point).await?
        {
            let device = self.device().await?.ok_or_else(|| Error::ForeignMount {
                mount_point: mount_point.to_owned(),
                file: self.file.to_owned(),
            })?;
            // An earlier release may have attached it.
            self.limit(&device).await;
            return Ok(device);
        }
        let device = self.attach_device().await?;
        if let Some(mount_point) = &self.mount_point {
            self.mount(&device, mount_point).await?;
        }
        Ok(device)
    }

    /// Attaches and mounts a temporary image in one step. No later kubelet looks for its loop device,
    /// so the device must end with the mount even if this one is killed.
    pub(super) async fn mount_temporary(&self, mount_point: &Path) -> Result<(), Error> {
        self.run_mount(&self.file, mount_point, "loop").await?;
        if let Some(device) = self.device().await? {
            self.prefer_direct_io(&device).await;
            self.limit(&device).await;
        }
        Ok(())
    }

    /// Attaches the image to a loop device, or returns the device that it is already attached to.
    async fn attach_device(&self) -> Result<PathBuf, Error> {
        let arguments = ["--find", "--show", "--nooverlap"].map(OsString::from);
        let arguments = [&arguments[..], &[self.file.clone().into()]].concat();
        let output = program::run("losetup", &arguments, LIMIT).await?;
        let device = PathBuf::from(output.trim());
        self.prefer_direct_io(&device).await;
        self.limit(&device).await;
        Ok(device)
    }

    async fn prefer_direct_io(&self, device: &Path) {
        let file = self.file.clone();
        if !in_background(move || Ok(device::allows_direct_io(&file))).await.unwrap_or(false) {
            return;
        }
        let arguments = [OsString::from("--direct-io=on"), device.into()];
        if let Err(error) = program::run("losetup", &arguments, LIMIT).await {
            tracing::info!("{} is written without direct I/O: {error}", self.file.display());
        }
    }

    /// Prepares the device for a full disk. A failure does not keep the volume from being used.
    async fn limit(&self, device: &Path) {
        let device = Device::at(device);
        let is_block = self.mount_point.is_none();
        let limited = in_background(move || {
            // The pages of a file system are limited only while its disk is short of room.
            if is_block {
                device.limit_dirty_pages(true);
            }
            device.prevent_partial_writes()
        });
        if let Err(error) = limited.await {
            let file = self.file.display();
            tracing::warn!("a full disk can lose writes to {file}; make /sys writable: {error}");
        }
    }

    async fn is_mounted(&self, mount_point: &Path) -> Result<bool, Error> {
        let path = mount_point.to_owned();
        Ok(in_background(move || filesystem::is_mount_point(&path)).await?)
    }

    async fn mount(&self, device: &Path, mount_point: &Path) -> Result<(), Error> {
        check_before_mount(device).await?;
        // With `discard`, deleted files free space on the node's disk.
        self.run_mount(device, mount_point, "discard").await?;
        // The file system may still be frozen, for example if the node's container was killed
        // during a copy. Unmounting does not thaw it.
        let file = self.file.clone();
        let _ = in_background(move || Mounted::open(&file)?.thaw()).await;
        // Detaching a mounted loop device only sets its autoclear flag, so the kernel frees it at
        // the last unmount.
        program::run("losetup", &["--detach".into(), device.as_os_str().to_owned()], LIMIT).await?;
        Ok(())
    }

    async fn run_mount(&self, source: &Path, target: &Path, option: &str) -> Result<(), Error> {
        let path = target.to_owned();
        in_background(move || fs::create_dir_all(path)).await?;
        let options = [&[option.to_owned()], &self.options[..]].concat().join(",");
        let arguments: [OsString; 6] =
            ["-t".into(), "ext4".into(), "-o".into(), options.into(), source.into(), target.into()];
        program::run("mount", &arguments, LIMIT).await?;
        Ok(())
    }

    /// Returns the loop device of the image, if it has one.
    pub(crate) async fn device(&self) -> Result<Option<PathBuf>, Error> {
        let arguments = ["--noheadings", "--output", "NAME", "--associated"].map(OsString::from);
        let arguments = [&arguments[..], &[self.file.clone().into()]].concat();
        let output = program::run("losetup", &arguments, LIMIT).await?;
        Ok(output.lines().next().map(|name| PathBuf::from(name.trim())))
    }

    pub(crate) async fn open_to_all(&self) -> Result<(), Error> {
        let Some(root) = self.mount_point.clone() else { return Ok(()) };
        Ok(in_background(move || open_to_all(&root)).await?)
    }

    /// Returns whether the image was renamed to `.moved` for a move to another node.
    pub(crate) async fn is_sealed(&self) -> io::Result<bool> {
        let file = self.file.clone();
        in_background(move || Ok(!file.try_exists()? && file.with_extension("moved").try_exists()?))
            .await
    }

    /// Returns whether the image or its file system is smaller than `size`. The two can differ
    /// after an interrupted resize.
    pub(crate) async fn is_smaller_than(&self, size: u64) -> io::Result<bool> {
        let image = self.clone();
        in_background(move || {
            let file = File::open(&image.file)?;
            Ok(file.metadata()?.len() < size
                || (image.mount_point.is_some()
                    && file_system_size(&file)? < size.saturating_sub(UNUSED_MAX)))
        })
        .await
    }

    /// Grows the image and its file system to `size`, and never shrinks them. If the online resize
    /// fails and the volume is not in use, it is resized unmounted.
    pub(crate) async fn grow(&self, size: u64, is_used: bool) -> Result<(), Error> {
        let file = self.file.clone();
        in_background(move || {
            let file = File::options().write(true).open(file)?;
            if file.metadata()?.len() < size {
                file.set_len(size)?;
                file.sync_all()?;
            }
            Ok(())
        })
        .await?;
        let device = self.attach().await?;
        program::run("losetup", &["--set-capacity".into(), device.clone().into_os_string()], LIMIT)
            .await?;
        let Some(mount_point) = &self.mount_point else { return Ok(()) };
        match e2fsprogs::run("resize2fs", &[&device]).await {
            Err(error) if is_used => Err(error.into()),
            // The kernel grows a mounted file system only for processes with CAP_SYS_RESOURCE.
            Err(_) => self.grow_unmounted(mount_point).await,
            Ok(()) => Ok(()),
        }
    }

    async fn grow_unmounted(&self, mount_point: &Path) -> Result<(), Error> {
        let path = mount_point.to_owned();
        in_background(move || filesystem::unmount_unused(&path)).await?;
        let device = self.attach_device().await?;
        check(&device, &["-f", "-p"]).await?;
        let grown = e2fsprogs::run("resize2fs", &[&device]).await;
        self.mount(&device, mount_point).await?;
        grown?;
        Ok(())
    }

    /// Unmounts and detaches the image. Fails while it is used.
    pub(crate) async fn detach(&self) -> Result<(), Error> {
        let former = self.device().await?;
        if let Some(mount_point) = self.mount_point.clone() {
            in_background(move || filesystem::unmount_unused(&mount_point)).await?;
        }
        let Some(former) = former else { return Ok(()) };
        if let Some(device) = self.device().await? {
            let detached =
                program::run("losetup", &["--detach".into(), device.into_os_string()], LIMIT).await;
            // The kernel may have detached the device in the meantime.
            if detached.is_err() && self.device().await?.is_some() {
                detached?;
            }
        }
        tokio::task::spawn_blocking(move || Device::at(&former).release()).await?;
        Ok(())
    }

    /// Removes a detached image, and any leftover files from creating, receiving or moving it.
    pub(crate) async fn remove(&self) -> Result<(), Error> {
        let files = ["next", "incoming", "moved", super::location::REPLACED, "img"]
            .map(|end| self.file.with_extension(end));
        Ok(in_background(move || remove_files(&files)).await?)
    }
}

/// Grows a mounted file system to the size of its device.
pub(crate) async fn grow_file_system(device: &Path) -> Result<(), Error> {
    Ok(e2fsprogs::run("resize2fs", &[device]).await?)
}

/// Returns the arguments of `mkfs.ext4`. No blocks are reserved for root, so that containers can
/// use the whole volume.
pub(crate) fn format_arguments(target: &Path) -> Vec<OsString> {
    let mut arguments = Vec::from(["-q", "-F", "-m", "0", "-O", FEATURES].map(OsString::from));
    arguments.push(target.into());
    arguments
}

/// Makes a new volume world-writable, like an `emptyDir`. Also removes `lost+found`, because some
/// programs require an empty directory.
pub(crate) fn open_to_all(root: &Path) -> io::Result<()> {
    match fs::remove_dir(root.join("lost+found")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    fs::set_permissions(root, fs::Permissions::from_mode(0o777))?;
    kontiki_base::fs::sync_directory(root)
}

/// Durably renames a complete file to its final name, never replacing an existing file. Blocks the
/// thread.
pub(crate) fn publish(from: &Path, to: &Path) -> io::Result<()> {
    File::open(from)?.sync_all()?;
    let renamed = match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Older ZFS releases do not support `RENAME_NOREPLACE`.
        Err(Errno::INVAL) => fs::hard_link(from, to).and_then(|()| fs::remove_file(from)),
        outcome => outcome.map_err(io::Error::from),
    };
    renamed.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot create {}: {error}", to.display()))
    })?;
    sync_parent(to)
}

/// Publishes an image that was restored or received, and drops the doubt about its predecessor.
pub(crate) fn publish_incoming(from: &Path, to: &Path) -> io::Result<()> {
    publish(from, to)?;
    remove_files(&[to.with_extension(super::location::REPLACED)])
}

/// Removes the files that exist, and syncs their directory. All files must be in the same
/// directory.
pub(super) fn remove_files(files: &[PathBuf]) -> io::Result<()> {
    for file in files {
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    files.first().map_or(Ok(()), |file| sync_parent(file))
}

/// Thaws frozen volumes and removes temporary files that an earlier kubelet left during a copy.
pub(super) fn clean_up(directory: &Path) {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|end| end == "img")) {
        if Mounted::open(&file).and_then(|mounted| mounted.thaw()).is_ok() {
            tracing::info!("thawed {} after an interrupted copy", file.display());
        }
    }
    // If a volume is named `tmp`, this folder is its mount point and must be kept.
    let temporary = directory.join(TEMPORARY);
    if temporary.with_extension("img").exists() {
        return;
    }
    // On a shared disk, the folder may also hold the files of others.
    for entry in fs::read_dir(temporary).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(COPY_PREFIX));
        if number.is_none_or(|number| number.parse::<u64>().is_err()) {
            continue;
        }
        let mount_point = entry.path().with_extension(TEMPORARY_MOUNT);
        let _ = filesystem::unmount_and_remove_empty(&mount_point);
        if let Err(error) = fs::remove_file(entry.path()) {
            tracing::warn!("cannot remove {}: {error}", entry.path().display());
        }
    }
}

/// Computes the file system's size from the ext4 superblock, which stores the block size and the
/// two halves of the block count.
fn file_system_size(image: &File) -> io::Result<u64> {
    let field = |offset: u64| {
        let mut bytes = [0; 4];
        image.read_exact_at(&mut bytes, 1024 + offset)?;
        io::Result::Ok(u64::from(u32::from_le_bytes(bytes)))
    };
    let blocks = field(0x4)? | (field(0x150)? << 32);
    Ok(blocks.saturating_mul(1024 << field(0x18)?.min(6)))
}

/// Returns whether the kernel has noted in ext4's superblock that the file system needs a repair.
fn has_errors(image: &File) -> io::Result<bool> {
    const STATE_OFFSET: u64 = 1024 + 0x3a;
    const ERROR_FLAG: u16 = 2;
    let mut state = [0; 2];
    image.read_exact_at(&mut state, STATE_OFFSET)?;
    Ok(u16::from_le_bytes(state) & ERROR_FLAG != 0)
}

/// Returns whether a file system has a device, even one that has left the table of mounts.
pub(crate) fn is_claimed(device: &Path) -> io::Result<bool> {
    match rustix::fs::open(device, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::BUSY) => Ok(true),
        opened => Ok(opened.map(|_| false)?),
    }
}

/// Runs `e2fsck` before a mount. If `e2fsck` is too old for the file system's features, the check is
/// skipped unless the superblock records errors. Skipping is safe, because the kernel replays the
/// journal and rejects unknown features itself.
pub(crate) async fn check_before_mount(device: &Path) -> Result<(), Error> {
    let error = match check(device, &["-p"]).await {
        Err(Error::Program(error)) if e2fsprogs::classify(&error) == Some(Failure::TooOld) => error,
        outcome => return outcome,
    };
    let read = device.to_owned();
    if in_background(move || has_errors(&File::open(read)?)).await? {
        return Err(error.into());
    }
    let device = device.display();
    tracing::warn!("mounting {device} without a check; install e2fsprogs 1.47 or later: {error}");
    Ok(())
}

/// Runs `e2fsck`, for example to repair damage from a power failure. Corrected errors and a busy
/// device count as success.
pub(crate) async fn check(device: &Path, options: &[&str]) -> Result<(), Error> {
    let mut arguments: Vec<OsString> = options.iter().map(OsString::from).collect();
    arguments.push(device.into());
    match e2fsprogs::run("e2fsck", &arguments).await {
        // These exit codes mean that errors were corrected.
        Err(error) if matches!(error.exit_code(), Some(1 | 2)) => Ok(()),
        // Running containers may still have the file system mounted. It cannot be checked then, but
        // mounting it again is safe.
        Err(error) if e2fsprogs::classify(&error) == Some(Failure::Busy) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(()) => Ok(()),
    }
}

fn create_sparse(file: &Path, size: u64) -> io::Result<()> {
    if let Some(directory) = file.parent() {
        // The directory is private, because the volumes in it are writable for every user.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let disk = rustix::fs::statvfs(directory)?;
        let capacity = disk.f_blocks.saturating_mul(disk.f_frsize);
        if size > capacity {
            let message =
                format!("a volume of {size} bytes does not fit on a disk of {capacity} bytes");
            return Err(io::Error::other(message));
        }
    }
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600).open(file)?.set_len(size)
}

pub(super) fn sync_parent(file: &Path) -> io::Result<()> {
    match file.parent() {
        Some(parent) => match kontiki_base::fs::sync_directory(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        },
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_file_system_has_exactly_the_fixed_features() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("a.img");
        let mount_point = Some(root.path().join("a"));
        let image = Image { file: file.clone(), mount_point, options: Vec::new() };
        image.create(16 << 20).await.unwrap();
        let header = program::run("dumpe2fs", &[Path::new("-h"), &file], LIMIT).await.unwrap();
        let listed = header.lines().find_map(|line| line.strip_prefix("Filesystem features:"));
        let mut features: Vec<&str> = listed.unwrap().split_whitespace().collect();
        features.sort_unstable();
        assert_eq!(format!("none,{}", features.join(",")), FEATURES);

        assert!(!has_errors(&File::open(&file).unwrap()).unwrap());
        let mark = ["-w", "-R", "ssv state 3", file.to_str().unwrap()];
        program::run("debugfs", &mark, LIMIT).await.unwrap();
        assert!(has_errors(&File::open(&file).unwrap()).unwrap());
    }

    #[test]
    fn published_files_replace_nothing_and_outlast_a_start() {
        let root = tempfile::tempdir().unwrap();
        let from = root.path().join("tmp/copy-0");
        let foreign = root.path().join("tmp/copy-of-notes");
        let to = root.path().join("a.img");
        fs::create_dir(root.path().join(TEMPORARY)).unwrap();
        fs::write(&from, "first").unwrap();
        publish(&from, &to).unwrap();
        fs::write(&from, "second").unwrap();
        assert_eq!(publish(&from, &to).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        fs::write(&foreign, "").unwrap();
        clean_up(root.path());
        assert!(foreign.exists());
        assert!(!from.exists());
        assert_eq!(fs::read_to_string(to).unwrap(), "first");
    }
}
