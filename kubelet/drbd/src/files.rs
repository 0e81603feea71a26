//! The folder of a copy.
//!
//! ```text
//! data       the volume's blocks
//! metadata   DRBD's identifiers of histories, its activity log and its bitmap
//! probe      one block, for tests of the disk
//! mark       a number that rises while the copy is used, and shows whether the disk was set back
//! ```
//!
//! The file `NAME.pair` beside the folder names the pair of nodes that the copy has last joined. It
//! outlasts the folder, because it shows that the other node of an older record is out of date.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    num::NonZeroU64,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Mutex,
};

use rustix::fs::{FallocateFlags, IFlags, fallocate, ioctl_getflags, ioctl_setflags};

use crate::{Error, error::cannot, module};

const MIB: u64 = 1 << 20;
const PROBE: [u8; 4096] = [0; 4096];
/// A bit of the bitmap stands for 4 KiB.
const BYTES_PER_BITMAP_BYTE: u64 = 8 * 4096;

/// Two copies must not count on the same free space.
static ALLOCATING: Mutex<()> = Mutex::new(());

pub(crate) type CheckRoom = fn(&Path, u64) -> io::Result<()>;

/// What new files claim about their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// The data is the volume's. Copies of a new volume are all zeros and have the same number, so
    /// they need no first resynchronisation.
    Begins(NonZeroU64),
    /// The data has to come from the peer.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Files(PathBuf);

impl Files {
    pub fn new(directory: PathBuf) -> Files {
        Files(directory)
    }

    pub fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    pub(crate) fn metadata(&self) -> PathBuf {
        self.0.join("metadata")
    }

    /// Makes the folder unless it exists. It gets its name only when it is complete. `check_room`
    /// fails unless a directory has room for so many bytes.
    pub fn ensure(&self, size: u64, history: History, check_room: CheckRoom) -> Result<(), Error> {
        let failed = || cannot(format!("make a copy of {size} bytes in {}", self.0.display()));
        if self.0.try_exists().map_err(failed())? {
            return Ok(());
        }
        self.make(history, |next| {
            let _allocating = ALLOCATING.lock();
            check_room(&next.0, size)?;
            allocate(&next.data(), size)
        })
    }

    /// Makes the folder with the image of a local volume as its data, and then removes the image's
    /// name. An interrupted call can be repeated. The copy's history is named after its `pair`.
    pub fn take_image(
        &self,
        image: &Path,
        pair: NonZeroU64,
        check_room: CheckRoom,
    ) -> Result<(), Error> {
        let failed = || cannot(format!("make {} a copy", image.display()));
        if !self.data().try_exists().map_err(failed())? {
            // An administrator may have moved the data back, and left the rest.
            self.remove()?;
            self.make(History::Begins(pair), |next| {
                fs::hard_link(image, next.data())?;
                reserve_all(&next.data(), check_room)
            })?;
        }
        let check = || {
            if fs::metadata(image)?.ino() != fs::metadata(self.data())?.ino() {
                let folder = self.0.display();
                return Err(io::Error::other(format!("{folder} has other data; move it away")));
            }
            Ok(())
        };
        check().map_err(failed())?;
        // Once the image's name is gone, only the pair tells this data from that of an earlier copy.
        self.set_pair(pair.get())?;
        fs::remove_file(image).map_err(failed())?;
        kontiki_base::fs::sync_directory(&image.with_file_name("")).map_err(failed())
    }

    fn make(
        &self,
        history: History,
        make_data: impl FnOnce(&Files) -> io::Result<()>,
    ) -> Result<(), Error> {
        let failed = || cannot(format!("make a copy in {}", self.0.display()));
        let next = Files(self.0.with_added_extension("next"));
        let allocate_all = || {
            remove_folder(&next.0)?;
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&next.0)?;
            make_data(&next)?;
            let size = fs::metadata(next.data())?.len();
            allocate(&next.metadata(), metadata_size(size))?;
            allocate(&next.0.join("probe"), PROBE.len() as u64)?;
            // The folders above may be new as well.
            next.0.ancestors().take(4).try_for_each(kontiki_base::fs::sync_directory)?;
            Ok(size)
        };
        let filled = allocate_all().map_err(failed()).and_then(|size| next.label(size, history));
        if filled.is_err() {
            // A failed allocation keeps what it has got, which may be the rest of the disk.
            let _ = remove_folder(&next.0);
        }
        filled?;
        kontiki_base::fs::rename(&next.0, &self.0).map_err(failed())
    }

    /// Makes an earlier copy one whose data has to come from the peer. Until that arrives, the data
    /// stays as it is, since it may be the only fallback.
    pub fn forget_history(&self) -> Result<(), Error> {
        let exists = self.0.try_exists().map_err(cannot(format!("find {}", self.0.display())))?;
        if exists { self.change_metadata(&["create-md"]) } else { Ok(()) }
    }

    /// Adds zeros to the data. The metadata grows first, because DRBD attaches no data without a
    /// bitmap for all of it.
    pub(crate) fn enlarge(&self, size: u64, check_room: CheckRoom) -> Result<(), Error> {
        let enlarge = || {
            let _allocating = ALLOCATING.lock();
            let missing = size.saturating_sub(fs::metadata(self.data())?.len());
            if missing > 0 {
                check_room(&self.0, missing)?;
            }
            extend(&self.metadata(), metadata_size(size))?;
            extend(&self.data(), size)
        };
        enlarge().map_err(cannot(format!("grow {} to {size} bytes", self.0.display())))
    }

    /// Returns the pair that the copy has last joined. One that cannot be read is no record's.
    pub fn pair(&self) -> u64 {
        match fs::read_to_string(self.pair_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            read => read.ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX),
        }
    }

    pub fn set_pair(&self, pair: u64) -> Result<(), Error> {
        let file = self.pair_file();
        let written = kontiki_base::fs::write_atomic(&file, pair.to_string(), 0o600);
        written.map_err(cannot(format!("write {}", file.display())))
    }

    /// Returns the mark, which is 0 if the copy has none.
    pub fn mark(&self) -> Result<u64, Error> {
        let file = self.0.join("mark");
        let read = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            read => read.map(|text| text.parse().unwrap_or(0)),
        };
        read.map_err(cannot(format!("read {}", file.display())))
    }

    pub fn set_mark(&self, mark: u64) -> Result<(), Error> {
        let file = self.0.join("mark");
        let written = kontiki_base::fs::write_atomic(&file, mark.to_string(), 0o600);
        written.map_err(cannot(format!("write {}", file.display())))
    }

    pub fn forget_pair(&self) -> Result<(), Error> {
        let file = self.pair_file();
        match fs::remove_file(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(cannot(format!("remove {}", file.display()))),
        }
    }

    fn pair_file(&self) -> PathBuf {
        self.0.with_added_extension("pair")
    }

    fn label(&self, size: u64, history: History) -> Result<(), Error> {
        self.change_metadata(&["create-md"])?;
        let History::Begins(number) = history else { return Ok(()) };
        // The lowest bit marks a primary, and small numbers have special meanings. The two flags
        // say that the data is consistent and up to date.
        let identifier = (number.get() | 1 << 63) & !1;
        self.change_metadata(&["set-gi", &format!("{identifier:016X}:0:0:0:1:1")])?;
        // The metadata begins with the size that the copies have agreed on, in sectors. DRBD takes
        // all blocks beyond it for different.
        let metadata = File::options().write(true).open(self.metadata());
        let written = metadata.and_then(|file| file.write_all_at(&(size / 512).to_be_bytes(), 0));
        written.map_err(cannot(format!("write {}", self.metadata().display())))
    }

    /// Marks the places that were being written at a crash. DRBD attaches no disk without this.
    pub(crate) fn apply_activity_log(&self) -> Result<(), Error> {
        self.change_metadata(&["apply-al"])
    }

    fn change_metadata(&self, command: &[&str]) -> Result<(), Error> {
        let file = self.metadata();
        let mut arguments = Vec::from(["--force", "-", "v08"].map(OsStr::new));
        arguments.extend([file.as_os_str(), OsStr::new("flex-external")]);
        arguments.extend(command.iter().map(OsStr::new));
        module::run("drbdmeta", &arguments)
    }

    /// Writes a block to the disk.
    pub fn test_disk(&self) -> Result<(), Error> {
        let path = self.0.join("probe");
        let written = File::options().write(true).open(&path).and_then(|probe| {
            probe.write_all_at(&PROBE, 0)?;
            probe.sync_data()
        });
        written.map_err(cannot(format!("write {}", path.display())))
    }

    pub fn remove(&self) -> Result<(), Error> {
        let failed = || cannot(format!("remove {}", self.0.display()));
        // An interrupted removal must not leave a folder that looks complete.
        let next = self.0.with_added_extension("next");
        remove_folder(&next).map_err(failed())?;
        match kontiki_base::fs::rename(&self.0, &next) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.and_then(|()| remove_folder(&next)).map_err(failed()),
        }
    }
}

/// Makes a file whose space is reserved and whose writes are synchronous.
fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    reserve(&file, size)
}

fn reserve(file: &File, size: u64) -> io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, size)?;
    ioctl_setflags(file, ioctl_getflags(file)? | IFlags::SYNC)?;
    file.sync_all()
}

/// Gives a sparse image all its blocks, and none that a snapshot has too.
fn reserve_all(path: &Path, check_room: CheckRoom) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let found = file.metadata()?;
    let _allocating = ALLOCATING.lock();
    check_room(&path.with_file_name(""), found.len().saturating_sub(found.blocks() * 512))?;
    match fallocate(&file, FallocateFlags::UNSHARE_RANGE, 0, found.len()) {
        // ext4 shares no blocks.
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => reserve(&file, found.len()),
        Err(error) => Err(error.into()),
    }
}

fn extend(path: &Path, size: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let old_size = file.metadata()?.len();
    if old_size >= size {
        return Ok(());
    }
    let reserved = fallocate(&file, FallocateFlags::KEEP_SIZE, old_size, size - old_size);
    // After a failure this frees what the allocation has got, which may be the rest of the disk.
    file.set_len(if reserved.is_ok() { size } else { old_size })?;
    reserved?;
    file.sync_all()
}

/// The first MiB has room for the identifiers and the activity log.
fn metadata_size(data_size: u64) -> u64 {
    (data_size / BYTES_PER_BITMAP_BYTE).next_multiple_of(4096) + MIB
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_that_does_not_fit_leaves_nothing_and_an_existing_one_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let files = Files::new(root.path().join("pvc-1"));
        let no_room: CheckRoom = |_, _| Err(io::ErrorKind::StorageFull.into());
        let error = files.ensure(MIB, History::Unknown, no_room).unwrap_err();
        assert!(error.to_string().contains("make a copy in"), "{error}");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);

        fs::create_dir(&files.0).unwrap();
        fs::write(files.data(), "rows").unwrap();
        files.ensure(MIB, History::Unknown, no_room).unwrap();
        assert_eq!(files.mark().unwrap(), 0);
        files.set_mark(7).unwrap();
        assert_eq!(files.mark().unwrap(), 7);
        assert_eq!(fs::read_to_string(files.data()).unwrap(), "rows");
        files.remove().unwrap();
        files.remove().unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn pair_is_noted_only_if_the_copy_has_the_images_data() {
        let root = tempfile::tempdir().unwrap();
        let files = Files::new(root.path().join("pvc-1"));
        let image = root.path().join("pvc-1.img");
        let take = || files.take_image(&image, NonZeroU64::MIN, |_, _| Ok(()));
        fs::create_dir(&files.0).unwrap();
        fs::write(files.data(), "older").unwrap();
        fs::write(&image, "newer").unwrap();
        assert!(take().is_err() && image.exists() && files.pair() == 0);

        fs::remove_file(files.data()).unwrap();
        fs::hard_link(&image, files.data()).unwrap();
        take().unwrap();
        assert!(!image.exists() && files.pair() == 1);
    }
}
