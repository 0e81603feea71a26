//! The cluster's last scheduled backup, as one key of the store.
//!
//! It is no API object, so that no webhook or quota can keep it from being written. Servers of
//! earlier releases ignore the key.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use jiff::Timestamp;
use kontiki_base::backoff::Backoff;
use kontiki_raft::{
    Consistency, KeyRange, Op, Put, RangeRequest, Revision, Store, Txn, WatchRequest,
};
use serde::{Deserialize, Serialize};

use super::name::Summary;

pub(super) const KEY: &str = "/registry/kontiki/backups/last";

/// A backup that has succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) backup: Summary,
    pub(super) server: String,
    pub(super) destination: String,
    pub(super) duration_seconds: f64,
    /// The time of the last verified backup.
    pub(super) verified: Option<Timestamp>,
}

impl Record {
    pub(super) fn time(&self) -> Timestamp {
        Timestamp::from_second(self.backup.time).unwrap_or_default()
    }

    pub(super) async fn write(&self, store: &Store) -> Result<()> {
        store.txn(Txn::from_ops([Op::Put(Put::new(KEY, serde_json::to_vec(self)?))])).await?;
        Ok(())
    }
}

/// The record as this member has it, and the store's revision.
pub(super) async fn read(store: &Store) -> Result<(Option<Record>, Revision)> {
    let (value, revision) = applied(store, KEY).await?;
    Ok((value.and_then(|value| serde_json::from_slice(&value).ok()), revision))
}

/// The value of a key as this member has it, and the store's revision.
pub(super) async fn applied(store: &Store, key: &str) -> Result<(Option<Bytes>, Revision)> {
    let request = RangeRequest::new(KeyRange::key(key.to_owned()));
    let mut reply =
        store.range(RangeRequest { consistency: Consistency::Serializable, ..request }).await?;
    Ok((reply.kvs.pop().map(|kv| kv.value), reply.revision))
}

/// Waits until `key` changes after the revision `after`.
pub(super) async fn changed(store: &Store, key: &str, after: Revision) -> Result<()> {
    let range = KeyRange::key(key.to_owned());
    let from = Some(Revision(after.0 + 1));
    let mut watch = store.watch(WatchRequest { range, from, previous: false }).await?;
    while watch.recv().await?.events.is_empty() {}
    Ok(())
}

/// Reports the record and each change of it, without end.
pub(super) async fn follow(store: &Store, report: impl Fn(Option<Record>)) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
    loop {
        let next = async {
            let (record, revision) = read(store).await?;
            report(record);
            changed(store, KEY, revision).await
        };
        match next.await {
            Ok(()) => backoff.reset(),
            Err(error) => backoff.failed("follow the record of backups", error).await,
        }
    }
}
