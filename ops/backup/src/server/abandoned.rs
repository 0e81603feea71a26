//! Finds the backups of a history that the store has lost, because it was set back to an older disk.
//!
//! Their revisions give them away only until the store has caught up. So each leader first writes a
//! baseline to the store, with which any server can find them whenever the destination answers.
//! Their names are then kept in another key. Servers of earlier releases ignore these keys.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use bytes::Bytes;
use jiff::Timestamp;
use kontiki_api::cluster_version::Feature;
use kontiki_raft::{Delete, KeyRange, Op, Put, RangeRequest, Store, Txn};

use super::{
    name::{Name, Stored},
    record,
};

const KEY: &str = "/registry/kontiki/backups/abandoned";
const BASELINE_PREFIX: &str = "/registry/kontiki/backups/baselines/";

/// The store's revision at some time. No regular backup up to that second has reached the revision.
struct Baseline {
    key: Bytes,
    /// The key's value, in seconds since 1970.
    second: i64,
    /// The revision that created the key, so the store cannot pass it without having the baseline.
    revision: u64,
}

impl Baseline {
    async fn list(store: &Store) -> Result<Vec<Baseline>> {
        let reply = store.range(RangeRequest::new(KeyRange::prefix(BASELINE_PREFIX))).await?;
        let baselines = reply.kvs.into_iter().filter_map(|kv| {
            let second = serde_json::from_slice(&kv.value).ok()?;
            Some(Baseline { key: kv.key, second, revision: kv.create_revision.0 })
        });
        Ok(baselines.collect())
    }

    async fn write(store: &Store, key: Bytes, second: i64) -> Result<()> {
        store.txn(Txn::from_ops([Op::Put(Put::new(key, second.to_string()))])).await?;
        Ok(())
    }

    fn is_behind(&self, backup: &Name) -> bool {
        backup.time.as_second() <= self.second && backup.revision >= self.revision
    }
}

/// Records the store's present revision.
pub(super) async fn add_baseline(store: &Store) -> Result<()> {
    // A leader of an earlier release does not call `admit`, so its backups could look abandoned.
    if !Feature::BackupRetention.is_allowed_by(store.cluster_version()) {
        return Ok(());
    }
    let key = format!("{BASELINE_PREFIX}{:016x}", rand::random::<u64>());
    Baseline::write(store, key.into(), Timestamp::now().as_second()).await
}

/// Keeps a backup that is about to be written from looking abandoned. It would if it shares its
/// second with a baseline, or if the clock has been set back.
pub(super) async fn admit(store: &Store, backup: Name) -> Result<()> {
    for baseline in Baseline::list(store).await? {
        if baseline.is_behind(&backup) {
            let written = Baseline::write(store, baseline.key, backup.time.as_second() - 1).await;
            written.context("cannot record the time of the backup in the store")?;
        }
    }
    Ok(())
}

/// Records the abandoned backups among `stored`, and deletes the baselines that have done their job.
pub(super) async fn settle(store: &Store, stored: &[Stored]) -> Result<()> {
    let baselines = Baseline::list(store).await?;
    find(store, stored).await?;
    let (last, _) = record::read(store).await?;
    let names = stored.iter().map(|backup| backup.name);
    let oldest =
        names.filter(|name| name.cluster == store.cluster_id()).map(|name| name.time).min();
    for baseline in baselines {
        // A folder lacks the earlier backups until its file system is mounted.
        if last.is_none() || oldest.is_some_and(|time| time.as_second() <= baseline.second) {
            let delete = Op::Delete(Delete::new(KeyRange::key(baseline.key)));
            // A store that accepts no writes still needs backups. The next one tries again.
            if store.txn(Txn::from_ops([delete])).await.is_err() {
                break;
            }
        }
    }
    Ok(())
}

/// Returns the abandoned backups among `stored`, including those from before a `kontiki recover`,
/// and records the ones that are new.
pub(super) async fn find(store: &Store, stored: &[Stored]) -> Result<BTreeSet<Name>> {
    // This read is linearizable and follows the listing, so no regular backup is ahead of it.
    let revision = store.range(RangeRequest::new(KeyRange::key(KEY))).await?.revision;
    let baselines = Baseline::list(store).await?;
    // The names are read last, because they are written before a baseline is deleted.
    let reply = store.range(RangeRequest::new(KeyRange::key(KEY))).await?;
    let recorded = reply.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok());
    let mut recorded: BTreeSet<String> = recorded.unwrap_or_default();
    let count_before = recorded.len();
    let names = stored.iter().map(|backup| backup.name);
    let is_ahead = |name: &Name| {
        let was_ahead = baselines.iter().any(|baseline| baseline.is_behind(name));
        is_own(store, name) && (was_ahead || name.revision > revision.0)
    };
    recorded.extend(names.clone().filter(is_ahead).map(|name| name.to_string()));
    if recorded.len() > count_before {
        let put = Op::Put(Put::new(KEY, serde_json::to_vec(&recorded)?));
        store
            .txn(Txn::from_ops([put]))
            .await
            .context("cannot record that the store was set back")?;
    }
    Ok(names.filter(|name| recorded.contains(&name.to_string())).collect())
}

/// Returns the newest abandoned backup of the store's own generation. While there is one, a new
/// backup would mix two histories in one line.
pub(super) async fn newest_own(store: &Store, stored: &[Stored]) -> Result<Option<Name>> {
    Ok(find(store, stored).await?.into_iter().rfind(|name| is_own(store, name)))
}

fn is_own(store: &Store, name: &Name) -> bool {
    name.cluster == store.cluster_id() && name.generation == store.generation()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_backup_with_a_later_revision_is_abandoned() {
        let baseline = Baseline { key: Bytes::new(), second: 10, revision: 6 };
        for (second, revision, expected) in
            [(9, 6, true), (9, 5, false), (10, 6, true), (11, 6, false)]
        {
            let time = Timestamp::from_second(second).unwrap();
            let backup = Name { cluster: 1, generation: 1, time, revision };
            assert_eq!(baseline.is_behind(&backup), expected, "{backup}");
        }
    }
}
