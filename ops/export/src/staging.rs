//! The private folder in which an export is made, beside the place where it will appear.
//!
//! ```text
//! NAME.kontiki-partial/scratch/   the unpacked backup, and other plaintext
//! NAME.kontiki-partial/result/    becomes NAME
//! ```
//!
//! An encrypted export has its scratch folder elsewhere, so that no plaintext reaches its medium.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::fs::PRIVATE;
use kontiki_command::output::Output;
use rustix::{
    fs::{CWD, Mode, OFlags, RenameFlags, renameat_with},
    io::Errno,
};
use tempfile::TempDir;

/// A folder that is removed on drop. After a kill, the next export to the same place removes it.
pub(crate) struct Staging {
    target: PathBuf,
    root: PathBuf,
    separate_scratch: Option<TempDir>,
    _lock: File,
}

impl Staging {
    pub(crate) fn new(target: &Path) -> Result<Staging> {
        let shown = target.display();
        ensure!(
            fs::symlink_metadata(target).is_err(),
            "{shown} exists already; an export never replaces files"
        );
        let root = target.with_added_extension("kontiki-partial");
        let lock = lock(&root).with_context(|| format!("cannot use {}", root.display()))?;
        let staging =
            Staging { target: target.to_owned(), root, separate_scratch: None, _lock: lock };
        for folder in [staging.scratch(), staging.result()] {
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            create_folder(&folder)?;
        }
        Ok(staging)
    }

    /// Makes a new private folder in `parent` the scratch folder.
    pub(crate) fn keep_plaintext_in(&mut self, parent: &Path) -> Result<()> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("kontiki-export-").permissions(Permissions::from_mode(0o700));
        let folder = builder.tempdir_in(parent).with_context(|| {
            format!("cannot create a folder in {}; set TMPDIR to another", parent.display())
        })?;
        self.separate_scratch = Some(folder);
        Ok(())
    }

    pub(crate) fn scratch(&self) -> PathBuf {
        match &self.separate_scratch {
            Some(folder) => folder.path().to_owned(),
            None => self.root.join("scratch"),
        }
    }

    pub(crate) fn result(&self) -> PathBuf {
        self.root.join("result")
    }

    /// Gives the result its name, once all of it is on the disk.
    pub(crate) fn publish(self) -> Result<()> {
        let result = self.result();
        kontiki_files::sync_tree(&result)?;
        let renamed = match renameat_with(CWD, &result, CWD, &self.target, RenameFlags::NOREPLACE) {
            // NFS lacks the flag. Without it, a folder can replace only an empty folder.
            Err(Errno::INVAL) => fs::rename(&result, &self.target),
            outcome => outcome.map_err(io::Error::from),
        };
        renamed.with_context(|| format!("cannot create {}", self.target.display()))?;
        Ok(kontiki_base::fs::sync_directory(&self.root.join(".."))?)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.root) {
            Output.note(&format!("Delete {}, which has secrets: {error}.", self.root.display()));
        }
    }
}

/// Creates or opens a folder that no other user can reach and no other export uses.
fn lock(folder: &Path) -> Result<File> {
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        outcome => outcome?,
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = File::from(rustix::fs::open(folder, flags, Mode::empty())?);
    let found = opened.metadata()?;
    let is_private = found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o77 == 0;
    ensure!(is_private, "other users have access to it; remove it, or choose another place");
    opened.try_lock().ok().context("another export uses it")?;
    Ok(opened)
}

pub(crate) fn create_folder(path: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

/// Creates a private file with the folders above it.
pub(crate) fn create_file(path: &Path) -> Result<File> {
    create_folder(path.parent().context("a file needs a folder")?)?;
    let created = File::options().read(true).write(true).create_new(true).mode(PRIVATE).open(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

pub(crate) fn write_file(path: &Path, text: &str) -> Result<()> {
    let written = create_file(path)?.write_all(text.as_bytes());
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn refusal(target: &Path) -> String {
        format!("{:#}", Staging::new(target).err().unwrap())
    }

    #[test]
    fn a_result_appears_whole_and_replaces_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("out");
        let left = parent.path().join("out.kontiki-partial/result/left");
        write_file(&left, "of a killed export").unwrap();
        let staging = Staging::new(&target).unwrap();
        assert!(!left.exists());
        assert!(refusal(&target).contains("another export"));
        write_file(&staging.result().join("file"), "").unwrap();
        fs::create_dir(&target).unwrap();
        assert!(staging.publish().is_err());
        assert!(refusal(&target).contains("exists already"));
        fs::remove_dir(&target).unwrap();

        Staging::new(&parent.path().join("out/")).unwrap().publish().unwrap();
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
        assert!(target.is_dir());
    }

    #[test]
    fn plaintext_can_stay_off_the_medium_of_the_result() {
        let medium = tempfile::tempdir().unwrap();
        let local = tempfile::tempdir().unwrap();
        let mut staging = Staging::new(&medium.path().join("out")).unwrap();
        staging.keep_plaintext_in(local.path()).unwrap();
        let scratch = staging.scratch();
        assert!(scratch.starts_with(local.path()));
        assert_eq!(fs::metadata(&scratch).unwrap().mode() & 0o777, 0o700);
        write_file(&scratch.join("ca.key"), "secret").unwrap();
        staging.publish().unwrap();
        assert!(!scratch.exists());
    }

    #[test]
    fn a_folder_that_others_can_reach_is_not_used() {
        let parent = tempfile::tempdir().unwrap();
        let open = parent.path().join("a.kontiki-partial");
        fs::create_dir(&open).unwrap();
        fs::set_permissions(&open, Permissions::from_mode(0o755)).unwrap();
        symlink(parent.path(), parent.path().join("b.kontiki-partial")).unwrap();
        assert!(refusal(&parent.path().join("a")).contains("other users"));
        assert!(refusal(&parent.path().join("b")).contains("cannot use"));
        assert!(open.exists());
    }
}
