//! A consistent copy of an image, with a short pause of its writers.

mod free;
mod pass;
mod unchanged;

use std::{
    fs::{self, File},
    io, mem,
    ops::Range,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use kontiki_transfer::{Message, Progress, Sender};
use rustix::fs::{ioctl_ficlone, syncfs};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep, timeout},
};

use self::{pass::Files, unchanged::Entry};
use super::{
    freeze::{
        self,
        guard::{PAUSE_MAX, Writers},
    },
    image::{COPY_PREFIX, TEMPORARY},
    mounted::Mounted,
    original::Original,
    space,
};
use crate::{VolumeManager, in_background};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The upper limit on the free space that is required to start a reflink copy.
const REFLINK_BYTES_MAX: u64 = 256 << 20;

/// A file that is removed on drop, or at the kubelet's next start.
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    pub(super) fn create(directory: &Path) -> io::Result<(Temporary, File)> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let path = directory.join(format!("{COPY_PREFIX}{}", COUNT.fetch_add(1, Relaxed)));
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        Ok((Temporary(path), file))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Runs `work`, and aborts it if the disk is about to fill up. A reflink copy takes no space at
    /// first, but grows with each block that is overwritten in the volume.
    pub(crate) async fn while_disk_has_room<T>(
        &self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            outcome = work => outcome,
            error = space::exhausted(self.0.with_file_name("")) => Err(error),
        }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The file is removed on a blocking thread, because freeing a large file takes seconds.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let path = mem::take(&mut self.0);
            runtime.spawn_blocking(move || fs::remove_file(path));
        }
    }
}

/// A copy in progress. It lacks the latest writes, or with reflinks all data, until `finish`
/// completes it.
pub(crate) struct Prepared {
    manager: Arc<VolumeManager>,
    volume: String,
    original: Original,
    files: Arc<Files>,
    temporary: Temporary,
    has_reflinks: bool,
    /// The state of the volume's large files before the first pass.
    recorded: Vec<Entry>,
    _only_copy: OwnedMutexGuard<()>,
}

impl Prepared {
    /// Copies the image without pausing its writers, and reports `Progress` on `link`. With reflink
    /// support, all copying is left to `finish`.
    pub(crate) async fn new(
        manager: &Arc<VolumeManager>,
        volume: &str,
        link: &Sender,
    ) -> io::Result<Prepared> {
        let only_copy = manager.local_volumes.copies.lock(volume).await;
        let original = Original::find(manager, volume).await?;
        let file = original.image.file.clone();
        // A replicated volume must keep its own blocks, so that a full disk cannot stall it.
        let may_share = !original.is_replicated();
        let directory = manager.options.paths.local_volumes().join(TEMPORARY);
        let (files, temporary, has_reflinks) =
            in_background(move || open(&file, directory, may_share)).await?;
        let files = Arc::new(files);
        let mut prepared = Prepared {
            manager: manager.clone(),
            volume: volume.to_owned(),
            original,
            files: files.clone(),
            temporary,
            has_reflinks,
            recorded: Vec::new(),
            _only_copy: only_copy,
        };
        if !has_reflinks {
            tokio::select! {
                outcome = Box::pin(prepared.copy_ahead()) => outcome?,
                outcome = report(&files, link) => outcome?,
            }
        }
        Ok(prepared)
    }

    async fn copy_ahead(&mut self) -> io::Result<()> {
        self.recorded = self.record_files().await?;
        pass::run(&self.files, self.skipped(&[]).await, 1).await?;
        // The copy is synced now, so that its writeback does not prolong the freeze.
        let files = self.files.clone();
        in_background(move || files.copy.sync_data()).await?;
        let (lock, device) = self.lock_and_flush().await?;
        drop(lock);
        if device.is_some() {
            Box::pin(self.catch_up()).await?;
        }
        Ok(())
    }

    /// Copies the data written during the first pass. This pass reads the same ranges as the final,
    /// frozen pass will, so it also shows whether writers would be paused for too long.
    async fn catch_up(&mut self) -> io::Result<()> {
        self.forget_changed_files().await?;
        let started = Instant::now();
        pass::run(&self.files, self.skipped(&self.recorded).await, 1).await?;
        let was_quick = started.elapsed() < PAUSE_MAX / 2;
        let has_more_to_read = self.forget_changed_files().await?;
        if was_quick && !has_more_to_read {
            return Ok(());
        }
        // Only a trial run shows how much additional threads help on this disk.
        let skipped = self.skipped(&self.recorded).await;
        let trial = pass::run(&self.files, skipped, pass::all_threads());
        if let Ok(outcome) = timeout(PAUSE_MAX, trial).await {
            return outcome;
        }
        if freeze::writers(&self.manager, &self.volume, &self.original.image)? == Writers::default()
        {
            return Ok(());
        }
        Err(freeze::too_long("the volume was not frozen, because a trial took more than"))
    }

    /// Returns the ranges that a pass before the freeze need not read.
    async fn skipped(&self, unchanged: &[Entry]) -> Vec<Range<u64>> {
        // The volume's lock is held, because an unmount would fail while its root is open.
        let _lock = self.manager.local_volumes.lock(&self.volume).lock_owned().await;
        unchanged::ranges(unchanged, self.free_ranges().await)
    }

    /// Returns the unused ranges of a replicated volume. Those of a local one are holes already.
    async fn free_ranges(&self) -> Vec<Range<u64>> {
        if !self.original.is_replicated() || self.original.image.mount_point.is_none() {
            return Vec::new();
        }
        let file = self.original.image.file.clone();
        // Without an answer, as for a volume that is not mounted, all blocks are compared.
        in_background(move || free::ranges(Mounted::open(&file)?)).await.unwrap_or_default()
    }

    /// Makes later passes compare the large files that have changed. Returns whether any file has
    /// changed.
    async fn forget_changed_files(&mut self) -> io::Result<bool> {
        let mut recorded = mem::take(&mut self.recorded);
        let count = recorded.len();
        let file = self.original.image.file.clone();
        // The volume's lock is held, because an unmount would fail while these files are open.
        let lock = self.manager.local_volumes.lock(&self.volume).lock_owned().await;
        self.recorded = in_background(move || {
            let _lock = lock;
            if let Ok(root) = Mounted::open(&file) {
                unchanged::confirm(&root, &mut recorded);
            }
            Ok(recorded)
        })
        .await?;
        Ok(self.recorded.len() < count)
    }

    async fn record_files(&self) -> io::Result<Vec<Entry>> {
        let (_lock, device) = self.lock_and_flush().await?;
        let Some(root) = device.and(self.original.root().await?) else { return Ok(Vec::new()) };
        let paths = in_background(move || Ok(unchanged::large_files(&root))).await?;
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let writers = freeze::writers(&self.manager, &self.volume, &self.original.image)?;
        let file = self.original.image.file.clone();
        let record = in_background(move || Ok(unchanged::record(&Mounted::open(&file)?, &paths)));
        freeze::during(&self.manager, &writers, record).await
    }

    /// Locks the image against being attached or detached, and flushes cached data to it. Returns
    /// the lock and the image's device, if any.
    async fn lock_and_flush(&self) -> io::Result<(OwnedMutexGuard<()>, Option<PathBuf>)> {
        let lock = self.manager.local_volumes.lock(&self.volume).lock_owned().await;
        let device = self.original.device(&self.manager, &self.volume).await?;
        let image = self.original.image.clone();
        let files = self.files.clone();
        in_background(move || {
            let inode = files.image.metadata()?.ino();
            if !fs::metadata(&image.file).is_ok_and(|now| now.ino() == inode) {
                return Err(io::Error::other("the volume was moved or deleted during the copy"));
            }
            match (&device, &image.mount_point) {
                (Some(_), Some(_)) => syncfs(Mounted::open(&image.file)?)?,
                (Some(device), None) => File::open(device)?.sync_all()?,
                (None, _) => {}
            }
            Ok((lock, device))
        })
        .await
    }

    /// Pauses the writers and copies the rest. The copy is durable only once it is published.
    pub(crate) async fn finish(mut self) -> io::Result<Temporary> {
        let recorded = mem::take(&mut self.recorded);
        let (_lock, device) = self.lock_and_flush().await?;
        let Some(device) = device else {
            self.copy_rest(Vec::new()).await?;
            self.original.check()?;
            return Ok(self.temporary);
        };
        let writers = freeze::writers(&self.manager, &self.volume, &self.original.image)?;
        let rest = Box::pin(self.copy_frozen(device, recorded));
        freeze::during(&self.manager, &writers, rest).await?;
        // The writers are checked again, because a pod that got the device just before the lock was
        // taken may have started since.
        if freeze::writers(&self.manager, &self.volume, &self.original.image)? != writers {
            return Err(io::Error::other("a pod of the volume started or ended during the copy"));
        }
        self.original.check()?;
        Ok(self.temporary)
    }

    async fn copy_frozen(&self, device: PathBuf, mut recorded: Vec<Entry>) -> io::Result<()> {
        let image = self.original.image.clone();
        let confirmed = in_background(move || {
            match image.mount_point {
                Some(_) => unchanged::confirm(&Mounted::open(&image.file)?, &mut recorded),
                None => File::open(device)?.sync_all()?,
            }
            Ok(recorded)
        });
        let confirmed = confirmed.await?;
        self.copy_rest(unchanged::ranges(&confirmed, self.free_ranges().await)).await
    }

    async fn copy_rest(&self, skipped: Vec<Range<u64>>) -> io::Result<()> {
        let files = self.files.clone();
        let clone = move || Ok(ioctl_ficlone(&files.copy, &files.image).is_ok());
        if self.has_reflinks && in_background(clone).await? {
            return Ok(());
        }
        pass::run(&self.files, skipped, pass::all_threads()).await
    }
}

/// Opens the image and a temporary file for its copy. The flag says whether the node's file system
/// supports reflinks.
fn open(path: &Path, directory: PathBuf, may_share: bool) -> io::Result<(Files, Temporary, bool)> {
    let image = File::open(path).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display()))
    })?;
    let (temporary, copy) = Temporary::create(&directory)?;
    let (_probe, empty) = Temporary::create(&directory)?;
    // An image in a former data directory may be on another file system.
    let has_reflinks = may_share
        && image.metadata()?.dev() == copy.metadata()?.dev()
        && ioctl_ficlone(&copy, &empty).is_ok();
    let size = allocated(&image)?;
    // A reflink only needs room for what is overwritten while it exists.
    space::check(&directory, if has_reflinks { size.min(REFLINK_BYTES_MAX) } else { size })?;
    Ok((Files { image, copy, directory, compared: AtomicU64::new(0) }, temporary, has_reflinks))
}

fn allocated(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.blocks() * 512)
}

/// Reports the copy's progress. Returns only on an error.
async fn report(files: &Files, link: &Sender) -> io::Result<()> {
    loop {
        sleep(REPORT_INTERVAL).await;
        let total = allocated(&files.image)?;
        let done = files.compared.load(Relaxed).min(total);
        link.message(&Message::Progress(Progress { done, total })).await?;
    }
}
