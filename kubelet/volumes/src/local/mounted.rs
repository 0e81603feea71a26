//! Freezes the file system of a local or replicated volume. No other module may freeze a file system.
//!
//! The kernel freezes whichever file system a descriptor is on, and an unmounted mount point is on
//! the node's own file system. The checks therefore run on the descriptor that is frozen, not on a
//! path.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
};

use kontiki_kubelet_drbd::{Resource, device_path};
use rustix::{
    fs::{Mode, OFlags, major, minor},
    ioctl::{Getter, NoArg, Opcode, ioctl, opcode},
};

use crate::filesystem;

const FIFREEZE: Opcode = opcode::read_write::<i32>(b'X', 119);
const FITHAW: Opcode = opcode::read_write::<i32>(b'X', 120);
const LOOP_GET_STATUS64: Opcode = 0x4c05;
const LOOP_MAJOR: u32 = 7;

/// The open root of the file system in a local volume's image.
#[derive(Debug)]
pub(crate) struct Mounted(File);

#[expect(unsafe_code, reason = "rustix has no functions for these ioctls")]
impl Mounted {
    /// Opens `local-volumes/V`, if it is mounted from `image`, which is `local-volumes/V.img`. For
    /// the data of a copy, it opens a pod's mount.
    pub(super) fn open(image: &Path) -> io::Result<Mounted> {
        let refused =
            || io::Error::other(format!("{} is not a mounted local volume", image.display()));
        if volume_of_copy(image).is_some() {
            return Mounted::find_copy(image)?.map(|(_, mounted)| mounted).ok_or_else(refused);
        }
        // Only images in `local-volumes` are accepted, because the node's own disk may be a loop
        // device too.
        let directory = image.parent().filter(|parent| parent.ends_with("local-volumes"));
        let directory = fs::metadata(directory.ok_or_else(refused)?)?;
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let root = rustix::fs::open(image.with_extension(""), flags, Mode::empty());
        let root = File::from(root.map_err(|_| refused())?);
        let device = root.metadata()?.dev();
        if major(device) != LOOP_MAJOR || device == directory.dev() {
            return Err(refused());
        }
        let file = fs::symlink_metadata(image)?;
        if Mounted::backing_file(device)? != Some((file.dev(), file.ino())) {
            return Err(refused());
        }
        Ok(Mounted(root))
    }

    /// Returns a mount of the volume that has this copy, or `None` if it has none.
    pub(crate) fn find_copy(data: &Path) -> io::Result<Option<(PathBuf, Mounted)>> {
        let resource = Resource::new(volume_of_copy(data).ok_or(io::ErrorKind::InvalidFilename)?);
        let Some(number) = resource.minor().map_err(io::Error::other)? else { return Ok(None) };
        let device = fs::metadata(device_path(number))?.rdev();
        let name = format!("{}:{}", major(device), minor(device));
        let mut mounts = filesystem::mounts_below(Path::new("/"))?.into_iter();
        let is_whole =
            |mount: &filesystem::Mount| mount.device == name && mount.root == Path::new("/");
        let Some(mount) = mounts.find(is_whole) else { return Ok(None) };
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let root = File::from(rustix::fs::open(&mount.path, flags, Mode::empty())?);
        if root.metadata()?.dev() != device {
            return Err(io::Error::other("a pod of the volume has ended during the copy"));
        }
        Ok(Some((mount.path, Mounted(root))))
    }

    /// Returns the device and inode of the file behind a loop device, or `None` if its entry in
    /// `/dev` is another device.
    pub(super) fn backing_file(device: u64) -> io::Result<Option<(u64, u64)>> {
        let entry = fs::read_link(format!("/sys/dev/block/{LOOP_MAJOR}:{}", minor(device)))?;
        let node = File::open(Path::new("/dev").join(entry.file_name().unwrap_or_default()))?;
        if node.metadata()?.rdev() != device {
            return Ok(None);
        }
        // SAFETY: the call fills a `loop_info64`, which has 232 bytes.
        let status = unsafe { ioctl(&node, Getter::<LOOP_GET_STATUS64, [u64; 29]>::new()) }?;
        Ok(Some((status[0], status[1])))
    }

    pub(super) fn freeze(&self) -> io::Result<()> {
        // SAFETY: the call ignores its argument.
        Ok(unsafe { ioctl(&self.0, NoArg::<FIFREEZE>::new()) }?)
    }

    /// Thaws the file system. Fails if it is not frozen.
    pub(crate) fn thaw(&self) -> io::Result<()> {
        // SAFETY: the call ignores its argument.
        Ok(unsafe { ioctl(&self.0, NoArg::<FITHAW>::new()) }?)
    }
}

/// Returns `V` for the path `local-volumes/copies/V/data`.
fn volume_of_copy(data: &Path) -> Option<&str> {
    let folder = data.parent().filter(|_| data.ends_with("data"))?;
    folder.parent().filter(|above| above.ends_with("local-volumes/copies"))?;
    folder.file_name()?.to_str()
}

impl AsFd for Mounted {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This test only opens directories, so that it freezes nothing even if a check is broken.
    #[test]
    fn directories_of_the_node_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir_all(path("local-volumes/unmounted")).unwrap();
        fs::create_dir(path("disk")).unwrap();
        std::os::unix::fs::symlink(path("disk"), path("local-volumes/link")).unwrap();
        for name in ["local-volumes/unmounted", "local-volumes/link", "local-volumes/none", "disk"]
        {
            let image = path(name).with_extension("img");
            fs::write(&image, "").unwrap();
            let error = Mounted::open(&image).unwrap_err().to_string();
            assert!(error.ends_with("is not a mounted local volume"), "{name}: {error}");
        }
    }
}
