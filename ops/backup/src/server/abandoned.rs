//! Finds the backups of a history that the store has lost, because it was set back to an older disk.
//!
//! Their revisions give them away only until the store has caught up, so their names are kept in a
//! key of the store. Servers of earlier releases ignore the key.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use jiff::Timestamp;
use kontiki_raft::{KeyRange, Op, Put, RangeRequest, Store, Txn};

use super::name::{Name, Stored};

const KEY: &str = "/registry/kontiki/backups/abandoned";

/// The store's revision at some time. No regular backup from before then has a later revision.
#[derive(Clone, Copy)]
pub(super) struct Baseline {
    time: Timestamp,
    revision: u64,
}

impl Baseline {
    pub(super) async fn read(store: &Store) -> Result<Baseline> {
        let time = Timestamp::now();
        let reply = store.range(RangeRequest::new(KeyRange::key(KEY))).await?;
        Ok(Baseline { time, revision: reply.revision.0 })
    }

    fn is_behind(self, backup: &Name) -> bool {
        backup.time.as_second() < self.time.as_second() && backup.revision > self.revision
    }
}

/// Returns the abandoned backups among `stored`, including those from before a `kontiki recover`,
/// and records the ones that are new.
pub(super) async fn find(
    store: &Store,
    stored: &[Stored],
    baseline: Option<Baseline>,
) -> Result<BTreeSet<Name>> {
    // This read is linearizable and follows the listing, so no regular backup is ahead of it.
    let reply = store.range(RangeRequest::new(KeyRange::key(KEY))).await?;
    let recorded = reply.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok());
    let mut recorded: BTreeSet<String> = recorded.unwrap_or_default();
    let count_before = recorded.len();
    let names = stored.iter().map(|backup| backup.name);
    let is_ahead = |name: &Name| {
        let was_ahead = baseline.is_some_and(|baseline| baseline.is_behind(name));
        is_own(store, name) && (was_ahead || name.revision > reply.revision.0)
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
    Ok(find(store, stored, None).await?.into_iter().rfind(|name| is_own(store, name)))
}

fn is_own(store: &Store, name: &Name) -> bool {
    name.cluster == store.cluster_id() && name.generation == store.generation()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_backup_with_a_later_revision_is_abandoned() {
        let baseline = Baseline { time: Timestamp::from_millisecond(10_500).unwrap(), revision: 5 };
        for (second, revision, expected) in [(9, 6, true), (9, 5, false), (10, 6, false)] {
            let time = Timestamp::from_second(second).unwrap();
            let backup = Name { cluster: 1, generation: 1, time, revision };
            assert_eq!(baseline.is_behind(&backup), expected, "{backup}");
        }
    }
}
