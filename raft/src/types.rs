//! The data model of the store: revisions, keys, transactions, ranges and watch events.
//!
//! It is etcd's v3 data model: one [`Revision`] per transaction; a create revision, a mod revision
//! and a version per key.

mod lease;
mod read;
mod txn;

use std::fmt;

use bytes::Bytes;
use kontiki_base::Fence;
use serde::{Deserialize, Serialize};

pub use self::{
    lease::{Lease, LeaseGrant, LeaseStatus},
    read::{
        Consistency, Range, RangeReply, RangeRequest, RevisionBounds, Sort, SortOrder, SortTarget,
    },
    txn::{Compare, Delete, Op, OpResult, Put, Relation, ReserveUse, Target, Txn, TxnReply},
};

/// The store's revision: it rises by one with every transaction that writes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The id of a member of the cluster. Random, and never used twice.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The id of a lease; 0 means none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct LeaseId(pub i64);

/// A key with its value and metadata, as of some revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    pub key: Bytes,
    /// The value; empty when only keys were asked for.
    pub value: Bytes,
    /// Revision of the transaction that created the key.
    pub create_revision: Revision,
    /// Revision of the transaction that last wrote it.
    pub mod_revision: Revision,
    /// Writes since its creation; 1 right after.
    pub version: u64,
    /// The lease it is attached to.
    pub lease: LeaseId,
}

/// A half-open interval of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    pub start: Bytes,
    /// First key after the range; `None` has no upper bound.
    pub end: Option<Bytes>,
}

impl KeyRange {
    pub fn key(key: impl Into<Bytes>) -> KeyRange {
        let start = key.into();
        let mut end = start.to_vec();
        end.push(0);
        KeyRange { start, end: Some(end.into()) }
    }

    /// All keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> KeyRange {
        let start = prefix.into();
        let mut end = start.to_vec();
        while let Some(last) = end.pop() {
            if last < u8::MAX {
                end.push(last + 1);
                return KeyRange { start, end: Some(end.into()) };
            }
        }
        KeyRange { start, end: None }
    }

    /// The key, if the range has exactly one.
    pub fn single(&self) -> Option<&Bytes> {
        let end = self.end.as_ref()?;
        let one = end.split_last() == Some((&0, self.start.as_ref()));
        one.then_some(&self.start)
    }

    /// Whether `key` lies within.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_ref() && self.end.as_ref().is_none_or(|end| key < end.as_ref())
    }
}

/// A subscription to changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    pub range: KeyRange,
    /// First revision to deliver; `None` starts with the next change. Past revisions are replayed;
    /// compacted ones are an error.
    pub from: Option<Revision>,
    /// Whether events carry the value before the change.
    pub previous: bool,
}

/// The changes of one revision that a watch asked for, in the order of the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchBatch {
    pub revision: Revision,
    /// At least one, unless the batch only reports progress.
    pub events: Vec<WatchEvent>,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub kind: WatchEventKind,
    /// The key as the change left it. For a delete: key and mod revision of the delete.
    pub kv: KeyValue,
    /// The key before the change, if asked for and still known.
    pub previous: Option<KeyValue>,
}

/// Kinds of [`WatchEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEventKind {
    Put,
    Delete,
}

/// A member as it is in the replicated membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: MemberId,
    /// The host's name, for people.
    pub name: String,
    /// `host:port` where peers reach it. It may change.
    pub peer_address: String,
    /// `host:port` of its API server, for clients and joiners.
    pub api_address: String,
    /// The `host:port` at which the member serves etcd's API, or empty if it does not. For a
    /// witness, see [`Member::witness_address`].
    pub client_address: String,
    pub voter: bool,
}

/// The prefix of a witness's client address. A separate field is not possible while the
/// membership's encoding must stay compatible with earlier releases.
pub(crate) const WITNESS_PREFIX: &str = "witness://";

impl Member {
    /// Encodes a witness's `host:port` as a client address, which marks the member as a witness.
    pub fn client_address_of_witness(address: &str) -> String {
        format!("{WITNESS_PREFIX}{address}")
    }

    /// `host:port` of a witness's port for agents and other servers. It has no API address.
    pub fn witness_address(&self) -> Option<&str> {
        self.client_address.strip_prefix(WITNESS_PREFIX)
    }

    /// Whether the member is a witness, which serves no clients and hands over leadership at once.
    pub fn is_witness(&self) -> bool {
        self.witness_address().is_some()
    }
}

/// The leader, as far as this member knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<MemberId>,
    /// Set exactly while this member leads and has committed an entry in its term.
    pub fence: Option<Fence>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_ends_after_its_last_key() {
        let cases: [(&[u8], Option<&[u8]>); 4] =
            [(b"/a/", Some(b"/a0")), (b"a\xff", Some(b"b")), (b"\xff\xff", None), (b"", None)];
        for (prefix, end) in cases {
            let range = KeyRange::prefix(prefix.to_vec());
            assert_eq!(range.end.as_deref(), end, "prefix {prefix:?}");
        }
    }

    #[test]
    fn single_key_range_contains_only_its_key() {
        let range = KeyRange::key("a");
        assert!(range.contains(b"a"));
        assert_eq!(range.single().map(Bytes::as_ref), Some(b"a".as_ref()));
        assert_eq!(KeyRange::prefix("a").single(), None);
        assert!(!range.contains(b"a\0"));
        assert!(!range.contains(b"b"));
    }
}
