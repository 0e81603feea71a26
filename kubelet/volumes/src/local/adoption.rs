//! Makes the image of an adopted volume from the folder that the volume was before. The folder is
//! only read.

mod tree;

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;
use kontiki_base::digest::sha256_hex;
use kontiki_transfer::{
    Message, Progress, Sender,
    state::{ADOPTED_FROM, Folder, SOURCE, Source},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use self::tree::{BLOCK, Usage};
use super::{
    copy::Temporary,
    image::{self, Image},
    plan, space, sync,
};
use crate::{VolumeManager, filesystem, in_background, outdated_folders, program};

/// How often to check whether pods still use the folder, or the kernel the image.
const UNUSED_INTERVAL: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The room for the journal and the other fixed parts of a small file system.
const OVERHEAD: u64 = 32 << 20;
/// `mkfs.ext4` makes one inode for this many bytes.
const BYTES_PER_INODE: u64 = 16 << 10;
const LABEL_BYTES: usize = 16;

/// Creates `file` as the image of the volume `name`, unless the same attempt has done so before.
pub(super) async fn run(
    manager: &Arc<VolumeManager>,
    name: &str,
    file: &Path,
    sender: &Sender,
) -> io::Result<()> {
    let _only_session = manager.local_volumes.copies.lock(name).await;
    let (volume, attempt, folder) = request(manager, name).await?;
    let directory = file.with_file_name("");
    plan::check_path(&volume, &directory).map_err(io::Error::other)?;
    let capacity = plan::image_size(&volume).map_err(io::Error::other)?;
    let label = label_of(&volume);
    if tokio::fs::try_exists(file).await? {
        let file = file.to_owned();
        return in_background(move || check_label(&file, &label)).await;
    }

    outdated_folders::refuse_folder(&directory, name, &folder).await.map_err(io::Error::other)?;

    let count = async |earlier: u64| {
        let (progress, latest) = watch::channel(0);
        let counted = || Progress { done: earlier + BLOCK.max(*latest.borrow()), total: 0 };
        reporting(sender, counted, measure(&folder, &directory, progress)).await
    };
    let while_in_use = count(0).await?;
    check_room(&directory, while_in_use).await?;
    // The command evicts pods only after this report, so a refusal interrupts nothing.
    sender.message(&Message::Progress(Progress { done: 0, total: while_in_use.bytes })).await?;
    while !manager.storage.retire_folder(name, attempt) {
        sleep(UNUSED_INTERVAL).await;
    }
    let usage = count(while_in_use.bytes).await?;
    check_room(&directory, usage).await?;
    let (progress, latest) = watch::channel(0);
    let copied = || Progress { done: usage.bytes.min(*latest.borrow()), total: usage.bytes };
    let size = image_size(usage).max(capacity);
    let filling = Box::pin(fill(&folder, &directory, size, &label, progress));
    let filled = reporting(sender, copied, filling).await?;
    if count(while_in_use.bytes + usage.bytes).await? != usage {
        return Err(io::Error::other(format!(
            "{} has changed while it was copied; stop what writes there, such as a Job or a \
             program of the host",
            folder.display()
        )));
    }

    let lock = manager.local_volumes.lock(name).lock_owned().await;
    let (current, ..) = request(manager, name).await?;
    if label_of(&current) != label {
        return Err(io::Error::other("the adoption has begun again"));
    }
    let file = file.to_owned();
    in_background(move || {
        let _lock = lock;
        image::publish(filled.path(), &file)
    })
    .await
}

/// Does the work, and reports its progress while it lasts.
async fn reporting<T>(
    sender: &Sender,
    progress: impl Fn() -> Progress,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let reports = async {
        loop {
            sleep(REPORT_INTERVAL).await;
            sender.message(&Message::Progress(progress())).await?;
        }
    };
    tokio::select! { biased;
        outcome = work => outcome,
        failure = reports => failure,
    }
}

/// Publishes the bytes that are done. Fails once nobody waits for the work, which ends its thread.
fn advance(progress: &watch::Sender<u64>, done: u64) -> io::Result<()> {
    progress.send(done).map_err(|_| io::Error::other("the session has ended"))
}

/// Returns a volume that waits for a folder of this node, the attempt, and that folder. The path
/// comes from the PersistentVolume alone, whose writers can give pods any path of the node anyway.
async fn request(
    manager: &VolumeManager,
    name: &str,
) -> io::Result<(PersistentVolume, u64, PathBuf)> {
    let read = |volume: PersistentVolume| {
        let source = serde_json::from_str(volume.annotation(SOURCE)?).ok()?;
        let Source::Folder(attempt) = source else { return None };
        let folder: Folder = serde_json::from_str(volume.annotation(ADOPTED_FROM)?).ok()?;
        (folder.node == manager.node.name).then(|| (volume, attempt, folder.path.into()))
    };
    let found = sync::fetch(manager, name).await?.and_then(read);
    found.ok_or_else(|| io::Error::other(format!("volume {name} waits for no folder of this node")))
}

/// Returns a label for the file system that no other attempt has.
fn label_of(volume: &PersistentVolume) -> String {
    let attempt = [SOURCE, ADOPTED_FROM].map(|key| volume.annotation(key).unwrap_or_default());
    sha256_hex(attempt.concat())[..LABEL_BYTES].to_owned()
}

/// Fails unless the image has this label. Pods may have changed the folder since another attempt
/// made the image, or the image since a restored cluster forgot the adoption.
fn check_label(file: &Path, label: &str) -> io::Result<()> {
    const LABEL_OFFSET: u64 = 1024 + 0x78;
    let mut found = [0; LABEL_BYTES];
    File::open(file)?.read_exact_at(&mut found, LABEL_OFFSET)?;
    if found.split(|byte| *byte == 0).next() == Some(label.as_bytes()) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} is left from an earlier adoption; move it away if the folder has the newest data",
        file.display()
    )))
}

/// Measures the folder, and fails if it contains `directory`.
async fn measure(
    folder: &Path,
    directory: &Path,
    progress: watch::Sender<u64>,
) -> io::Result<Usage> {
    let folder = folder.to_owned();
    let directory = directory.to_owned();
    in_background(move || {
        let shown = folder.display();
        let real = fs::canonicalize(&folder)
            .map_err(|error| io::Error::other(format!("cannot open {shown}: {error}")))?;
        if !real.is_dir() || fs::canonicalize(&directory)?.starts_with(&real) {
            let reason = format!("{shown} is not a folder, or contains the node's local volumes");
            return Err(io::Error::other(reason));
        }
        tree::measure(&real, &mut |done| advance(&progress, done))
    })
    .await
}

async fn check_room(directory: &Path, usage: Usage) -> io::Result<()> {
    let directory = directory.to_owned();
    in_background(move || space::check(&directory, usage.bytes + OVERHEAD)).await
}

/// Returns the size of an image that holds the files, and has a quarter as much to spare.
fn image_size(usage: Usage) -> u64 {
    let needed = usage.bytes.max(usage.files * BYTES_PER_INODE);
    (needed + needed / 4 + OVERHEAD).next_multiple_of(1 << 20)
}

/// Returns a complete image with the folder's files, which is neither mounted nor attached.
async fn fill(
    folder: &Path,
    directory: &Path,
    size: u64,
    label: &str,
    progress: watch::Sender<u64>,
) -> io::Result<Temporary> {
    let temporaries = directory.join(image::TEMPORARY);
    let temporary = in_background(move || {
        let (temporary, file) = Temporary::create(&temporaries)?;
        file.set_len(size)?;
        Ok(temporary)
    })
    .await?;
    // A file's extended attributes must fit in one block, and small images get smaller blocks.
    let mut arguments = Vec::from(["-b", "4096", "-L", label].map(OsString::from));
    arguments.extend(image::format_arguments(temporary.path()));
    program::run("mkfs.ext4", &arguments, image::LIMIT).await.map_err(io::Error::other)?;
    let mount_point = MountPoint(temporary.path().with_extension(image::TEMPORARY_MOUNT));
    let image = Image {
        file: temporary.path().to_owned(),
        mount_point: Some(mount_point.0.clone()),
        options: vec!["nodev".to_owned(), "nosuid".to_owned()],
    };
    image.mount_temporary(&mount_point.0).await.map_err(io::Error::other)?;

    let folder = folder.to_owned();
    let directory = directory.to_owned();
    in_background(move || {
        // From here on only this descriptor holds the mount, so it ends even if the agent is killed.
        let root = File::open(&mount_point.0)?;
        drop(mount_point);
        let target = PathBuf::from(format!("/proc/self/fd/{}/", root.as_raw_fd()));
        image::open_to_all(&target)?;
        let mut checked = 0;
        tree::copy(&fs::canonicalize(folder)?, &target, &mut |done| {
            advance(&progress, done)?;
            if done - checked >= space::CHECK_BYTES {
                checked = done;
                rustix::fs::syncfs(&root)?;
                space::check(&directory, 1)?;
            }
            Ok(())
        })?;
        Ok(rustix::fs::syncfs(&root)?)
    })
    .await?;
    let released = async {
        while image.device().await.map_err(io::Error::other)?.is_some() {
            sleep(UNUSED_INTERVAL).await;
        }
        io::Result::Ok(())
    };
    let outcome = timeout(image::LIMIT, released).await;
    outcome.map_err(|_| io::Error::other("the kernel does not release the new image"))??;
    Ok(temporary)
}

/// A folder that is unmounted and removed on drop. Open files keep the file system alive.
struct MountPoint(PathBuf);

impl Drop for MountPoint {
    fn drop(&mut self) {
        if let Err(error) = filesystem::unmount_and_remove_empty(&self.0) {
            tracing::warn!("cannot unmount {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests;
