//! Reads of keys.

use serde::{Deserialize, Serialize};

use super::{KeyRange, KeyValue, Revision};

/// A query: as a [`RangeRequest`], or as an operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub range: KeyRange,
    /// At which revision; `None` is the latest. A compacted one is an error.
    pub revision: Option<Revision>,
    /// Most keys to return; 0 is no limit.
    pub limit: u64,
    /// The order, which also decides which keys a limit leaves out; `None` is by key, ascending.
    pub sort: Option<Sort>,
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Return only keys that were last written within these bounds. All keys are counted.
    pub mod_revisions: RevisionBounds,
    /// Return only keys that were created within these bounds. All keys are counted.
    pub create_revisions: RevisionBounds,
}

impl Range {
    /// Everything in the range, as it is.
    pub fn new(range: KeyRange) -> Range {
        Range {
            range,
            revision: None,
            limit: 0,
            sort: None,
            keys_only: false,
            count_only: false,
            mod_revisions: RevisionBounds::default(),
            create_revisions: RevisionBounds::default(),
        }
    }
}

/// An order of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    /// The field to sort by; equal keys stay in order.
    pub target: SortTarget,
    pub order: SortOrder,
}

/// The field of a [`Sort`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

/// The direction of a [`Sort`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    Ascending,
    Descending,
}

/// Revisions from `min` to `max`, both inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionBounds {
    /// The lowest; `None` is any.
    pub min: Option<Revision>,
    /// The highest; `None` is any.
    pub max: Option<Revision>,
}

impl RevisionBounds {
    /// Whether a revision lies within.
    pub fn contains(&self, revision: Revision) -> bool {
        self.min.is_none_or(|min| revision >= min) && self.max.is_none_or(|max| revision <= max)
    }
}

/// A read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    pub query: Range,
    pub consistency: Consistency,
    /// Whether [`RangeReply::count`] must be exact when a limit leaves keys out: counting costs as
    /// much as reading the keys.
    pub with_count: bool,
}

impl RangeRequest {
    /// A linearizable read of everything in the range.
    pub fn new(range: KeyRange) -> RangeRequest {
        RangeRequest {
            query: Range::new(range),
            consistency: Consistency::Linearizable,
            with_count: true,
        }
    }
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees everything that was acknowledged before the read began.
    Linearizable,
    /// Reads what this member has applied.
    Serializable,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeReply {
    /// The store's revision at the time of the read, not the requested one.
    pub revision: Revision,
    /// Keys in order.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit left some out.
    pub more: bool,
    /// All keys in the range at that revision, regardless of limit and bounds. A lower bound if
    /// `more` is set and no exact count was requested.
    pub count: u64,
}
