//! The file that holds the data of a local volume: a file system, or the blocks of a device. The
//! kernel shows it as a loop device.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{Error, filesystem, in_background, program};

/// For programs that read or write a part of the disk.
const LIMIT: Duration = Duration::from_secs(100);
pub(crate) const PROGRAMS: [&str; 5] = ["e2fsck", "losetup", "mkfs.ext4", "mount", "resize2fs"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub file: PathBuf,
    /// Where its file system is mounted; `None` if it is a block device.
    pub mount_point: Option<PathBuf>,
    /// Options of the mount, from the PersistentVolume.
    pub options: Vec<String>,
}

impl Image {
    /// Makes the image. It gets its name once it is complete on the disk, so that one of this name
    /// is complete also after a power failure.
    pub(crate) async fn create(&self, size: u64) -> Result<(), Error> {
        let next = self.file.with_extension("next");
        let file = next.clone();
        in_background(move || create_sparse(&file, size)).await?;
        if self.mount_point.is_some() {
            // Nothing is reserved for root: containers may use all of it.
            let arguments = ["-q", "-F", "-m", "0"].map(OsString::from);
            let arguments = [&arguments[..], &[next.clone().into()]].concat();
            program::run("mkfs.ext4", &arguments, LIMIT).await?;
        }
        let file = self.file.clone();
        Ok(in_background(move || {
            File::open(&next)?.sync_all()?;
            kontiki_base::fs::rename(&next, &file)
        })
        .await?)
    }

    /// Attaches the image to a loop device, unless it is, and mounts its file system. Returns the
    /// device.
    pub(crate) async fn attach(&self) -> Result<PathBuf, Error> {
        if let Some(mount_point) = &self.mount_point
            && self.is_mounted(mount_point).await?
        {
            return self.device().await?.ok_or_else(|| Error::ForeignMount {
                mount_point: mount_point.to_owned(),
                file: self.file.to_owned(),
            });
        }
        let device = self.attach_device().await?;
        if let Some(mount_point) = &self.mount_point {
            self.mount(&device, mount_point).await?;
        }
        Ok(device)
    }

    /// Attaches the image to a loop device. Returns the one that it has, if it has one.
    async fn attach_device(&self) -> Result<PathBuf, Error> {
        let arguments = ["--find", "--show", "--nooverlap"].map(OsString::from);
        let arguments = [&arguments[..], &[self.file.clone().into()]].concat();
        let output = program::run("losetup", &arguments, LIMIT).await?;
        Ok(PathBuf::from(output.trim()))
    }

    async fn is_mounted(&self, mount_point: &Path) -> Result<bool, Error> {
        let path = mount_point.to_owned();
        Ok(in_background(move || filesystem::is_mount_point(&path)).await?)
    }

    async fn mount(&self, device: &Path, mount_point: &Path) -> Result<(), Error> {
        check(device, &["-p"]).await?;
        let path = mount_point.to_owned();
        in_background(move || fs::create_dir_all(path)).await?;
        // With `discard`, deleted files free space on the node's disk.
        let options = [&["discard".to_owned()], &self.options[..]].concat().join(",");
        let arguments: [OsString; 6] = [
            "-t".into(),
            "ext4".into(),
            "-o".into(),
            options.into(),
            device.into(),
            mount_point.into(),
        ];
        program::run("mount", &arguments, LIMIT).await?;
        // The kernel does this as soon as the device is not mounted any more.
        program::run("losetup", &["--detach".into(), device.as_os_str().to_owned()], LIMIT).await?;
        Ok(())
    }

    /// The loop device of the image, if it has one.
    async fn device(&self) -> Result<Option<PathBuf>, Error> {
        let arguments = ["--noheadings", "--output", "NAME", "--associated"].map(OsString::from);
        let arguments = [&arguments[..], &[self.file.clone().into()]].concat();
        let output = program::run("losetup", &arguments, LIMIT).await?;
        Ok(output.lines().next().map(|name| PathBuf::from(name.trim())))
    }

    /// Lets every user write to a new volume, as to an `emptyDir`. Programs that want an empty
    /// directory get one.
    pub(crate) async fn open_to_all(&self) -> Result<(), Error> {
        let Some(root) = self.mount_point.clone() else { return Ok(()) };
        Ok(in_background(move || {
            match fs::remove_dir(root.join("lost+found")) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            fs::set_permissions(&root, fs::Permissions::from_mode(0o777))?;
            kontiki_base::fs::sync_directory(&root)
        })
        .await?)
    }

    /// Grows the image and its file system, also while it is used. A smaller size changes nothing.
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
        match program::run_to_end("resize2fs", &[&device]).await {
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
        let grown = program::run_to_end("resize2fs", &[&device]).await;
        self.mount(&device, mount_point).await?;
        grown?;
        Ok(())
    }

    /// Unmounts and detaches the image. Fails while it is used.
    pub(crate) async fn detach(&self) -> Result<(), Error> {
        if let Some(mount_point) = self.mount_point.clone() {
            in_background(move || filesystem::unmount_unused(&mount_point)).await?;
        }
        let Some(device) = self.device().await? else { return Ok(()) };
        let detached =
            program::run("losetup", &["--detach".into(), device.into_os_string()], LIMIT).await;
        // The kernel may have done it meanwhile.
        if detached.is_err() && self.device().await?.is_some() {
            detached?;
        }
        Ok(())
    }

    /// Removes a detached image.
    pub(crate) async fn remove(&self) -> Result<(), Error> {
        let image = self.clone();
        Ok(in_background(move || {
            for file in [image.file.with_extension("next"), image.file.clone()] {
                match fs::remove_file(file) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
            sync_parent(&image.file)
        })
        .await?)
    }
}

/// Repairs what a power failure may have left. A clean file system takes no time.
pub(super) async fn check(device: &Path, options: &[&str]) -> Result<(), Error> {
    let mut arguments: Vec<OsString> = options.iter().map(OsString::from).collect();
    arguments.push(device.into());
    match program::run_to_end("e2fsck", &arguments).await {
        // Errors were corrected.
        Err(error) if matches!(error.exit_code(), Some(1 | 2)) => Ok(()),
        // Running containers may still have it mounted: then the kernel mounts the same once more.
        Err(error) if is_busy(&error) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(()) => Ok(()),
    }
}

fn create_sparse(file: &Path, size: u64) -> io::Result<()> {
    if let Some(directory) = file.parent() {
        // Every user may write to the volumes in it.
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

fn sync_parent(file: &Path) -> io::Result<()> {
    match file.parent() {
        Some(parent) => match kontiki_base::fs::sync_directory(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        },
        None => Ok(()),
    }
}

/// e2fsck has one exit code for all operational errors, so only its message tells.
fn is_busy(error: &program::Error) -> bool {
    let program::Error::Failed { message, .. } = error else { return false };
    message.contains("is in use") || message.contains("is mounted")
}
