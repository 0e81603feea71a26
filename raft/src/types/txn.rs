//! Transactions.

use bytes::Bytes;
use kontiki_base::Fence;
use serde::{Deserialize, Serialize};

use super::{KeyRange, KeyValue, LeaseId, Range, RangeReply, Revision};

/// A condition of a transaction. It must hold for every key of the range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys. If there are none, a key with revisions, version and lease 0 is compared; a
    /// condition on its value never holds.
    pub range: KeyRange,
    /// The relation that must hold: `current RELATION target`.
    pub relation: Relation,
    /// The field to compare, and the value to compare it with.
    pub target: Target,
}

impl Compare {
    /// The key was last written by exactly this revision.
    pub fn mod_revision(key: impl Into<Bytes>, revision: Revision) -> Compare {
        Compare {
            range: KeyRange::key(key),
            relation: Relation::Equal,
            target: Target::ModRevision(revision),
        }
    }

    /// The key does not exist.
    pub fn absent(key: impl Into<Bytes>) -> Compare {
        Compare {
            range: KeyRange::key(key),
            relation: Relation::Equal,
            target: Target::CreateRevision(Revision(0)),
        }
    }
}

/// Relations of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    Equal,
    NotEqual,
    Less,
    Greater,
}

/// The field of a key that a [`Compare`] tests, with the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    ModRevision(Revision),
    CreateRevision(Revision),
    Version(u64),
    Lease(LeaseId),
    Value(Bytes),
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    Put(Put),
    /// Deletes all keys of a range.
    Delete(Delete),
    /// Reads, after the operations before it.
    Range(Range),
    /// A nested transaction.
    Txn(Box<Txn>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    /// The new value; `None` keeps the current one, and is refused if the key does not exist.
    pub value: Option<Bytes>,
    /// The lease to attach it to, 0 for none; `None` keeps the current one, and is refused if the
    /// key does not exist.
    pub lease: Option<LeaseId>,
    /// Whether the result includes the previous version of the key.
    pub previous: bool,
}

impl Put {
    /// Writes a value without a lease.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put {
        let (key, value) = (key.into(), Some(value.into()));
        Put { key, value, lease: Some(LeaseId(0)), previous: false }
    }
}

/// Deletes all keys of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub range: KeyRange,
    /// Whether the result includes the previous versions of the keys.
    pub previous: bool,
}

impl Delete {
    pub fn new(range: KeyRange) -> Delete {
        Delete { range, previous: false }
    }
}

/// A transaction: if all compares hold, `success` is executed, otherwise `failure`; atomically,
/// at one revision.
///
/// All compares, including those of nested transactions, are decided by the state before the whole
/// transaction. A transaction that may write a key twice is refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions; without any, `success` is executed.
    pub compares: Vec<Compare>,
    /// Operations when all hold.
    pub success: Vec<Op>,
    /// Operations otherwise.
    pub failure: Vec<Op>,
    /// If set, the transaction is refused unless its log entry was committed under this leadership.
    /// Only the outermost one counts.
    pub fence: Option<Fence>,
}

/// Why a transaction that replaces values may use the reserve of a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveUse {
    /// It is a step of a deletion.
    Deletion,
    /// It keeps something going that a deletion may need.
    Update,
}

impl ReserveUse {
    /// The mark is a compare that always holds, so that members which do not know it apply the
    /// transaction alike.
    fn mark(self) -> Compare {
        let key = match self {
            ReserveUse::Deletion => "\0reserve/deletion",
            ReserveUse::Update => "\0reserve/update",
        };
        let range = KeyRange::key(key);
        Compare { range, relation: Relation::Less, target: Target::Version(u64::MAX) }
    }
}

impl Txn {
    /// Returns the same transaction, which a full disk accepts if it adds no key and little data.
    pub fn using_reserve(mut self, purpose: ReserveUse) -> Txn {
        self.compares.push(purpose.mark());
        self
    }

    pub fn reserve_use(&self) -> Option<ReserveUse> {
        let all = [ReserveUse::Deletion, ReserveUse::Update];
        all.into_iter().find(|purpose| self.compares.contains(&purpose.mark()))
    }

    /// Operations without a condition.
    pub fn from_ops(operations: impl Into<Vec<Op>>) -> Txn {
        Txn { success: operations.into(), ..Txn::default() }
    }

    /// Whether it cannot fail after its check. Other transactions may fail midway: because a nested
    /// one writes a key twice, or a delete is too large.
    pub(crate) fn cannot_fail_midway(&self) -> bool {
        let single = self.success.len() <= 1 && self.failure.len() <= 1;
        self.success.iter().chain(&self.failure).all(|operation| match operation {
            Op::Put(_) | Op::Range(_) => true,
            Op::Delete(delete) => single || delete.range.single().is_some(),
            Op::Txn(_) => false,
        })
    }

    /// Whether it may affect more keys than it names.
    pub(crate) fn touches_ranges(&self) -> bool {
        let wide = |range: &KeyRange| range.single().is_none();
        self.compares.iter().any(|compare| wide(&compare.range))
            || self.success.iter().chain(&self.failure).any(|operation| match operation {
                Op::Put(_) => false,
                Op::Delete(delete) => wide(&delete.range),
                Op::Range(request) => wide(&request.range),
                Op::Txn(inner) => inner.touches_ranges(),
            })
    }

    /// Visits the single keys that it compares, or that a branch writes.
    pub(crate) fn visit_keys(&self, visit: &mut impl FnMut(&Bytes)) {
        self.compares.iter().filter_map(|compare| compare.range.single()).for_each(&mut *visit);
        for operation in self.success.iter().chain(&self.failure) {
            match operation {
                Op::Put(put) => visit(&put.key),
                Op::Delete(delete) => delete.range.single().into_iter().for_each(&mut *visit),
                Op::Range(_) => {}
                Op::Txn(inner) => inner.visit_keys(visit),
            }
        }
    }

    /// Whether no branch of it writes.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|operation| match operation {
            Op::Put(_) | Op::Delete(_) => false,
            Op::Range(_) => true,
            Op::Txn(inner) => inner.is_read_only(),
        })
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnReply {
    /// The store's revision after the transaction: its own if it wrote anything.
    pub revision: Revision,
    /// Whether all compares held.
    pub succeeded: bool,
    /// One result per executed operation.
    pub results: Vec<OpResult>,
}

/// The result of one [`Op`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpResult {
    Put {
        /// The previous version of the key, if it was requested and the key existed.
        previous: Option<KeyValue>,
    },
    Delete {
        /// The number of deleted keys.
        deleted: u64,
        /// The deleted keys with their last values, if they were requested.
        previous: Vec<KeyValue>,
    },
    Range(RangeReply),
    /// The result of a nested transaction.
    Txn(TxnReply),
}
