//! Operations on the files of a volume whose server may not respond.
//!
//! The kernel then blocks the thread, perhaps forever. So they run on threads of their own, at most
//! one for each volume, and only the pod that needs the files waits for them.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};

type Locks = Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>>;

/// Held by the thread that works on a volume, by the volume's path.
static LOCKS: LazyLock<Locks> = LazyLock::new(Locks::default);

/// Runs file operations in the volume that is mounted at `volume`. Fails if they take longer than
/// `limit`, or if earlier ones still do.
pub async fn run<T: Send + 'static>(
    volume: &Path,
    limit: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let lock = {
        let mut locks = LOCKS.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(volume.to_owned()).or_default().clone()
    };
    let (sender, outcome) = oneshot::channel();
    let waiting = async {
        let guard = lock.lock_owned().await;
        std::thread::Builder::new().name("volume".to_owned()).spawn(move || {
            let _ = sender.send(work());
            drop(guard);
        })?;
        outcome.await.map_err(io::Error::other)?
    };
    timeout(limit, waiting).await.unwrap_or_else(|_| {
        let message = format!("the volume at {} does not respond", volume.display());
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn hung_volume_blocks_no_other_and_one_thread() {
        let (resume, hung) = mpsc::channel::<()>();
        let short = Duration::from_millis(50);
        let long = Duration::from_secs(60);
        let first = run(Path::new("/hung"), short, move || Ok(hung.recv().is_ok())).await;
        assert_eq!(first.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let second =
            run(Path::new("/hung"), short, || -> io::Result<()> { panic!("it ran") }).await;
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(run(Path::new("/other"), long, || Ok(1)).await.unwrap(), 1);
        resume.send(()).unwrap();
        assert_eq!(run(Path::new("/hung"), long, || Ok(2)).await.unwrap(), 2);
    }
}
