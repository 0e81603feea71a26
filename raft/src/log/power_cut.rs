//! Opens a log whose end was damaged by a power failure.
//!
//! After a power failure, writes that were not synced may be missing in any order: a file may have
//! its length without its data, or a page without the one before it. RocksDB refuses such a log, or
//! skips a stretch of zeros as if nothing were missing. None of these writes was acknowledged, so
//! the log continues after the last write before the damage, as after a crash in the middle of a
//! write.
//!
//! Any other damage must not be repaired like this. The sync mark tells them apart, on a copy,
//! before anything is changed.

use std::{
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
};

use kontiki_base::fs::sync_directory;
use rocksdb::{DB, DBRecoveryMode};

use super::rocks::{columns, options};
use crate::disk::{
    damage,
    wal::{self, Damage, ScanDepth},
};

/// The directory of the copy, in the log's directory.
const SCRATCH: &str = "examined";

/// Whether RocksDB would skip something that is missing in the middle of the log.
pub(super) fn has_hole(directory: &Path) -> io::Result<bool> {
    let found = wal::first_damage(&damage::files(directory, "log"), ScanDepth::Headers)?;
    Ok(found.is_some_and(|damage| damage.is_followed))
}

/// Opens a log without its damaged end. `None` if the write-ahead log has no such damage: then the
/// cause is elsewhere.
pub(super) fn open(directory: &Path, synced: u64) -> io::Result<Option<DB>> {
    let found = wal::first_damage(&damage::files(directory, "log"), ScanDepth::Checksums)?;
    let Some(found) = found else { return Ok(None) };
    let last = examine(directory, &found)?;
    let (file, offset) = (found.file.display(), found.offset);
    if last < synced {
        return Err(damage::corrupt(format!(
            "the log is damaged in {file} at offset {offset}, after write {last}, but write \
             {synced} had been made durable"
        )));
    }
    tracing::warn!(
        "the log continues after write {last}: the data in {file} from offset {offset} on was \
         damaged by a power failure and never acknowledged"
    );
    cut(&found.file, offset)?;
    let db = DB::open_cf_descriptors(&up_to_damage(), directory, columns());
    db.map(Some).map_err(|error| damage::explain(directory, error))
}

/// RocksDB's options for a truncated log.
fn up_to_damage() -> rocksdb::Options {
    let mut options = options();
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options
}

/// The last write before the damage, determined on a copy.
fn examine(directory: &Path, found: &Damage) -> io::Result<u64> {
    let desk = directory.join(SCRATCH);
    clear(&desk)?;
    fs::create_dir(&desk)?;
    let last = copy(directory, &desk, &found.file).and_then(|copy| {
        cut(&copy, found.offset)?;
        let db = DB::open_cf_descriptors_read_only(&up_to_damage(), &desk, columns(), false);
        let db = db.map_err(|error| damage::explain(&desk, error))?;
        Ok(db.latest_sequence_number())
    });
    clear(&desk)?;
    last
}

fn clear(desk: &Path) -> io::Result<()> {
    match fs::remove_dir_all(desk) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Copies the file that will be changed, and links the others. Returns the path of the copy.
fn copy(directory: &Path, desk: &Path, changed: &Path) -> io::Result<PathBuf> {
    let target = |file: &Path| desk.join(file.file_name().unwrap_or_default());
    for entry in fs::read_dir(directory)? {
        let (path, kind) = entry.map(|entry| (entry.path(), entry.file_type()))?;
        if !kind?.is_file() || path.ends_with("LOCK") || path.ends_with("LOG") {
            continue;
        }
        if path == changed || fs::hard_link(&path, target(&path)).is_err() {
            fs::copy(&path, target(&path))?;
        }
    }
    Ok(target(changed))
}

/// Truncates a log within the header of the damaged record, durably. RocksDB then sees where it
/// ends, and uses later logs only if they continue at the same write.
fn cut(log: &Path, offset: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(log)?;
    file.set_len(offset + 1)?;
    file.sync_all()?;
    log.parent().map_or(Ok(()), sync_directory)
}
