//! Finds the backups of a history that the store has lost, because it was set back to an older disk.
//!
//! Their revisions give them away only until the store has caught up, so their names are kept in a
//! key of the store. Servers of earlier releases ignore the key.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use kontiki_raft::{KeyRange, Op, Put, RangeRequest, Store, Txn};

use super::name::{Name, Stored};

const KEY: &str = "/registry/kontiki/backups/abandoned";

/// Returns the abandoned backups among `stored`, including those from before a `kontiki recover`,
/// and records the ones that are new.
pub(super) async fn find(store: &Store, stored: &[Stored]) -> Result<BTreeSet<Name>> {
    // This read is linearizable and follows the listing, so no regular backup is ahead of it.
    let reply = store.range(RangeRequest::new(KeyRange::key(KEY))).await?;
    let recorded = reply.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok());
    let mut recorded: BTreeSet<String> = recorded.unwrap_or_default();
    let count_before = recorded.len();
    let names = stored.iter().map(|backup| backup.name);
    let is_ahead = |name: &Name| is_own(store, name) && name.revision > reply.revision.0;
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
