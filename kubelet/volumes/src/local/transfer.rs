//! Copies an image to another node, or within one, through a server that relays the [`wire`] format.

mod blocks;
mod incoming;
mod outgoing;
mod wire;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use kontiki_transfer::{File, Frame, Link, Message, Outcome, Receiver, Task};
use tokio::{fs::try_exists, time::sleep};

use self::outgoing::Outgoing;
use super::{
    copy::Prepared,
    image::{self, Image},
    location,
    mounted::Mounted,
    sync,
};
use crate::{VolumeManager, in_background};

/// How often to check whether the volume is unused. The interval adds to the pod's downtime.
const UNUSED_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check a device that is still busy. Each check runs external programs.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn run(
    manager: &Arc<VolumeManager>,
    task: Task,
    link: &mut Link,
) -> io::Result<Outcome> {
    let locate = |file: File| {
        let path = file.path().ok_or(io::ErrorKind::InvalidFilename)?;
        io::Result::Ok(manager.options.paths.local_volumes().join(path))
    };
    let image = |volume: &str| locate(File::Image(volume.to_owned()));
    let size = match task {
        Task::Send(File::Image(volume)) => {
            let sender = link.sender.clone();
            let copy = async { Prepared::new(manager, &volume, &sender).await?.finish().await };
            let copy = while_open(&mut link.receiver, Box::pin(copy)).await?;
            let send = async { Outgoing::begin(copy.path(), link).await?.finish(link).await };
            copy.while_disk_has_room(Box::pin(send)).await?
        }
        Task::Send(file) => Outgoing::begin(&locate(file)?, link).await?.finish(link).await?,
        Task::Receive { volume, size } => incoming::receive(image(&volume)?, size, link).await?,
        Task::MoveOut { volume } => move_out(manager, &volume, image(&volume)?, link).await?,
        Task::Unseal { volume } => unseal(manager, &volume, image(&volume)?).await?,
        _ => return Err(io::Error::other("this task transfers no image")),
    };
    Ok(Outcome { size: Some(size), ..Outcome::default() })
}

/// Runs `work`, and fails if the peer sends a frame or closes the session in the meantime.
async fn while_open<T>(
    receiver: &mut Receiver,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        outcome = work => outcome,
        frame = receiver.receive() => frame.and(Err(wire::invalid())),
    }
}

async fn move_out(
    manager: &VolumeManager,
    volume: &str,
    file: PathBuf,
    link: &mut Link,
) -> io::Result<u64> {
    if let Some(found) = sync::fetch(manager, volume).await? {
        location::refuse_elsewhere(&found, &manager.options.paths.local_volumes()).await?;
        location::refuse_replaced(manager, volume, &file).await?;
    }
    let moved = file.with_extension("moved");
    let is_sealed = try_exists(&moved).await?;
    if is_sealed && try_exists(&file).await? {
        return Err(io::Error::other(format!(
            "{} is left from an earlier move; remove it",
            moved.display()
        )));
    }
    let outgoing = Outgoing::begin(if is_sealed { &moved } else { &file }, link).await?;
    let image = Image { mount_point: Some(file.with_extension("")), file, options: Vec::new() };
    if !is_sealed {
        outgoing.send_ahead(link).await?;
        flush(manager, volume, &image).await?;
        outgoing.send_ahead(link).await?;
    }
    link.sender.message(&Message::Ready).await?;
    if link.receiver.receive().await? != Frame::Message(Message::Continue) {
        return Err(wire::invalid());
    }
    if !is_sealed {
        while_open(&mut link.receiver, Box::pin(seal(manager, volume, &image))).await?;
    }
    outgoing.finish(link).await
}

/// Flushes cached data to the image, so that this data need not be sent while the pod is stopped.
async fn flush(manager: &VolumeManager, volume: &str, image: &Image) -> io::Result<()> {
    let lock = manager.local_volumes.lock(volume).lock_owned().await;
    let file = image.file.clone();
    in_background(move || {
        let _lock = lock;
        let Ok(mounted) = Mounted::open(&file) else { return Ok(()) };
        Ok(rustix::fs::syncfs(mounted)?)
    })
    .await
}

/// Waits until nothing can write to the image, and then renames it to prevent new writers.
async fn seal(manager: &VolumeManager, volume: &str, image: &Image) -> io::Result<()> {
    let lock = loop {
        let lock = manager.local_volumes.lock(volume).lock_owned().await;
        let mut interval = UNUSED_INTERVAL;
        if !manager.storage.uses_persistent_volume(volume) {
            if image.device().await.map_err(io::Error::other)?.is_none() {
                break lock;
            }
            if let Err(error) = image.detach().await {
                tracing::debug!(volume, "cannot detach a volume that moves: {error}");
            }
            interval = BUSY_INTERVAL;
        }
        drop(lock);
        sleep(interval).await;
    };
    // The volume is fetched again, because a new leader may have rolled the move back while this
    // session was still running.
    if sync::fetch(manager, volume).await?.is_some() {
        return Err(io::Error::other("the move was given up"));
    }
    let file = image.file.clone();
    in_background(move || {
        let _lock = lock;
        image::publish(&file, &file.with_extension("moved"))
    })
    .await
}

/// Undoes `seal`. Succeeds only if the node has the image afterwards, because the target's copy is
/// removed next.
async fn unseal(manager: &VolumeManager, volume: &str, file: PathBuf) -> io::Result<u64> {
    let lock = manager.local_volumes.lock(volume).lock_owned().await;
    if sync::fetch(manager, volume).await?.is_none() {
        return Err(io::Error::other(format!("volume {volume} belongs to another node")));
    }
    in_background(move || {
        let _lock = lock;
        if !file.try_exists()? {
            let moved = file.with_extension("moved");
            image::publish(&moved, &file).map_err(|error| {
                io::Error::other(format!("cannot take back {}: {error}", moved.display()))
            })?;
        }
        Ok(file.metadata()?.len())
    })
    .await
}

#[cfg(test)]
mod tests;
