//! Waits for the disks that held the store. A server that joined again on a bare mount point would
//! lose its new store, and the cluster a voter, as soon as the disk is mounted.

use std::path::Path;

use anyhow::Result;
use kontiki_raft::{backup, is_mount_point};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    LOOK_EVERY,
    record::{self, Record},
};

/// Returns the store's folders that are mount points, outermost first.
pub(super) fn list(data: &Path) -> Vec<String> {
    let folders = ["store", "store/log", "store/state"].into_iter();
    folders.filter(|folder| is_mount_point(&data.join(folder))).map(str::to_owned).collect()
}

/// Waits until the recorded mount points are mounted. A store that is there without them has been
/// moved, recovered or restored, and is used at once.
pub(in crate::server) async fn wait(data: &Path) -> Result<()> {
    let record = Record::load(data)?;
    for folder in record.mounts.iter().map(|folder| data.join(folder)) {
        if is_mount_point(&folder) || has_current_store(data, &record).await? {
            continue;
        }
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

/// Whether there is a store whose member has not been replaced.
async fn has_current_store(data: &Path, record: &Record) -> Result<bool> {
    let store = data.join("store");
    // The survey would create a log in a bare mount point.
    if !store.join("log/CURRENT").exists() {
        return Ok(false);
    }
    let survey = spawn_blocking(move || backup::survey(&store)).await?;
    Ok(survey.is_ok_and(|found| !record.replaced.contains(&found.member.to_string())))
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
}
