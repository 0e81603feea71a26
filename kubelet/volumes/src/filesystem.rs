//! Mounts and directories of volumes.

use std::{
    ffi::CString,
    fs, io,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

use rustix::{
    io::Errno,
    mount::{MountFlags, UnmountFlags, mount, unmount},
};

/// Mode and group of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Permission bits.
    pub mode: u32,
    /// The group, if it is not root's.
    pub group: Option<u32>,
}

/// Mounts a tmpfs at `path`, unless one is mounted there. Where the kernel supports it, its
/// contents are never swapped out.
pub fn mount_tmpfs(path: &Path, access: Access, size: Option<i64>) -> io::Result<()> {
    fs::create_dir_all(path)?;
    // The mount table contains paths without links.
    let path = &fs::canonicalize(path)?;
    if is_mount_point(path)? {
        return Ok(());
    }
    let mut options = format!("mode={:o}", access.mode);
    options.extend(access.group.map(|group| format!(",gid={group}")));
    options.extend(size.map(|size| format!(",size={size}")));
    match mount_with(path, &format!("{options},noswap")) {
        Err(Errno::INVAL) => Ok(mount_with(path, &options)?),
        outcome => Ok(outcome?),
    }
}

/// Mounts a hugetlbfs with pages of so many bytes at `path`, unless one is mounted there.
pub fn mount_hugetlbfs(path: &Path, access: Access, page_size: u64) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let path = &fs::canonicalize(path)?;
    if is_mount_point(path)? {
        return Ok(());
    }
    let (mode, group) = (access.mode, access.group.unwrap_or(0));
    let options = CString::new(format!("pagesize={page_size},mode={mode:o},gid={group}"))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    Ok(mount("nodev", path, "hugetlbfs", flags, options.as_c_str())?)
}

fn mount_with(path: &Path, options: &str) -> Result<(), Errno> {
    let options = CString::new(options).map_err(|_| Errno::INVAL)?;
    mount("tmpfs", path, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, options.as_c_str())
}

/// Creates a directory that has its mode and group from the start. An existing one stays as it is:
/// a container may have changed its mode.
pub fn create_directory(path: &Path, access: Access) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let next = parent.join(format!(".{}", name.display()));
    fs::create_dir_all(&next)?;
    std::os::unix::fs::chown(&next, None, access.group)?;
    fs::set_permissions(&next, fs::Permissions::from_mode(access.mode))?;
    fs::rename(&next, path)
}

/// Removes a directory after unmounting everything in it.
pub fn unmount_and_remove(directory: &Path) -> io::Result<()> {
    unmount_all(directory)?;
    if let Some(mount) = mounts_below(directory)?.first() {
        // A driver may answer late. The contents of its volume must not be removed.
        return Err(io::Error::other(format!("{} was mounted again", mount.path.display())));
    }
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Unmounts everything at or below a path, without waiting for those who use it.
pub(crate) fn unmount_all(path: &Path) -> io::Result<()> {
    for mount in mounts_below(path)?.iter().rev() {
        unmount(&mount.path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

/// Unmounts everything at or below a path, and removes it if it is empty or no directory. Contents
/// are never removed: they may belong to a volume that was mounted elsewhere.
pub fn unmount_and_remove_empty(path: &Path) -> io::Result<()> {
    unmount_all(path)?;
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Unmounts a path and removes the empty mount point. Fails while the mount is used.
pub fn unmount_unused(path: &Path) -> io::Result<()> {
    if is_mount_point(path)? {
        unmount(path, UnmountFlags::NOFOLLOW)?;
    }
    match fs::remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Whether something is mounted at a path. What is mounted is not touched: its server may not
/// respond.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    let path = without_links(path);
    Ok(mounts_below(&path)?.iter().any(|mount| mount.path == path))
}

/// A path as it is in the mount table. Its last part is not followed: what is mounted there may not
/// respond.
fn without_links(path: &Path) -> PathBuf {
    let resolved = path.parent().zip(path.file_name()).and_then(|(parent, name)| {
        let parent = fs::canonicalize(parent).ok()?;
        Some(parent.join(name))
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// A mount in the table of this process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mount {
    pub path: PathBuf,
    /// The type of its file system.
    pub kind: String,
    /// `MAJOR:MINOR`, which the mounts of one superblock share.
    pub device: String,
    /// The directory of its file system that the mount exposes.
    pub root: PathBuf,
    /// The options of the mount's superblock.
    pub options: String,
    pub id: u32,
    /// The group of mounts with which it shares later mounts, unless it is private or a slave.
    pub peer_group: Option<u32>,
}

impl Mount {
    /// Whether a server or a driver may fail to respond, so that even a lookup blocks.
    pub fn may_hang(&self) -> bool {
        let remote = ["9p", "afs", "ceph", "cifs", "fuse", "glusterfs", "lustre", "nfs", "smb"];
        remote.iter().any(|kind| self.kind.starts_with(kind))
    }
}

/// Mounts at or below a path, outer ones first. Nothing is looked up in them.
pub fn mounts_below(path: &Path) -> io::Result<Vec<Mount>> {
    let path = without_links(path);
    // The table is read as bytes, because a pod can choose paths that are not valid UTF-8.
    let table = fs::read("/proc/self/mountinfo")?;
    let mounts = table.split(|byte| *byte == b'\n').filter_map(parse_mount);
    let mut below: Vec<Mount> = mounts.filter(|mount| mount.path.starts_with(&path)).collect();
    below.sort();
    Ok(below)
}

/// `ID PARENT DEVICE ROOT PATH OPTIONS [TAG...] - TYPE SOURCE OPTIONS`.
fn parse_mount(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ');
    let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();
    let id = text(fields.next()?).parse().ok()?;
    let device = text(fields.nth(1)?);
    let root = unescape(fields.next()?);
    let path = unescape(fields.next()?);
    let tags: Vec<String> = fields.by_ref().take_while(|field| *field != b"-").map(text).collect();
    let peer_group = tags.iter().find_map(|tag| tag.strip_prefix("shared:")?.parse().ok());
    let kind = text(fields.next()?);
    let options = text(fields.nth(1).unwrap_or_default());
    Some(Mount { path, kind, device, root, options, id, peer_group })
}

/// `\040` is a space in the kernel's tables.
fn unescape(text: &[u8]) -> PathBuf {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text;
    while let Some((&first, rest)) = bytes.split_first() {
        let octal = rest.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) if first == b'\\' => {
                out.push(byte);
                bytes = &rest[3..];
            }
            _ => {
                out.push(first);
                bytes = rest;
            }
        }
    }
    PathBuf::from(std::ffi::OsStr::from_bytes(&out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_have_path_and_type() {
        for (line, path, kind, may_hang) in [
            ("36 35 98:0 / /mnt rw,noatime master:1 - ext4 /dev/root rw", "/mnt", "ext4", false),
            ("37 35 0:4 / /a\\040b rw - nfs4 files:/ rw,vers=4.2", "/a b", "nfs4", true),
            ("38 35 0:5 / /c rw shared:1 master:2 - fuse.sshfs x rw", "/c", "fuse.sshfs", true),
        ] {
            let mount = parse_mount(line.as_bytes()).unwrap();
            assert_eq!((mount.path.to_str().unwrap(), &*mount.kind), (path, kind), "{line}");
            assert_eq!(mount.may_hang(), may_hang, "{line}");
        }
    }

    #[test]
    fn names_of_mounts_need_not_be_utf8() {
        let mount = parse_mount(b"36 35 98:0 /caf\xe9 /mnt/\xe9 rw - ext4 /dev/root rw").unwrap();
        assert_eq!((mount.path.as_os_str().as_bytes(), &*mount.kind), (&b"/mnt/\xe9"[..], "ext4"));
    }

    #[test]
    fn existing_directory_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volume");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o7777;
        create_directory(&path, Access { mode: 0o2777, group: None }).unwrap();
        assert_eq!(mode(), 0o2777);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        create_directory(&path, Access { mode: 0o2777, group: None }).unwrap();
        assert_eq!(mode(), 0o700);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
