//! Copies a tree of files with owners, modes, times, links, holes and extended attributes. Links
//! are never followed. All functions block the thread.

use std::{
    collections::{HashMap, HashSet, hash_map::Entry},
    ffi::OsStr,
    fs::{self, File, Metadata},
    hash::{DefaultHasher, Hash, Hasher},
    io,
    ops::Range,
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{
        AtFlags, CWD, FileType, Mode, OFlags, SeekFrom, Timespec, Timestamps, XattrFlags,
        lgetxattr, llistxattr, lsetxattr, mknodat, seek, syncfs, utimensat,
    },
    io::Errno,
};
use walkdir::WalkDir;

pub(super) const BLOCK: u64 = 4096;
/// The size of one read. It exceeds the kernel's limit for a list of attributes, and for a value.
const PIECE: usize = 1 << 20;
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// The beginnings of the extended attributes that mean the same on every file system.
const PORTABLE: [&[u8]; 4] = [b"security.", b"system.posix_acl_", b"trusted.", b"user."];

/// What a tree takes on ext4, and in which state it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub bytes: u64,
    pub files: u64,
    /// A digest of names, sizes and times of change. Each rename alters it, and each write once
    /// [`copy`] has read the file.
    pub state: u64,
}

/// Receives the bytes that are done, and stops the work by failing.
pub(super) type Report<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// Measures a tree. Files that pods delete meanwhile are left out.
pub(super) fn measure(root: &Path, report: Report<'_>) -> io::Result<Usage> {
    let mut usage = Usage::default();
    let mut linked = HashSet::new();
    for entry in WalkDir::new(root) {
        let measured = entry.map_err(io::Error::from).and_then(|entry| {
            let found = fs::symlink_metadata(entry.path())?;
            let mut hasher = DefaultHasher::new();
            (entry.path(), found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hasher);
            // A sum does not depend on the order in which a folder lists its files.
            usage.state = usage.state.wrapping_add(hasher.finish());
            if found.nlink() > 1 && !found.is_dir() && !linked.insert((found.dev(), found.ino())) {
                return Ok(());
            }
            usage.files += 1;
            usage.bytes += BLOCK;
            if found.is_file() {
                // The count of blocks would be too low on a file system that compresses.
                let file = open(entry.path())?;
                let mut offset = 0;
                while let Some(data) = next_data(&file, offset)? {
                    usage.bytes += (data.end - data.start).next_multiple_of(BLOCK);
                    offset = data.end;
                }
            }
            Ok(())
        });
        match measured {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome?,
        }
        report(usage.bytes)?;
    }
    Ok(usage)
}

/// Copies what is in `from` into the empty folder `to`, which gets the attributes of `from`.
pub(super) fn copy(from: &Path, to: &Path, report: Report<'_>) -> io::Result<()> {
    let mut copier = Copier {
        linked: HashMap::new(),
        synced: HashSet::new(),
        buffer: vec![0; PIECE],
        done: 0,
        report,
    };
    // A folder comes after its contents, which would change its time and inherit its ACL.
    for entry in WalkDir::new(from).contents_first(true) {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(source.strip_prefix(from).map_err(io::Error::other)?);
        copier.entry(source, &target).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot copy {}: {error}", source.display()))
        })?;
    }
    Ok(())
}

struct Copier<'a> {
    /// The first copy of each file that has several names, by its device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
    /// The devices whose file systems were synced.
    synced: HashSet<u64>,
    buffer: Vec<u8>,
    done: u64,
    report: Report<'a>,
}

impl Copier<'_> {
    fn entry(&mut self, source: &Path, target: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(source)?;
        if found.is_dir() {
            fs::create_dir_all(target)?;
            return self.attributes(source, target, &found);
        }
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        if found.nlink() > 1 {
            match self.linked.entry((found.dev(), found.ino())) {
                Entry::Occupied(first) => return fs::hard_link(first.get(), target),
                Entry::Vacant(slot) => _ = slot.insert(target.to_owned()),
            }
        }
        if found.is_file() {
            let file = open(source)?;
            // A write through a mapping changes the file's time only if its page was clean.
            if self.synced.insert(found.dev()) {
                syncfs(&file)?;
            }
            self.contents(&file, &File::create_new(target)?, found.len())?;
        } else if found.is_symlink() {
            symlink(fs::read_link(source)?, target)?;
        } else {
            let kind = FileType::from_raw_mode(found.mode());
            mknodat(CWD, target, kind, Mode::empty(), found.rdev())?;
        }
        self.attributes(source, target, &found)
    }

    fn contents(&mut self, source: &File, target: &File, length: u64) -> io::Result<()> {
        let mut offset = 0;
        while let Some(data) = next_data(source, offset)? {
            for start in data.clone().step_by(PIECE) {
                let length = (data.end - start).min(PIECE as u64);
                let piece = &mut self.buffer[..length as usize];
                source.read_exact_at(piece, start)?;
                target.write_all_at(piece, start)?;
                self.advance(length.next_multiple_of(BLOCK))?;
            }
            offset = data.end;
        }
        target.set_len(length)
    }

    /// Sets the owner first, because a change of owner clears set-ID bits and capabilities.
    fn attributes(&mut self, source: &Path, target: &Path, found: &Metadata) -> io::Result<()> {
        lchown(target, Some(found.uid()), Some(found.gid()))?;
        self.extended_attributes(source, target)?;
        if !found.is_symlink() {
            fs::set_permissions(target, fs::Permissions::from_mode(found.mode() & 0o7777))?;
        }
        let times = Timestamps {
            last_access: Timespec { tv_sec: found.atime(), tv_nsec: found.atime_nsec() },
            last_modification: Timespec { tv_sec: found.mtime(), tv_nsec: found.mtime_nsec() },
        };
        utimensat(CWD, target, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        self.advance(BLOCK)
    }

    fn extended_attributes(&mut self, source: &Path, target: &Path) -> io::Result<()> {
        let (names, rest) = self.buffer.split_at_mut(ATTRIBUTE_BYTES_MAX);
        let value = &mut rest[..ATTRIBUTE_BYTES_MAX];
        let listed = match llistxattr(source, &mut *names) {
            Err(Errno::OPNOTSUPP) => 0,
            outcome => outcome?,
        };
        for name in names[..listed].split(|byte| *byte == 0) {
            if !PORTABLE.iter().any(|beginning| name.starts_with(beginning)) {
                continue;
            }
            let name = OsStr::from_bytes(name);
            let length = lgetxattr(source, name, &mut *value)?;
            lsetxattr(target, name, &value[..length], XattrFlags::empty()).map_err(|error| {
                io::Error::other(format!("its attribute {name:?} cannot be kept: {error}"))
            })?;
        }
        Ok(())
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.done += bytes;
        (self.report)(self.done)
    }
}

/// Opens a regular file. A running pod may have put a link or a pipe in its place.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Returns the first range at or after `offset` that is not a hole.
fn next_data(file: &File, offset: u64) -> io::Result<Option<Range<u64>>> {
    let range = seek(file, SeekFrom::Data(offset))
        .and_then(|start| Ok(start..seek(file, SeekFrom::Hole(start))?));
    match range {
        Err(Errno::NXIO) => Ok(None),
        outcome => Ok(Some(outcome?).filter(|range| !range.is_empty())),
    }
}
