//! Replaces a store whose directory is a mount point, and so cannot be renamed.
//!
//! The new store is built inside that directory. One rename decides that it is used. Its parts are
//! then moved into place, which the next opening completes after a crash.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use kontiki_base::fs::sync_directory;

use super::directory;

/// The new store while it is built.
pub(crate) const BUILDING: &str = "store.recovering";
/// The new store once it is complete.
const COMPLETE: &str = "store.recovered";
/// The replaced store. Further ones get a number.
const PREVIOUS: &str = "store.previous";
/// The file that marks a store as damaged.
pub const DAMAGE_MARK: &str = "DAMAGE";
/// The entries of a store's directory that belong to its member.
pub(crate) const PARTS: [&str; 2] = ["log", "state"];

/// Whether a replacement creates an entry of this name in the store's directory.
pub fn is_replacement_entry(name: &str) -> bool {
    let numbered = name.split_once('-').filter(|(_, number)| number.parse::<u8>().is_ok());
    matches!(name, BUILDING | COMPLETE | PREVIOUS) || matches!(numbered, Some((PREVIOUS, _)))
}

/// Whether a replacement was interrupted, so that the next opening or survey completes it.
pub fn is_being_replaced(store: &Path) -> bool {
    store.join(COMPLETE).exists()
}

/// Replaces the store by the one in [`BUILDING`]. Returns where the previous one is kept.
pub(crate) fn replace(store: &Path) -> io::Result<Option<PathBuf>> {
    rename(&store.join(BUILDING), &store.join(COMPLETE))?;
    finish(store)
}

/// Completes a replacement if one has begun. Returns where the previous store is kept.
pub(crate) fn finish(store: &Path) -> io::Result<Option<PathBuf>> {
    let complete = store.join(COMPLETE);
    if !complete.try_exists()? {
        return Ok(None);
    }
    // With this mark, the next start would set the new store aside.
    if store.join(DAMAGE_MARK).try_exists()? {
        fs::remove_file(store.join(DAMAGE_MARK))?;
        sync_directory(store)?;
    }
    let previous = complete.join(PREVIOUS);
    for part in PARTS {
        if !complete.join(part).try_exists()? {
            continue;
        }
        if store.join(part).symlink_metadata().is_ok() {
            directory::create(&previous)?;
            rename(&store.join(part), &previous.join(part))?;
        }
        rename(&complete.join(part), &store.join(part))?;
    }
    let mut kept = None;
    if previous.try_exists()? {
        let target = directory::unused(&store.join(PREVIOUS))?;
        rename(&previous, &target)?;
        kept = Some(target);
    }
    fs::remove_dir_all(&complete)?;
    sync_directory(store)?;
    Ok(kept)
}

/// Renames durably, also between two directories.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_store(store: &Path, contents: &str) {
        for part in PARTS {
            fs::create_dir_all(store.join(part)).unwrap();
            fs::write(store.join(part).join("CURRENT"), contents).unwrap();
        }
    }

    fn read_store(store: &Path) -> [String; 2] {
        PARTS.map(|part| fs::read_to_string(store.join(part).join("CURRENT")).unwrap())
    }

    #[test]
    fn each_replaced_store_is_kept_and_the_new_one_is_not_marked() {
        let root = tempfile::tempdir().unwrap();
        let store = root.path();
        write_store(store, "1");
        fs::write(store.join(DAMAGE_MARK), "").unwrap();
        replace(store).unwrap_err();
        assert!(store.join(DAMAGE_MARK).exists());
        for (old, new, name) in [("1", "2", "store.previous"), ("2", "3", "store.previous-2")] {
            write_store(&store.join(BUILDING), new);
            assert_eq!(finish(store).unwrap(), None);
            assert_eq!(replace(store).unwrap(), Some(store.join(name)));
            assert_eq!(read_store(store), [new; 2]);
            assert_eq!(read_store(&store.join(name)), [old; 2]);
            assert!(is_replacement_entry(name));
        }
        assert_eq!(fs::read_dir(store).unwrap().count(), 4);
    }

    #[test]
    fn replacement_is_completed_after_a_crash_at_any_step() {
        let steps = [
            ("log", "store.recovered/store.previous/log"),
            ("store.recovered/log", "log"),
            ("state", "store.recovered/store.previous/state"),
            ("store.recovered/state", "state"),
            ("store.recovered/store.previous", "store.previous"),
        ];
        for done in 0..=steps.len() {
            let root = tempfile::tempdir().unwrap();
            let store = root.path();
            write_store(store, "old");
            write_store(&store.join(COMPLETE), "new");
            fs::create_dir(store.join(COMPLETE).join(PREVIOUS)).unwrap();
            for (from, to) in &steps[..done] {
                fs::rename(store.join(from), store.join(to)).unwrap();
            }
            fs::write(store.join(DAMAGE_MARK), "").unwrap();
            assert!(is_being_replaced(store));
            finish(store).unwrap();
            assert!(!is_being_replaced(store) && !store.join(DAMAGE_MARK).exists());
            assert_eq!(read_store(store), ["new"; 2], "{done}");
            assert_eq!(read_store(&store.join(PREVIOUS)), ["old"; 2], "{done}");
        }
    }
}
