//! The local snapshots before an upgrade.
//!
//! The new binary takes them, so they do not depend on the former release or on how the server is
//! restarted: one when another release first has the store open, and one before it lets the cluster
//! version rise. Until then the store has only what the former release can restore.

use std::path::{Path, PathBuf};

use anyhow::Result;
use kontiki_raft::{DATA_LEVEL, Store};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::server::name::Name;

const FILE: &str = "release.json";

/// What may write to a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Writer {
    release: String,
    cluster_version_max: u32,
    /// The last snapshot that was taken for an upgrade.
    snapshot: Option<String>,
}

impl Writer {
    fn this(cluster_version_max: u32) -> Writer {
        Writer {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_version_max,
            snapshot: None,
        }
    }

    /// Reads the record. Releases without one knew cluster version 6 at most.
    fn load(folder: &Path) -> Writer {
        let text = std::fs::read(folder.join(FILE)).unwrap_or_default();
        let unrecorded = || Writer { release: String::new(), ..Writer::this(6) };
        serde_json::from_slice(&text).unwrap_or_else(|_| unrecorded())
    }

    /// Writes the record. Without it the next start only takes a needless snapshot.
    fn save(&self, folder: &Path) {
        let save = || -> Result<()> {
            kontiki_files::create_private_directory(folder)?;
            kontiki_files::write_private(&folder.join(FILE), &serde_json::to_string(self)?)
        };
        if let Err(error) = save() {
            tracing::info!("cannot record the release of the local snapshots: {error:#}");
        }
    }

    fn needs_snapshot_after(&self, former: &Writer) -> bool {
        self.release != former.release || self.cluster_version_max > former.cluster_version_max
    }
}

/// The highest cluster version that this server accepts.
pub struct VersionLimit {
    folder: PathBuf,
    /// The limit by the settings and by `kontiki upgrade`.
    wanted: watch::Sender<u32>,
    /// The limit that the store has.
    effective: watch::Sender<u32>,
}

impl VersionLimit {
    /// Reads the data directory, before its store is opened.
    pub fn load(data_dir: &Path, wanted: Option<u32>) -> VersionLimit {
        let folder = super::folder(data_dir);
        let wanted = highest(wanted);
        // A new store has nothing to go back to.
        if !data_dir.join("store/state/CURRENT").exists() {
            Writer::this(wanted).save(&folder);
        }
        let effective = watch::Sender::new(wanted.min(Writer::load(&folder).cluster_version_max));
        VersionLimit { folder, wanted: watch::Sender::new(wanted), effective }
    }

    /// The limit with which the store is opened.
    pub fn effective(&self) -> u32 {
        *self.effective.borrow()
    }

    /// Changes the limit, and waits until the store has it. Dropping the future does not undo that.
    pub async fn allow(&self, wanted: Option<u32>) {
        self.wanted.send_replace(highest(wanted));
        self.settled().await;
    }

    /// Waits until no snapshot holds the cluster version back.
    pub async fn settled(&self) {
        let wanted = *self.wanted.borrow();
        let _ = self.effective.subscribe().wait_for(|effective| *effective >= wanted).await;
    }

    /// Does not hold back a store that has the wanted version already, as a restored one may.
    pub(super) fn lift_if_reached(&self, store: &Store) {
        let wanted = *self.wanted.borrow();
        if store.cluster_version() >= wanted {
            self.apply(store, wanted);
        }
    }

    /// Gives the store each wanted limit, after a snapshot if that is needed.
    pub(super) async fn follow<F: Future<Output = Option<Name>>>(
        &self,
        store: &Store,
        take_snapshot: impl Fn() -> F,
    ) {
        let mut changes = self.wanted.subscribe();
        loop {
            let mut writer = Writer::this(*changes.borrow_and_update());
            let former = Writer::load(&self.folder);
            writer.snapshot.clone_from(&former.snapshot);
            if writer.needs_snapshot_after(&former)
                && let Some(name) = take_snapshot().await
            {
                writer.snapshot = Some(name.to_string());
            }
            if writer != former {
                writer.save(&self.folder);
            }
            self.apply(store, writer.cluster_version_max);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the last snapshot that was taken for an upgrade. It may have been deleted since.
    pub(super) fn snapshot(&self) -> Option<Name> {
        Name::parse(&Writer::load(&self.folder).snapshot?)
    }

    fn apply(&self, store: &Store, limit: u32) {
        store.allow_cluster_version(Some(limit));
        self.effective.send_replace(limit);
    }
}

fn highest(limit: Option<u32>) -> u32 {
    limit.map_or(DATA_LEVEL, |limit| limit.min(DATA_LEVEL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_release_and_a_higher_limit_need_a_snapshot() {
        let earlier = Writer { release: "0.0.1".to_owned(), ..Writer::this(5) };
        for (former, expected) in [
            (Writer::this(5), false),
            (Writer::this(6), false),
            (Writer::this(4), true),
            (earlier, true),
            (Writer::load(Path::new("/missing")), true),
        ] {
            assert_eq!(Writer::this(5).needs_snapshot_after(&former), expected, "{former:?}");
        }
    }

    #[test]
    fn only_an_existing_store_is_held_at_its_former_limit() {
        let data = tempfile::tempdir().unwrap();
        let first = |wanted| VersionLimit::load(data.path(), wanted).effective();
        assert_eq!([first(None), first(Some(4))], [DATA_LEVEL, 4]);
        std::fs::create_dir_all(data.path().join("store/state")).unwrap();
        std::fs::write(data.path().join("store/state/CURRENT"), "").unwrap();
        assert_eq!([first(None), first(Some(3))], [4, 3]);
    }
}
