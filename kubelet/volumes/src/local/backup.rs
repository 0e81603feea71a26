//! Backs up and restores a volume's image. A child process does the work, and the kubelet relays
//! frames between the child and the server.

use std::{convert::Infallible, future::pending, io, path::Path, sync::Arc};

use kontiki_transfer::{Frame, Link, Message, Outcome, Receiver, Sender, Task, child};

use super::{
    copy::{Prepared, Temporary},
    image, space, sync,
};
use crate::{VolumeManager, in_background};

/// Runs a backup or restore task. The caller must have validated the names in the task.
pub(crate) async fn run(
    manager: &Arc<VolumeManager>,
    task: Task,
    link: &mut Link,
) -> io::Result<Outcome> {
    match &task {
        Task::Backup { volume, .. } => {
            let copy = consistent_copy(manager, volume, link).await?;
            copy.while_disk_has_room(Box::pin(run_child(&task, copy.path(), link))).await
        }
        Task::Restore { volume, .. } => restore(manager, volume, &task, link).await,
        _ => Err(unexpected()),
    }
}

/// Makes a consistent copy of the image. The server runs the pods' hooks when it receives `Ready`
/// and `Copied`.
async fn consistent_copy(
    manager: &Arc<VolumeManager>,
    volume: &str,
    link: &mut Link,
) -> io::Result<Temporary> {
    let Link { sender, receiver } = link;
    let prepared = while_open(receiver, Box::pin(Prepared::new(manager, volume, sender))).await?;
    sender.message(&Message::Ready).await?;
    if receiver.receive().await? != Frame::Message(Message::Continue) {
        return Err(unexpected());
    }
    let copy = while_open(receiver, Box::pin(prepared.finish())).await?;
    sender.message(&Message::Copied).await?;
    Ok(copy)
}

async fn restore(
    manager: &VolumeManager,
    volume: &str,
    task: &Task,
    link: &mut Link,
) -> io::Result<Outcome> {
    let directory = manager.local_directory().ok_or(io::ErrorKind::Unsupported)?;
    let path = directory.join(format!("{volume}.img"));
    // The `.incoming` file is kept after a failed session, so that the next attempt can resume.
    let incoming = directory.join(format!("{volume}.incoming"));
    let name = incoming.to_string_lossy().into_owned();
    let turn = async { Ok(manager.local_volumes.copies.lock(&name).await) };
    let only_session = while_open(&mut link.receiver, turn).await?;
    if tokio::fs::try_exists(&path).await? {
        return Err(io::Error::other(format!("{} exists, and is never replaced", path.display())));
    }
    let outcome = run_child(task, &incoming, link).await;
    let lock = manager.local_volumes.lock(volume).lock_owned().await;
    // If the volume is gone, nothing would ever remove the restored image.
    if sync::fetch(manager, volume).await?.is_none() {
        in_background(move || image::remove_files(&[incoming])).await?;
        return Err(io::Error::other(format!(
            "the volume {volume} was deleted, or has left this node"
        )));
    }
    let outcome = outcome?;
    in_background(move || {
        let _locks = (lock, only_session);
        image::publish_incoming(&incoming, &path).map(|()| outcome)
    })
    .await
}

async fn run_child(task: &Task, image: &Path, server: &mut Link) -> io::Result<Outcome> {
    let (_process, mut child) = child::spawn(Some(image))?;
    child.sender.message(&Message::Start(task.clone())).await?;
    let to_child = child.sender.clone();
    // A failed keep-alive is ignored, because `pass_requests` reads the reason from the child's
    // output.
    let keep_alive = async {
        let _ = to_child.keep_alive().await;
        pending::<io::Result<Outcome>>().await
    };
    tokio::select! {
        outcome = pass_requests(&mut child, &server.sender, image) => outcome,
        Err(error) = pass_replies(&mut server.receiver, &to_child) => Err(error),
        outcome = keep_alive => outcome,
    }
}

async fn pass_requests(child: &mut Link, server: &Sender, image: &Path) -> io::Result<Outcome> {
    let explain = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("the process volume-repository was killed; does the node lack memory?")
        }
        _ => error,
    };
    loop {
        match child.receiver.receive().await.map_err(explain)? {
            Frame::Data(bytes) => server.data(&bytes).await?,
            Frame::Message(Message::Done(outcome)) => return Ok(outcome),
            Frame::Message(Message::Ready) => {
                let folder = image.with_file_name("");
                in_background(move || space::check(&folder, child::STEP_BYTES)).await?;
                child.sender.message(&Message::Continue).await?;
            }
            Frame::Message(progress) => server.message(&progress).await?,
        }
    }
}

async fn pass_replies(server: &mut Receiver, child: &Sender) -> io::Result<Infallible> {
    while let Frame::Data(bytes) = server.receive().await? {
        if child.data(&bytes).await.is_err() {
            return pending().await;
        }
    }
    Err(unexpected())
}

/// Cancels the work when the server closes the session.
async fn while_open<T>(
    server: &mut Receiver,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        outcome = work => outcome,
        frame = server.receive() => frame.and(Err(unexpected())),
    }
}

fn unexpected() -> io::Error {
    io::Error::other("the server has sent an unexpected frame")
}
