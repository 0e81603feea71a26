//! Notices at a server's start that the store's disk does not answer.

use std::{
    fs::{self, File},
    path::Path,
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use kontiki_base::CancellationToken;
use tokio::{sync::oneshot, time::timeout};

/// The file in the data directory that makes one start skip the probe.
const PROBED_MARK: &str = "disk-probed";

/// Waits for a blocking call to the disk, and cancels `disk_fault` once it exceeds `patience`.
pub(super) async fn wait(
    call: impl FnOnce() + Send + 'static,
    patience: Duration,
    disk_fault: &CancellationToken,
) -> Result<()> {
    let (sender, mut finished) = oneshot::channel();
    // A thread of Tokio's pool would keep the process from exiting while the call blocks.
    let spawned = thread::Builder::new().name("store-disk".to_owned()).spawn(move || {
        call();
        let _ = sender.send(());
    });
    spawned.context("cannot start a thread to check the store's disk")?;
    if timeout(patience, &mut finished).await.is_err() {
        tracing::warn!("waiting for the store's disk, which is full or does not answer");
        disk_fault.cancel();
        let _ = finished.await;
    }
    Ok(())
}

/// Blocks until the disks of the store have answered a write. Errors are left to the store, which
/// reports them when it is opened.
pub(super) fn probe(data_dir: &Path) {
    if fs::remove_file(data_dir.join(PROBED_MARK)).is_ok() {
        return;
    }
    for name in ["store", "store/log", "store/state"] {
        // A new time has to reach the disk, but needs no space and leaves no file behind.
        if let Ok(folder) = File::open(data_dir.join(name)) {
            let _ = folder.set_modified(SystemTime::now()).and_then(|()| folder.sync_all());
        }
    }
}

/// Keeps a disk that is always slow from restarting the process again and again.
pub(super) fn skip_next_probe(data_dir: &Path) {
    let mark = data_dir.join(PROBED_MARK);
    if let Err(error) = File::create(&mark) {
        tracing::warn!("cannot write {}: {error}", mark.display());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn only_a_call_that_blocks_is_a_fault() {
        let disk_fault = CancellationToken::new();
        wait(|| (), Duration::from_hours(1), &disk_fault).await.unwrap();
        assert!(!disk_fault.is_cancelled());

        let (answer, answered) = mpsc::channel();
        let waiting = wait(move || answered.recv().unwrap(), Duration::ZERO, &disk_fault);
        let repair = async {
            disk_fault.cancelled().await;
            answer.send(()).unwrap();
        };
        tokio::join!(waiting, repair).0.unwrap();
    }

    #[test]
    fn restart_skips_one_probe_and_probes_create_nothing() {
        let root = tempfile::tempdir().unwrap();
        let store = root.path().join("store");
        fs::create_dir(&store).unwrap();
        File::open(&store).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let was_written = || store.metadata().unwrap().modified().unwrap() > SystemTime::UNIX_EPOCH;
        skip_next_probe(root.path());
        probe(root.path());
        assert!(!was_written());
        probe(root.path());
        assert!(was_written());
        assert_eq!(fs::read_dir(&store).unwrap().count(), 0);
    }
}
