//! Waits for the disks that held the store. A server that joined again on a bare mount point would
//! lose its new store, and the cluster a voter, as soon as the disk is mounted.

use std::path::Path;

use anyhow::Result;
use kontiki_raft::is_mount_point;
use tokio::time::sleep;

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

/// Records where a recovered store is, so that the server does not wait for a former disk.
pub fn record_current(data: &Path) -> Result<()> {
    Record::update(data, |record| record.mounts = list(data))
}

/// Waits until the recorded mount points are mounted. A store that is there without them does not
/// end the wait, because it may be an old copy that the disk has been hiding.
pub(in crate::server) async fn wait(data: &Path) -> Result<()> {
    for folder in missing(data)?.iter().map(|folder| data.join(folder)) {
        tracing::warn!(
            "waiting until a disk is mounted at {}, where the store was; to go on without that \
             disk, remove `mounts` from {} and restart the server",
            folder.display(),
            data.join(record::FILE).display()
        );
        while !is_mount_point(&folder) {
            sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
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
    async fn store_under_a_mount_point_is_used_only_after_a_recovery() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path();
        fs::create_dir_all(data.join("store/log")).unwrap();
        fs::write(data.join("store/log/CURRENT"), "").unwrap();
        Record::update(data, |record| record.mounts.push("store".to_owned())).unwrap();
        assert!(is_awaited(data, "store"));
        assert!(!is_awaited(data, "kubelet/local-volumes"));
        timeout(Duration::from_millis(10), wait(data)).await.unwrap_err();

        record_current(data).unwrap();
        assert!(!is_awaited(data, "store"));
        wait(data).await.unwrap();
    }
}
