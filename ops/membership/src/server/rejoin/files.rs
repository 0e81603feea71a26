//! Moves the files of a damaged store to `store.damaged`, which keeps only the most recent damaged
//! store.
//!
//! The store's directories may be mount points, so only their contents are moved. The marker file
//! is moved last. It lives inside the store, so that recovering or restoring the store clears it.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use anyhow::{Context, Result};
use kontiki_base::fs::sync_directory;

const STORE: &str = "store";
const KEPT: &str = "store.damaged";
/// The marker file, which describes the damage.
const MARK: &str = kontiki_raft::DAMAGE_MARK;

pub(super) fn is_marked(data: &Path) -> bool {
    let store = data.join(STORE);
    // During a replacement the mark is that of the previous store, and the next opening removes it.
    store.join(MARK).exists() && !kontiki_raft::is_being_replaced(&store)
}

/// Deletes the previous `store.damaged`.
pub(super) fn delete_kept(data: &Path) -> Result<()> {
    let kept = data.join(KEPT);
    if kept.exists() {
        fs::remove_dir_all(&kept).with_context(|| format!("cannot delete {}", kept.display()))?;
    }
    Ok(())
}

/// Marks the store as damaged.
pub(super) fn mark(data: &Path, damage: &str) -> Result<()> {
    kontiki_files::create_private_directory(&data.join(STORE))?;
    kontiki_files::write_private(&data.join(STORE).join(MARK), &format!("{damage}\n"))
}

/// Moves a marked store's files to `store.damaged`. Safe to repeat after a crash.
pub(super) fn set_aside(data: &Path) -> Result<()> {
    // A disk that was mounted since the caller looked hides the mark.
    if !is_marked(data) {
        return Ok(());
    }
    let store = data.join(STORE);
    let kept = data.join(KEPT);
    let all = || -> io::Result<()> {
        for part in ["log", "state"].into_iter().filter(|part| store.join(part).is_dir()) {
            move_contents(&store.join(part), &kept.join(part))?;
        }
        fs::create_dir_all(&kept)?;
        move_file(&store.join(MARK), &kept.join(MARK))?;
        sync_directory(&kept)?;
        sync_directory(&store)
    };
    all().with_context(|| format!("cannot move the damaged store to {}", kept.display()))?;
    tracing::warn!("the files of the damaged store are kept in {}", kept.display());
    Ok(())
}

/// Moves the store's own files. Others stay, because the next damage deletes what was moved.
fn move_contents(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if !kontiki_raft::is_store_entry(&source)? {
            continue;
        }
        if !entry.file_type()?.is_dir() {
            move_file(&source, &target)?;
            continue;
        }
        move_contents(&source, &target)?;
        if fs::read_dir(&source)?.next().is_none() {
            fs::remove_dir(&source)?;
        }
    }
    sync_directory(to)?;
    sync_directory(from)
}

fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            // A failed copy is only logged, because a bad block or a full disk must not prevent the
            // rejoin.
            if let Err(error) = fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()) {
                tracing::warn!("cannot keep all of {}: {error}", from.display());
                if error.kind() == io::ErrorKind::StorageFull {
                    let _ = fs::remove_file(to);
                }
            }
            fs::remove_file(from)
        }
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_is_completed_and_only_the_last_damage_is_kept() {
        let data = tempfile::tempdir().unwrap();
        let path = |name: &str| data.path().join(name);
        let write = |name: &str| {
            fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            fs::write(path(name), "x").unwrap();
        };
        write("store.damaged/log/earlier");
        write("store/log/SYNCED");
        write("store/state/000001/000007.sst");
        write("store/log/notes.txt");
        write("store/state/photos/LOG");
        delete_kept(data.path()).unwrap();
        mark(data.path(), "a checksum differs").unwrap();
        fs::create_dir(path("store/store.recovered")).unwrap();
        assert!(!is_marked(data.path()));
        fs::remove_dir(path("store/store.recovered")).unwrap();
        write("store.damaged/log/moved");
        assert!(is_marked(data.path()));
        set_aside(data.path()).unwrap();
        assert!(!is_marked(data.path()) && !path("store.damaged/log/earlier").exists());
        for kept in ["log/SYNCED", "log/moved", "state/000001/000007.sst", MARK] {
            assert!(path(KEPT).join(kept).exists(), "{kept}");
        }
        for (folder, foreign) in [("store/log", "notes.txt"), ("store/state", "photos/LOG")] {
            assert_eq!(fs::read_dir(path(folder)).unwrap().count(), 1, "{folder}");
            assert!(path(folder).join(foreign).exists(), "{foreign}");
        }
    }
}
