//! Reads the folder, and notices changes by the metadata of its files.
//!
//! The folder is polled, because notifications miss mounts, network file systems and the targets of
//! links.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow, ensure};

use crate::document::{self, Document, ParsedFile};

/// These limits bound the work of a poll, the memory of a server and the size of the ledger.
const ENTRIES_MAX: usize = 2000;
const DEPTH_MAX: usize = 8;
const BYTES_MAX: u64 = 64 << 20;
const OBJECTS_MAX: usize = 2000;

/// The name that stands for the folder itself in lists of its files.
const ROOT: &str = ".";
/// The marker file that declares a folder intentionally empty.
const KEEP: &str = ".keep";

/// The type of an entry in the folder.
#[derive(Clone, PartialEq, Eq)]
enum Entry {
    File {
        inode: u64,
        bytes: u64,
        changed: (i64, i64),
    },
    /// A dangling link, or a folder with no manifest or marker below it. The cause may be a missing
    /// mount, or a clone or copy that has only just begun.
    Vacant,
    Unreadable(String),
}

type Listing = BTreeMap<PathBuf, Entry>;

pub(crate) struct File {
    pub(crate) contents: Result<ParsedFile>,
    /// The last text that was valid.
    text: String,
    /// The entry as it was when the file was read. `None` after an I/O error, so that the read is
    /// retried even if the file does not change.
    entry: Option<Entry>,
}

#[derive(Default)]
pub(crate) struct Folder {
    root: PathBuf,
    seen: Listing,
    /// Whether `files` is up to date with the listing in `seen`.
    is_read: bool,
    /// The files, by their paths below the folder.
    pub(crate) files: BTreeMap<String, File>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poll {
    Unchanged,
    /// The folder differs from the last poll, so a program may still be writing.
    Changing,
    Changed,
}

impl Folder {
    pub(crate) fn new(root: PathBuf) -> Folder {
        Folder { root, ..Folder::default() }
    }

    /// Reads the changed files once two polls in a row have found the same listing. This function
    /// blocks.
    pub(crate) fn poll(&mut self) -> Poll {
        if self.differs() {
            return Poll::Changing;
        }
        let has_read = self.read_files();
        if !has_read && self.is_read {
            return Poll::Unchanged;
        }
        if self.differs() {
            return Poll::Changing;
        }
        self.is_read = true;
        Poll::Changed
    }

    fn differs(&mut self) -> bool {
        let mut walk = Walk { root: &self.root, listing: Listing::new(), entries: 0, bytes: 0 };
        let listing = match walk.visit(Path::new("")) {
            Ok(_) => walk.listing,
            Err(limit) => Listing::from([(PathBuf::new(), Entry::Unreadable(limit.to_string()))]),
        };
        let differs = std::mem::replace(&mut self.seen, listing) != self.seen;
        self.is_read &= !differs;
        differs
    }

    /// Reads the changed files, and returns whether there were any.
    fn read_files(&mut self) -> bool {
        let mut known = std::mem::take(&mut self.files);
        let mut has_read = false;
        let mut room = OBJECTS_MAX;
        for (path, entry) in self.seen.iter().filter(|(_, entry)| **entry != Entry::Vacant) {
            let name = if path == Path::new("") { ROOT.into() } else { path.to_string_lossy() };
            let mut file = match known.remove(&*name) {
                Some(file) if file.entry.as_ref() == Some(entry) => file,
                former => {
                    let former = former.map(|file| file.text).unwrap_or_default();
                    let file = File::read(&self.root.join(path), entry, former);
                    has_read |= file.entry.is_some();
                    file
                }
            };
            let count = file.contents.as_ref().map_or(0, |contents| contents.documents.len());
            if let Some(left) = room.checked_sub(count) {
                room = left;
            } else {
                file.contents = Err(anyhow!(
                    "the folder has more than {OBJECTS_MAX} objects; remove some and touch this file"
                ));
            }
            self.files.insert(name.into_owned(), file);
        }
        has_read
    }

    /// Marks a file as invalid if it has different versions of one object. Call this after
    /// discovery has removed the namespace from the ids of cluster-scoped objects.
    pub(crate) fn refuse_duplicates(&mut self) {
        for file in self.files.values_mut() {
            let Ok(ParsedFile { documents, .. }) = &file.contents else { continue };
            let last = BTreeMap::from_iter(
                documents.iter().map(|document| (&document.id, &document.digest)),
            );
            if let Some(first) =
                documents.iter().find(|document| *last[&document.id] != document.digest)
            {
                file.contents = Err(anyhow!("it has two versions of {}; remove one", first.id));
            }
        }
    }

    /// Returns whether a missing file may be only temporarily invisible, rather than deleted.
    pub(crate) fn may_hide(&self, name: &str) -> bool {
        let mut parents = Path::new(name).ancestors().skip(1);
        parents.any(|parent| self.seen.contains_key(parent))
    }

    /// Returns all documents with their file names, ordered by file name.
    pub(crate) fn documents(&mut self) -> impl Iterator<Item = (&str, &mut Document)> {
        self.files.iter_mut().flat_map(|(name, file)| {
            let documents =
                file.contents.iter_mut().flat_map(|contents| contents.documents.iter_mut());
            documents.map(|document| (name.as_str(), document))
        })
    }
}

impl File {
    fn read(path: &Path, entry: &Entry, mut text: String) -> File {
        let read = match entry {
            Entry::Unreadable(reason) => Err(anyhow!("{reason}")),
            _ => kontiki_files::text::read(path),
        };
        let is_final = !read.as_ref().is_err_and(|error| error.is::<io::Error>());
        let contents = read.and_then(|new| {
            let lost = text.strip_prefix(&new).unwrap_or_default();
            ensure!(
                lost.trim().is_empty() || new.is_empty() || new.ends_with('\n'),
                "it looks cut off within a line; if it is complete, end it with a line break"
            );
            let contents = document::parse(&new)?;
            if !contents.documents.is_empty() {
                text = new;
            }
            Ok(contents)
        });
        File { contents, text, entry: is_final.then(|| entry.clone()) }
    }
}

struct Walk<'a> {
    root: &'a Path,
    listing: Listing,
    entries: usize,
    bytes: u64,
}

impl Walk<'_> {
    /// Adds a path to the listing, following links. Returns `false` if the path is vacant or an
    /// ignored file. Fails only if a limit is exceeded.
    fn visit(&mut self, path: &Path) -> Result<bool> {
        let full = self.root.join(path);
        let depth = path.components().count();
        ensure!(depth <= DEPTH_MAX, "{} is nested too deeply, or a loop of links", path.display());
        let extension = path.extension().unwrap_or_default();
        let is_manifest =
            ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known));
        let unreadable =
            |error| Entry::Unreadable(format!("cannot read {}: {error}", full.display()));
        let entry = match fs::metadata(&full) {
            Ok(metadata) if metadata.is_dir() => match names(&full) {
                Ok(names) if self.visit_all(path, &names)? => return Ok(true),
                Ok(_) => Entry::Vacant,
                Err(error) => unreadable(error),
            },
            // A clone or copy may write other files, such as a README, before the first manifest.
            Ok(_) if !is_manifest => return Ok(false),
            Ok(metadata) if metadata.is_file() => {
                self.bytes = self.bytes.saturating_add(metadata.len());
                ensure!(
                    self.bytes <= BYTES_MAX,
                    "the files have more than {} MiB",
                    BYTES_MAX >> 20
                );
                let changed = (metadata.ctime(), metadata.ctime_nsec());
                Entry::File { inode: metadata.ino(), bytes: metadata.len(), changed }
            }
            // Reading a pipe would never end.
            Ok(_) => Entry::Unreadable("it is no regular file".to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_manifest => Entry::Vacant,
            Err(error) => unreadable(error),
        };
        let has_contents = entry != Entry::Vacant;
        self.listing.insert(path.to_owned(), entry);
        Ok(has_contents)
    }

    fn visit_all(&mut self, folder: &Path, names: &[PathBuf]) -> Result<bool> {
        self.entries += names.len();
        ensure!(self.entries <= ENTRIES_MAX, "it has more than {ENTRIES_MAX} files and folders");
        let mut has_contents = names.iter().any(|name| name == Path::new(KEEP));
        for name in names.iter().filter(|name| !name.to_string_lossy().starts_with('.')) {
            has_contents |= self.visit(&folder.join(name))?;
        }
        Ok(has_contents)
    }
}

/// Lists a folder without `lost+found`, so that a new file system counts as empty.
fn names(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let names =
        fs::read_dir(folder)?.map(|entry| entry.map(|entry| PathBuf::from(entry.file_name())));
    let names = names.filter(|name| !name.as_ref().is_ok_and(|name| name.ends_with("lost+found")));
    names.take(ENTRIES_MAX + 1).collect()
}
