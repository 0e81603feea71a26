//! The kubelet's end of a session, in which a server asks the kubelet to run one [`Task`].

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use kontiki_base::errors::error_chain;
use kontiki_transfer::{File, Frame, IDLE_MAX, Link, Message, Outcome, Sender, Task};
use tokio::{sync::Semaphore, time::timeout};

use super::{
    adoption, backup,
    copy::Prepared,
    image::{self, Image},
    location, original, sync, transfer,
};
use crate::{VolumeManager, in_background};

const COPIES_MAX: usize = 8;
static COPIES: Semaphore = Semaphore::const_new(COPIES_MAX);

impl VolumeManager {
    /// Serves one session. Dropping the future cancels the session's task.
    pub async fn serve_session(self: Arc<Self>, mut link: Link) {
        let sender = link.sender.clone();
        let outcome = tokio::select! {
            outcome = run(&self, &mut link) => outcome,
            closed = sender.keep_alive() => closed.map(|never| match never {}),
        };
        self.local_volumes.wake();
        let last = outcome.map_or_else(|error| Message::Failed(error_chain(&error)), Message::Done);
        tracing::debug!("a session for volume data ends: {last:?}");
        // Incoming data is drained, because closing a socket with unread data sends a reset that
        // could discard the last message.
        let drain = async { while link.receiver.receive().await.is_ok() {} };
        let _ = tokio::join!(sender.message(&last), timeout(IDLE_MAX, drain));
    }
}

async fn run(manager: &Arc<VolumeManager>, link: &mut Link) -> io::Result<Outcome> {
    let Frame::Message(Message::Start(task)) = link.receiver.receive().await? else {
        return Err(io::Error::other("a session has to begin with its task"));
    };
    let directory = manager.local_directory().ok_or_else(|| {
        io::Error::other("local volumes need loop devices, e2fsprogs and util-linux on the node")
    })?;
    let path = file_of(directory, &task)?;
    // Only copies count towards the limit, because a busy node must still be able to free space and
    // to roll back a move.
    let is_copy = !matches!(task, Task::Inspect(_) | Task::Remove(_) | Task::Unseal { .. });
    let _permit = is_copy.then(|| COPIES.try_acquire()).transpose().map_err(|_| {
        io::Error::other(format!("the node is busy with {COPIES_MAX} copies; try again later"))
    })?;
    if is_copy && let Some(folder) = path.parent().map(Path::to_owned) {
        in_background(move || create_folder(&folder)).await?;
    }
    match task {
        Task::Inspect(File::Image(name)) => {
            let copy = original::data_of_copy(manager, &name);
            let has_copy = tokio::fs::try_exists(&copy).await?;
            let image = match manager.copies.tenure(&name) {
                Some(_) => copy,
                None => Box::pin(location::find(manager, &name, path)).await?,
            };
            Ok(Outcome { has_copy, ..inspect(&image).await? })
        }
        Task::Inspect(_) => inspect(&path).await,
        Task::Remove(file) => remove(manager, &file, path).await.map(|()| Outcome::default()),
        Task::Snapshot { volume, .. } => tokio::select! {
            outcome = Box::pin(snapshot(manager, &volume, &path, &link.sender)) => outcome,
            frame = link.receiver.receive() => frame.and(Err(io::Error::other("unexpected frame"))),
        },
        Task::Adopt { volume } => tokio::select! {
            outcome = Box::pin(adoption::run(manager, &volume, &path, &link.sender)) => {
                outcome?;
                inspect(&path).await
            }
            frame = link.receiver.receive() => frame.and(Err(io::Error::other("unexpected frame"))),
        },
        Task::Send(_) | Task::Receive { .. } | Task::MoveOut { .. } | Task::Unseal { .. } => {
            Box::pin(transfer::run(manager, task, link)).await
        }
        Task::Backup { .. } | Task::Restore { .. } => {
            Box::pin(backup::run(manager, task, link)).await
        }
    }
}

/// Validates all names in a task, and returns the path of the file that the task works on.
fn file_of(directory: &Path, task: &Task) -> io::Result<PathBuf> {
    let locate = |file: &File| {
        let path = file.path().map(|path| directory.join(path));
        path.ok_or_else(|| io::Error::other(format!("{file:?} has an invalid name")))
    };
    match task {
        Task::Inspect(file) | Task::Remove(file) | Task::Send(file) => locate(file),
        Task::Snapshot { volume, name } => {
            locate(&File::Image(volume.clone())).and(locate(&File::Snapshot(name.clone())))
        }
        Task::Receive { volume, .. }
        | Task::MoveOut { volume }
        | Task::Unseal { volume }
        | Task::Adopt { volume }
        | Task::Backup { volume, .. }
        | Task::Restore { volume, .. } => locate(&File::Image(volume.clone())),
    }
}

fn create_folder(folder: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    image::sync_parent(folder)
}

async fn inspect(path: &Path) -> io::Result<Outcome> {
    let path = path.to_owned();
    in_background(move || match fs::metadata(&path) {
        Ok(found) => {
            // Servers assume that a reported file is durable, but the session that wrote it may
            // have ended between the rename and the sync.
            image::sync_parent(&path)?;
            Ok(Outcome { size: Some(found.len()), ..Outcome::default() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Outcome::default()),
        Err(error) => Err(error),
    })
    .await
}

async fn snapshot(
    manager: &Arc<VolumeManager>,
    volume: &str,
    path: &Path,
    sender: &Sender,
) -> io::Result<Outcome> {
    let lock = lock_snapshot(manager, path).await;
    if !tokio::fs::try_exists(path).await? {
        let copy = Prepared::new(manager, volume, sender).await?.finish().await?;
        let path = path.to_owned();
        in_background(move || {
            let _lock = lock;
            image::publish(copy.path(), &path)
        })
        .await?;
    }
    inspect(path).await
}

/// Takes the lock that keeps a cancelled session from publishing a volume snapshot after its
/// removal.
async fn lock_snapshot(manager: &VolumeManager, path: &Path) -> tokio::sync::OwnedMutexGuard<()> {
    manager.local_volumes.copies.lock(&path.to_string_lossy()).await
}

async fn remove(manager: &VolumeManager, file: &File, path: PathBuf) -> io::Result<()> {
    let lock = match file {
        File::Snapshot(_) => lock_snapshot(manager, &path).await,
        File::Image(name) | File::Incoming(name) | File::Moved(name) => {
            manager.local_volumes.lock(name).lock_owned().await
        }
    };
    if let File::Image(name) | File::Moved(name) = file
        && tokio::fs::try_exists(&path).await?
    {
        let is_replaced = matches!(file, File::Moved(_))
            && tokio::fs::try_exists(path.with_extension("img")).await?;
        let image = Image { file: path.clone(), mount_point: None, options: Vec::new() };
        let is_attached = image.device().await.map_err(io::Error::other)?.is_some();
        if is_attached || (!is_replaced && sync::fetch(manager, name).await?.is_some()) {
            return Err(io::Error::other(format!(
                "{} is kept: it is attached, or its PersistentVolume is on this node",
                path.display()
            )));
        }
    }
    in_background(move || {
        let _lock = lock;
        image::remove_files(&[path])
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_the_directory() {
        let snapshot =
            |volume: &str, name: &str| Task::Snapshot { volume: volume.into(), name: name.into() };
        for (task, expected) in [
            (snapshot("a", "b"), Some("/data/snapshots/b.img")),
            (snapshot("../a", "b"), None),
            (snapshot("a", "../a"), None),
            (Task::Remove(File::Moved("a.b".into())), Some("/data/a.b.moved")),
            (Task::Send(File::Image("/a".into())), None),
            (Task::Unseal { volume: String::new() }, None),
        ] {
            let found = file_of(Path::new("/data"), &task).ok();
            assert_eq!(found, expected.map(PathBuf::from), "{task:?}");
        }
    }
}
