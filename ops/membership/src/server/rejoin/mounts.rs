//! Waits for the disks that held the store. A server that joined again on a bare mount point would
//! lose its new store, and the cluster a voter, as soon as the disk is mounted.

use std::{path::Path, time::Duration};

use anyhow::{Result, bail};
use kontiki_raft::is_mount_point;
use tokio::time::{Instant, sleep};

use super::{
    LOOK_EVERY,
    record::{self, Record},
};

/// Returns the store's folders that are mount points, outermost first.
pub(super) fn list(data: &Path) -> Vec<String> {
    let folders = ["store", "store/log", "store/state"].into_iter();
    folders.filter(|folder| is_mount_point(&data.join(folder))).map(str::to_owned).collect()
}

/// Returns the recorded mount points that are not mounted, relative to the data directory.
pub fn missing(data: &Path) -> Result<Vec<String>> {
    let mut folders = Record::load(data)?.mounts;
    folders.retain(|folder| !is_mount_point(&data.join(folder)));
    Ok(folders)
}

/// Whether a server would wait for a disk at `folder` of its data directory.
pub fn is_awaited(data: &Path, folder: &str) -> bool {
    missing(data).is_ok_and(|folders| folders.iter().any(|awaited| awaited == folder))
}

/// Fails if a disk of the store is not mounted, because an old copy may lie under its mount point.
/// A damaged record is ignored, so that it prevents no recovery.
pub fn refuse_missing(data: &Path) -> Result<()> {
    let Some(folder) = missing(data).unwrap_or_default().pop() else { return Ok(()) };
    bail!("this needs a disk that is {}", describe(data, &data.join(folder)))
}

/// Waits until the recorded mount points are mounted. A store that is there without them does not
/// end the wait, because it may be an old copy that the disk has been hiding.
pub(in crate::server) async fn wait(data: &Path) -> Result<()> {
    const WARN_EVERY: Duration = Duration::from_mins(1);
    for folder in missing(data)?.iter().map(|folder| data.join(folder)) {
        let mut next_warning = Instant::now();
        while !is_mount_point(&folder) {
            if Instant::now() >= next_warning {
                let disk = describe(data, &folder);
                tracing::warn!("waiting until a disk is {disk} and restart the server");
                next_warning = Instant::now() + WARN_EVERY;
            }
            sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
}

fn describe(data: &Path, folder: &Path) -> String {
    format!(
        "mounted at {}, where the store was; to go on without that disk, remove `mounts` from {}",
        folder.display(),
        data.join(record::FILE).display()
    )
}

#[cfg(test)]
mod tests {
    use std::{fs, pin::pin, time::Duration};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn bare_mount_point_stays_empty_until_a_disk_is_mounted() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path();
        let store = data.join("store");
        fs::create_dir(&store).unwrap();
        assert!(list(data).is_empty());
        wait(data).await.unwrap();

        Record::update(data, |record| record.mounts.push("store".to_owned())).unwrap();
        let mut waiting = pin!(wait(data));
        timeout(Duration::from_millis(10), &mut waiting).await.unwrap_err();
        fs::remove_dir(&store).unwrap();
        // A link to a mount point needs no privileges.
        std::os::unix::fs::symlink("/proc", &store).unwrap();
        assert_eq!(list(data), ["store"]);
        waiting.await.unwrap();
    }

    #[tokio::test]
    async fn store_under_a_mount_point_is_used_only_once_the_disk_is_given_up() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path();
        fs::create_dir_all(data.join("store/log")).unwrap();
        fs::write(data.join("store/log/CURRENT"), "").unwrap();
        Record::update(data, |record| record.mounts.push("store".to_owned())).unwrap();
        assert!(is_awaited(data, "store"));
        assert!(!is_awaited(data, "kubelet/local-volumes"));
        timeout(Duration::from_millis(10), wait(data)).await.unwrap_err();
        refuse_missing(data).unwrap_err();

        Record::update(data, |record| record.mounts.clear()).unwrap();
        refuse_missing(data).unwrap();
        assert!(!is_awaited(data, "store"));
        wait(data).await.unwrap();
    }
}
