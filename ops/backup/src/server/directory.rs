//! Backups in a directory.
//!
//! A backup leaves twice the store's reserve free, on any disk: file systems that share their space
//! with the store's cannot be told from those that do not.

mod files;
pub(super) mod mount;

use std::{
    fmt, fs,
    fs::{DirBuilder, OpenOptions},
    io,
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    destination::Upload,
    name::{Name, Stored},
};
use crate::encrypted_state;

/// The space that backups leave free: this many bytes, or a share of the disk if that is less.
pub(super) const FREE_BYTES_MAX: u64 = 2 << 30;
pub(super) const FREE_SHARE: u64 = 10;
/// Bytes between two syncs. One sync at the end would delay those of the store's log.
const SYNC_BYTES: u64 = 8 << 20;
/// The maximum number of threads that a hanging file system can block.
const THREADS_MAX: usize = 4;
pub(super) const PARTIAL: &str = ".partial";

/// A directory, which is created with the first backup.
#[derive(Clone)]
pub(crate) struct Directory {
    path: PathBuf,
    threads: Arc<Semaphore>,
    /// Keeps a new folder from being removed as empty before it has got its first file.
    folders: Arc<Mutex<()>>,
}

impl Directory {
    pub(super) fn new(path: PathBuf) -> Directory {
        Directory { path, threads: Arc::new(Semaphore::new(THREADS_MAX)), folders: Arc::default() }
    }

    pub(super) async fn list(&self) -> Result<Vec<Stored>> {
        self.blocking(|directory| find(directory, "")).await
    }

    pub(super) async fn write(&self, upload: Upload, cancel: CancellationToken) -> Result<()> {
        let Upload { file, chunks, passphrase } = upload;
        let chunks = futures::executor::block_on_stream(chunks);
        self.blocking(move |directory| write(directory, file, chunks, passphrase, &cancel)).await
    }

    pub(super) async fn delete(&self, name: Name) -> Result<()> {
        self.blocking(move |directory| {
            kontiki_files::remove_if_exists(&directory.join(name.to_string()))
        })
        .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (permit, path) = (self.threads.clone().acquire_owned().await?, self.path.clone());
        let work = move || {
            let _permit = permit;
            work(&path)
        };
        tokio::task::spawn_blocking(work).await?
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// The files whose name is that of a backup followed by `suffix`.
pub(super) fn find(directory: &Path, suffix: &str) -> Result<Vec<Stored>> {
    let failed = || format!("cannot list {}", directory.display());
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(failed)?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.with_context(failed)?;
        let name = entry.file_name();
        if let Some(name) = name.to_str().and_then(|name| Name::parse(name.strip_suffix(suffix)?))
            && let Ok(metadata) = entry.metadata()
            && metadata.is_file()
        {
            found.push(Stored { name, bytes: metadata.len() });
        }
    }
    Ok(found)
}

/// Writes a file, which gets its name once it is complete and its checksums are verified.
fn write(
    directory: &Path,
    file: Stored,
    chunks: impl Iterator<Item = io::Result<Bytes>>,
    passphrase: Option<String>,
    cancel: &CancellationToken,
) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;
    let partial = |name: Name| directory.join(format!("{name}{PARTIAL}"));
    for left in find(directory, PARTIAL)?.iter().filter(|left| left.name.has_origin_of(&file.name))
    {
        kontiki_files::remove_if_exists(&partial(left.name))?;
    }
    let partial = partial(file.name);
    let path = directory.join(file.name.to_string());
    let written = copy(chunks, &partial, file.bytes, cancel).and_then(|()| {
        encrypted_state::inspect_file(&partial, || Ok(passphrase))?;
        kontiki_base::fs::rename(&partial, &path)
            .with_context(|| format!("cannot write {}", path.display()))
    });
    written.inspect_err(|_| drop(fs::remove_file(&partial)))
}

fn copy(
    chunks: impl Iterator<Item = io::Result<Bytes>>,
    path: &Path,
    bytes: u64,
    cancel: &CancellationToken,
) -> Result<()> {
    let failed = || format!("cannot write {}", path.display());
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.with_context(failed)?;
    let (mut written, mut synced) = (0, 0);
    for chunk in chunks {
        ensure!(!cancel.is_cancelled(), "it was cancelled");
        let chunk = chunk.context("cannot read the store's files")?;
        // Others may fill the disk meanwhile.
        check_disk(&file, bytes.saturating_sub(written))?;
        file.write_all(&chunk).with_context(failed)?;
        written += chunk.len() as u64;
        if written - synced >= SYNC_BYTES {
            file.sync_data().with_context(failed)?;
            synced = written;
        }
    }
    file.sync_all().with_context(failed)
}

fn check_disk(file: &fs::File, needed: u64) -> Result<()> {
    let disk = rustix::fs::fstatvfs(file).context("cannot read the disk's free space")?;
    let [available, capacity] =
        [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    check_space(needed, available, capacity)
}

/// Fails unless `needed` more bytes leave enough free.
fn check_space(needed: u64, available: u64, capacity: u64) -> Result<()> {
    let free = FREE_BYTES_MAX.min(capacity / FREE_SHARE);
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    // Some network file systems report no sizes.
    ensure!(
        capacity == 0 || available >= needed.saturating_add(free),
        "the disk is too full: {:.1} MiB are available, the backup needs {:.1} MiB more, and {:.1} \
         MiB must stay free; make room, or delete old backups and lower --backup-retention and \
         --backup-keep-*",
        mebibytes(available),
        mebibytes(needed),
        mebibytes(free)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn name(cluster: u64, second: i64) -> Name {
        let time = jiff::Timestamp::from_second(second).unwrap();
        Name { cluster, generation: 1, time, revision: 1 }
    }

    #[test]
    fn a_tenth_of_a_small_disk_stays_free() {
        for (needed, available, capacity, fits) in [
            (5, 15, 100, true),
            (6, 15, 100, false),
            (0, 9, 100, false),
            (100, 2_148, 1_000_000, true),
            (101, 2_148, 1_000_000, false),
            (5, 0, 0, true),
        ] {
            let checked = check_space(needed * MIB, available * MIB, capacity * MIB);
            assert_eq!(checked.is_ok(), fits, "{needed} of {available}");
        }
    }

    #[test]
    fn failed_write_leaves_nothing_and_removes_what_a_crash_has_left() {
        let cancelled = CancellationToken::new();
        cancelled.cancel();
        let data = || Ok(Bytes::from(vec![1; 100]));
        for (second, cancel, expected) in [
            (Err(io::Error::other("gone")), CancellationToken::new(), "cannot read the store's"),
            (data(), CancellationToken::new(), "has no header of a backup"),
            (data(), cancelled, "it was cancelled"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let kept = [name(1, 1).to_string(), format!("{}{PARTIAL}", name(2, 1))];
            for file in kept.iter().chain([&format!("{}{PARTIAL}", name(1, 2))]) {
                fs::write(directory.path().join(file), "x").unwrap();
            }
            let file = Stored { name: name(1, 3), bytes: 200 };
            let error = write(directory.path(), file, [data(), second].into_iter(), None, &cancel);
            let error = error.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(kept.iter().all(|file| directory.path().join(file).exists()));
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), kept.len());
        }
    }

    #[test]
    fn disk_that_fills_during_a_write_stops_it() {
        use std::{
            io::Read,
            process::{Command, Stdio},
        };
        // The tmpfs lives until the shell's input ends.
        let point = tempfile::tempdir().unwrap();
        let mut command = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--map-root-user"]);
        }
        let script = "mount -t tmpfs -o size=10m none \"$0\" && echo && read _";
        command.args(["--mount", "--propagation", "private", "sh", "-c", script]).arg(point.path());
        let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mounted = shell.stdout.take().unwrap().read_exact(&mut [0]);
        mounted.expect("mounting a tmpfs needs root or user namespaces");
        let disk = PathBuf::from(format!("/proc/{}/root{}", shell.id(), point.path().display()));

        let mut taken = 0;
        let chunks = std::iter::repeat_with(|| {
            taken += 1;
            if taken == 3 {
                fs::write(disk.join("other"), vec![0; 6 << 20]).unwrap();
            }
            Ok(Bytes::from(vec![0; 1 << 20]))
        });
        let directory = disk.join("backups");
        let file = Stored { name: name(1, 1), bytes: 4 * MIB };
        let error =
            write(&directory, file, chunks.take(4), None, &CancellationToken::new()).unwrap_err();
        assert!(error.to_string().starts_with("the disk is too full: 2.0 MiB are"), "{error}");
        assert_eq!((taken, fs::read_dir(directory).unwrap().count()), (3, 0));
        shell.wait().unwrap();
    }
}
