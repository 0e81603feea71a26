//! Reports corrupt data: the file, the offset, and the remedy.
//!
//! A member with corrupt data refuses to start; while it runs, a [`CorruptionSignal`] stops it. The
//! other members hold all its data, so it is replaced.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rocksdb::ErrorKind;
use tokio::sync::watch;

use super::{table, wal};

/// The remedy, for operators.
pub(crate) const ADVICE: &str = "this member cannot be repaired from itself: the other members \
                                 let it join again while they have a quorum; without one, recover \
                                 the cluster from another member or restore a backup";

/// Converts a RocksDB error, with distinct kinds for corruption and a full disk. RocksDB does not
/// expose the errno, so a full disk is detected from the message.
pub(crate) fn io_error(error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        ErrorKind::Corruption => io::ErrorKind::InvalidData,
        ErrorKind::IOError if error.as_ref().contains("No space left on device") => {
            io::ErrorKind::StorageFull
        }
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

/// An error for corrupt data.
pub(crate) fn corrupt(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Tells that corrupt data was read while the member runs.
#[derive(Clone)]
pub(crate) struct CorruptionSignal(Arc<watch::Sender<Option<String>>>);

impl Default for CorruptionSignal {
    fn default() -> CorruptionSignal {
        CorruptionSignal(Arc::new(watch::Sender::new(None)))
    }
}

impl CorruptionSignal {
    /// Converts an error, and sends the signal if it is corruption.
    pub(crate) fn report(&self, error: rocksdb::Error) -> io::Error {
        let error = io_error(error);
        self.note(&error);
        error
    }

    /// Sends the signal if the error is corruption.
    pub(crate) fn note(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.0.send_if_modified(|signalled| signalled.replace(error.to_string()).is_none());
        }
    }

    /// The error, if the signal was sent.
    pub(crate) fn found(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits for the signal, and returns the error.
    pub(crate) async fn wait(&self) -> String {
        let mut alarm = self.0.subscribe();
        let signalled = alarm.wait_for(Option::is_some).await;
        signalled.map(|what| what.clone().unwrap_or_default()).unwrap_or_default()
    }
}

/// Explains why a database could not be opened, with the file and the offset where RocksDB does not
/// report them.
pub(crate) fn explain(directory: &Path, error: rocksdb::Error) -> io::Error {
    let missing =
        error.kind() == ErrorKind::IOError && error.as_ref().contains("No such file or directory");
    let error = io_error(error);
    if error.kind() != io::ErrorKind::InvalidData && !missing {
        return error;
    }
    let text = error.to_string();
    if text.contains("/MANIFEST-")
        && !text.contains(".sst")
        && let Some(tables) = table::damaged(directory, &files(directory, "sst"))
    {
        return corrupt(format!("{text} What is damaged is {tables}"));
    }
    if ["/MANIFEST-", ".sst", "CURRENT"].iter().any(|file| text.contains(file)) {
        return corrupt(text);
    }
    let places: Vec<String> =
        files(directory, "log").into_iter().filter_map(|log| place(&log)).collect();
    let places =
        if places.is_empty() { directory.display().to_string() } else { places.join(", ") };
    corrupt(format!("{text}, in {places}"))
}

/// The file and offset of the first damaged record of a log.
fn place(log: &Path) -> Option<String> {
    let at = wal::damaged_at(log)?;
    let bytes = fs::metadata(log).ok()?.len();
    Some(format!("{} at offset {at} of {bytes}", log.display()))
}

/// The newest write-ahead log of a database and its length.
pub(crate) fn end_of_log(directory: &Path) -> String {
    let newest = files(directory, "log").pop();
    newest.map_or_else(
        || format!("{} has no write-ahead log", directory.display()),
        |log| {
            let length = fs::metadata(&log).map_or(0, |metadata| metadata.len());
            format!("{} ends at offset {length}", log.display())
        },
    )
}

/// The files of a database with an extension, oldest first. RocksDB ignores names without a number.
pub(crate) fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let is_number = |stem: &str| stem.parse::<u64>().is_ok();
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .filter(|path| path.file_stem().and_then(|stem| stem.to_str()).is_some_and(is_number))
        .collect();
    files.sort();
    files
}

/// Refuses a database whose `CURRENT` is missing: RocksDB would start an empty one.
pub(crate) fn check_current_exists(directory: &Path) -> io::Result<()> {
    if directory.join("CURRENT").exists() {
        return Ok(());
    }
    // A member that crashed during its first start has no tables and only empty logs.
    let used = files(directory, "sst").pop().or_else(|| {
        let mut logs = files(directory, "log").into_iter();
        logs.find(|log| fs::metadata(log).is_ok_and(|metadata| metadata.len() > 0))
    });
    used.map_or(Ok(()), |file| {
        Err(corrupt(format!(
            "{} is missing, next to {}",
            directory.join("CURRENT").display(),
            file.display()
        )))
    })
}
