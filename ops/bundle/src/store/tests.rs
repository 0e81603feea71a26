//! Upgrades, rollbacks and crashes, with scripts as programs.

use std::{os::unix::fs::MetadataExt, sync::Mutex};

use super::*;
use crate::payload::tests::{binary, read};

fn install(store: &Store, runc: &str) -> Result<()> {
    // A process forked by a concurrent test would inherit the new files open for writing, and
    // executing them would fail with ETXTBSY.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let runc = format!("#!/bin/sh\n{runc}");
    let files = [("bin/containerd", "#!/bin/sh\n"), ("bin/runc", &runc), ("client/kubectl", "")];
    store.install(&read(&binary(&files))?.unwrap())
}

/// Returns the last line of the current runc script and the number of directory entries.
fn state(store: &Store) -> String {
    let runc = fs::read_to_string(store.current().join("bin/runc")).unwrap();
    let entries = fs::read_dir(&store.directory).unwrap().count();
    format!("{} of {entries}", runc.lines().last().unwrap())
}

#[test]
fn the_previous_version_is_kept_and_older_ones_are_removed() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::new(data.path());
    install(&store, "echo a").unwrap();
    assert!(!store.current().join("client").exists());
    let first = File::open(store.current().join("bin/runc")).unwrap();
    for (runc, entries, links_of_first) in
        [("a", 2, 1), ("b", 4, 1), ("b", 4, 1), ("a", 4, 1), ("c", 4, 1), ("d", 4, 0)]
    {
        install(&store, &format!("echo {runc}")).unwrap();
        assert_eq!(state(&store), format!("echo {runc} of {entries}"));
        assert_eq!(first.metadata().unwrap().nlink(), links_of_first);
    }
}

#[test]
fn a_runc_that_does_not_run_never_becomes_current() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::new(data.path());
    install(&store, "echo a").unwrap();
    let error = format!("{:#}", install(&store, "echo no glibc >&2; exit 1").unwrap_err());
    assert!(error.ends_with("runc does not run here: no glibc"), "{error}");
    assert_eq!(state(&store), "echo a of 2");
}

#[test]
fn the_remains_of_a_crash_and_damaged_files_are_replaced() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::new(data.path());
    fs::create_dir_all(store.directory.join("partial/bin/runc")).unwrap();
    install(&store, "echo a").unwrap();
    fs::write(store.current().join("bin/runc"), "").unwrap();
    symlink(CURRENT, store.directory.join(PARTIAL)).unwrap();
    install(&store, "echo a").unwrap();
    assert_eq!(state(&store), "echo a of 2");
}

#[test]
fn a_folder_that_no_search_path_can_name_is_refused() {
    let parent = tempfile::tempdir().unwrap();
    let error = install(&Store::new(&parent.path().join("a:b")), "").unwrap_err();
    assert!(format!("{error:#}").contains("without ':'"), "{error:#}");
}
