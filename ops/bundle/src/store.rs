//! The unpacked programs in the data directory.
//!
//! ```text
//! programs/VERSION    the files of one payload; it gets this name when they are on the disk
//! programs/current    a link to the version in use
//! programs/previous   a link to the one before, so that going back needs no free space
//! ```
//!
//! Programs are always referenced through the `current` symlink. A running pod's shim therefore
//! calls the upgraded runc, and the paths that containerd has stored stay valid when an old version
//! is removed.

#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::{OpenOptionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Error, Result, ensure};
use kontiki_base::fs::{rename, sync_directory};
use rustix::fs::{StatVfsMountFlags, statvfs};

use crate::payload::{Entry, Payload};

const CURRENT: &str = "current";
const PREVIOUS: &str = "previous";
const PARTIAL: &str = "partial";
/// The programs that are test-run first, because running pods depend on them as soon as they are
/// current.
const TRIED_FIRST: [&str; 2] = ["bin/containerd", "bin/runc"];

pub(crate) struct Store {
    directory: PathBuf,
}

impl Store {
    pub(crate) fn new(data_dir: &Path) -> Store {
        let directory = data_dir.join(crate::DIRECTORY);
        Store { directory: std::path::absolute(&directory).unwrap_or(directory) }
    }

    pub(crate) fn current(&self) -> PathBuf {
        self.directory.join(CURRENT)
    }

    /// Unpacks a payload, unless it is already current and complete. A failure keeps the current
    /// version.
    pub(crate) fn install(&self, payload: &Payload) -> Result<()> {
        let installed = self.switch_to(payload);
        self.remove_unused();
        installed.map_err(|error| self.explain(error, payload))
    }

    fn switch_to(&self, payload: &Payload) -> Result<()> {
        ensure!(
            !self.directory.as_os_str().as_encoded_bytes().contains(&b':'),
            "choose a --data-dir without ':', which cannot be part of a PATH"
        );
        fs::create_dir_all(&self.directory)?;
        ensure!(
            !statvfs(&self.directory)?.f_flag.contains(StatVfsMountFlags::NOEXEC),
            "its file system is mounted with noexec; mount one with exec there, or choose another \
             --data-dir"
        );
        let name = Path::new(&payload.digest[..16]);
        let version = self.directory.join(name);
        let is_whole = |entry: &Entry| {
            fs::metadata(version.join(&entry.path)).is_ok_and(|file| file.len() == entry.size)
        };
        if !node_files(payload).all(is_whole) {
            self.remove_unused();
            self.unpack(payload, &version)?;
            tracing::info!("unpacked the bundled programs to {}", version.display());
        }
        let before = fs::read_link(self.current()).ok();
        if before.as_deref() == Some(name) {
            return Ok(());
        }
        TRIED_FIRST.iter().try_for_each(|path| try_program(&version.join(path)))?;
        if let Some(before) = before {
            self.link(PREVIOUS, &before)?;
        }
        Ok(self.link(CURRENT, name)?)
    }

    fn unpack(&self, payload: &Payload, version: &Path) -> Result<()> {
        let partial = self.directory.join(PARTIAL);
        for entry in node_files(payload) {
            let path = partial.join(&entry.path);
            fs::create_dir_all(path.parent().unwrap_or(&partial))?;
            let mut file = File::options().write(true).create_new(true).mode(0o755).open(path)?;
            payload.extract(entry, &mut file)?;
            file.sync_all()?;
        }
        fs::read_dir(&partial)?.try_for_each(|inner| sync_directory(&inner?.path()))?;
        sync_directory(&partial)?;
        if version.exists() {
            fs::remove_dir_all(version)?;
        }
        Ok(rename(&partial, version)?)
    }

    fn link(&self, name: &str, target: &Path) -> io::Result<()> {
        let partial = self.directory.join(PARTIAL);
        // A crash may have left a link or a directory.
        let _ = fs::remove_dir_all(&partial);
        symlink(target, &partial)?;
        rename(&partial, &self.directory.join(name))
    }

    /// Removes unused versions. A failure only wastes space, and the next start tries again.
    fn remove_unused(&self) {
        let used = [CURRENT, PREVIOUS].map(|link| fs::read_link(self.directory.join(link)).ok());
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let is_version = name.len() == 16 && hex::decode(name.as_encoded_bytes()).is_ok();
            if name == PARTIAL || (is_version && !used.contains(&Some(name.into()))) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    fn explain(&self, mut error: Error, payload: &Payload) -> Error {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        if matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
            let bytes: u64 = node_files(payload).map(|entry| entry.size).sum();
            error = error.context(format!("free {} MB on its disk", bytes / 1_000_000 + 1));
        }
        error.context(format!("cannot unpack the bundled programs to {}", self.directory.display()))
    }
}

/// Returns the files that a node unpacks. Client programs are left out, because they run from
/// memory.
fn node_files(payload: &Payload) -> impl Iterator<Item = &Entry> {
    payload.entries.iter().filter(|entry| !entry.path.starts_with("client/"))
}

fn try_program(path: &Path) -> Result<()> {
    let output = Command::new(path).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", path.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} does not run here: {}", path.display(), errors.trim());
    Ok(())
}
