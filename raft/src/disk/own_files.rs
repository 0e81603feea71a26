//! Tells the store's files from those that an administrator keeps in the same directories.

use std::{fs, io, path::Path};

use super::damage;

/// The numbers of states and snapshots stay below this, so that a month such as `202601` is none.
pub(crate) const DIRECTORY_NUMBERS: u64 = 100_000;
/// The write-ahead logs of one database have numbers that are much closer than this. A month such as
/// `202601` is further away, unless the store is very old.
const LOG_DISTANCE_MAX: u64 = 100_000;
/// A log with at least this number is named after a day, such as `20260101`.
const DAY_MIN: u64 = 10_000_000;

/// Parses a number in the form that RocksDB and the store write.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|parsed| format!("{parsed:06}") == text)
}

/// Returns the name that an entry has while it is neither being written nor being deleted.
fn finished_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    [".dbtmp", ".tmp", ".trash"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

fn is_of_database(path: &Path) -> bool {
    let name = finished_name(path);
    let prefixed =
        ["LOG.old.", "MANIFEST-", "OPTIONS-"].iter().find_map(|prefix| name.strip_prefix(prefix));
    let table = [".blob", ".sst"].iter().find_map(|ending| name.strip_suffix(ending));
    let temporary = path.extension().is_some_and(|ending| ending == "dbtmp").then_some(name);
    let log = name.strip_suffix(".log").and_then(number);
    matches!(name, "CURRENT" | "IDENTITY" | "LOCK" | "LOG" | "examined")
        || prefixed.or(table).or(temporary).and_then(number).is_some()
        || log.is_some_and(|number| number < DAY_MIN)
}

/// Whether `path` is the directory of a state or a snapshot, or what is left of one.
pub(crate) fn is_database(path: &Path) -> io::Result<bool> {
    let is_numbered = number(finished_name(path)).is_some_and(|number| number < DIRECTORY_NUMBERS);
    if !is_numbered || !path.is_dir() {
        return Ok(false);
    }
    let entries = fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.is_empty() || entries.iter().any(|entry| is_of_database(&entry.path())))
}

/// Whether the store has made this entry of its folder `log` or `state`, or of a database there.
pub fn is_store_entry(path: &Path) -> io::Result<bool> {
    Ok(is_store_file(path) || is_database(path)?)
}

/// Whether the store gives this name to a file in those folders.
pub fn is_store_file(path: &Path) -> bool {
    matches!(finished_name(path), "CURRENT.new" | "SYNCED") || is_of_database(path)
}

/// Removes the files of a database, and its directory unless that has other entries.
pub(crate) fn remove_database(directory: &Path) -> io::Result<()> {
    // The store makes no links, so the files behind one are an administrator's.
    if directory.is_symlink() {
        return Ok(());
    }
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() && path.ends_with("examined") {
            fs::remove_dir_all(path)?;
        } else if path.is_file() && is_of_database(&path) {
            fs::remove_file(path)?;
        }
    }
    match fs::remove_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

/// What a database does with its write-ahead logs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnLogs {
    Written,
    /// Such logs are replaced only at a start, so their numbers can be any distance apart.
    Empty,
}

/// Refuses a foreign file that RocksDB would replay and delete as a write-ahead log. That is no
/// damage, so the member keeps its data.
pub(crate) fn check_no_foreign_log(directory: &Path, own: OwnLogs) -> io::Result<()> {
    let logs = damage::files(directory, "log");
    let number_of = |log: &Path| number(log.file_stem()?.to_str()?);
    let mut paths = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    let is_used = paths.any(|path| is_of_database(&path) && !logs.contains(&path));
    let lowest = logs.iter().filter_map(|log| number_of(log)).min();
    let first = lowest.filter(|_| is_used).unwrap_or(0);
    for log in &logs {
        let is_exempt = own == OwnLogs::Empty && is_of_database(log) && log.metadata()?.len() == 0;
        if number_of(log).is_none_or(|number| !is_exempt && number - first >= LOG_DISTANCE_MAX) {
            return Err(io::Error::other(format!(
                "{} is not a file of the store, but is named like its write-ahead logs; move it to \
                 another folder",
                log.display()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_empty_logs_of_an_old_state_are_its_own() {
        let root = tempfile::tempdir().unwrap();
        for name in ["CURRENT", "000004.log", "150001.log"] {
            fs::write(root.path().join(name), "").unwrap();
        }
        check_no_foreign_log(root.path(), OwnLogs::Empty).unwrap();
        check_no_foreign_log(root.path(), OwnLogs::Written).unwrap_err();
        fs::write(root.path().join("20260101.log"), "").unwrap();
        check_no_foreign_log(root.path(), OwnLogs::Empty).unwrap_err();
    }

    #[test]
    fn a_foreign_log_is_ignored_or_named_and_is_no_damage() {
        for (names, expected) in [
            ("notes.log notes.sst", None),
            ("CURRENT 000004.log 000009.log", None),
            ("CURRENT 20260101.log 20260104.log", None),
            ("20260101.log", Some(io::ErrorKind::Other)),
            ("CURRENT 000004.log 20260101.log", Some(io::ErrorKind::Other)),
            ("202601.log", Some(io::ErrorKind::Other)),
            ("CURRENT 000004.log 260101.log", Some(io::ErrorKind::Other)),
            ("CURRENT 000004.log 1.log", Some(io::ErrorKind::Other)),
            ("000004.log", Some(io::ErrorKind::InvalidData)),
            ("MANIFEST-20260100 20260101.log", Some(io::ErrorKind::InvalidData)),
        ] {
            let root = tempfile::tempdir().unwrap();
            for name in names.split(' ') {
                fs::write(root.path().join(name), "x").unwrap();
            }
            let checked = check_no_foreign_log(root.path(), OwnLogs::Written);
            let error = checked.and_then(|()| damage::check_current_exists(root.path())).err();
            assert_eq!(error.as_ref().map(io::Error::kind), expected, "{names}");
            let last = names.rsplit(' ').next().unwrap();
            assert!(error.is_none_or(|error| error.to_string().contains(last)), "{names}");
        }
    }
}
