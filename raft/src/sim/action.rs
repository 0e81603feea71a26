//! The actions of clients, and their outcomes.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    Store,
    error::{CommandError, Error},
    types::{
        Compare, Consistency, Delete, KeyRange, Lease, LeaseGrant, LeaseId, Op, Put, Range,
        RangeReply, RangeRequest, Revision, Txn, TxnReply,
    },
};

/// An action of a client. Every write has a unique value, by which it is recognized later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Put {
        key: Bytes,
        value: Bytes,
        lease: LeaseId,
    },
    /// Writes a key if it is unchanged, and reads it otherwise.
    Swap {
        key: Bytes,
        expected: Revision,
        value: Bytes,
    },
    /// Deletes a key and writes another one.
    Delete {
        key: Bytes,
        mark: Bytes,
        value: Bytes,
    },
    /// Reads two keys and writes both.
    Pair {
        keys: [Bytes; 2],
        value: Bytes,
    },
    /// Reads, possibly at a past revision.
    Read {
        range: KeyRange,
        consistency: Consistency,
        at: Option<Revision>,
    },
    Grant {
        ttl: Duration,
        together: bool,
    },
    KeepAlive {
        lease: LeaseId,
    },
    Revoke {
        lease: LeaseId,
    },
    Compact {
        revision: Revision,
    },
}

/// The outcome, as the client learned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Txn(TxnReply),
    Read(RangeReply),
    Granted(Lease),
    /// It succeeded without a result.
    Done,
    /// It was not applied and never will be.
    Refused(String),
    /// It may have been applied, or may be later.
    Unknown(String),
}

fn put(key: &Bytes, value: &Bytes) -> Op {
    Op::Put(Put { previous: true, ..Put::new(key.clone(), value.clone()) })
}

fn read(key: &Bytes) -> Op {
    Op::Range(Range::new(KeyRange::key(key.clone())))
}

impl Action {
    /// The transaction, if it is one.
    pub(super) fn txn(&self) -> Option<Txn> {
        match self {
            Action::Put { key, value, lease } => {
                let put = Put { lease: Some(*lease), ..Put::new(key.clone(), value.clone()) };
                Some(Txn::from_ops([Op::Put(Put { previous: true, ..put })]))
            }
            Action::Swap { key, expected, value } => Some(Txn {
                compares: vec![Compare::mod_revision(key.clone(), *expected)],
                success: vec![put(key, value)],
                failure: vec![read(key)],
                fence: None,
            }),
            Action::Delete { key, mark, value } => {
                let range = KeyRange::key(key.clone());
                let delete = Op::Delete(Delete { range, previous: true });
                Some(Txn::from_ops([delete, put(mark, value)]))
            }
            Action::Pair { keys: [a, b], value } => {
                Some(Txn::from_ops([read(a), read(b), put(a, value), put(b, value)]))
            }
            _ => None,
        }
    }

    /// The unique value, if it writes.
    pub(super) fn tag(&self) -> Option<&Bytes> {
        match self {
            Action::Put { value, .. }
            | Action::Swap { value, .. }
            | Action::Delete { value, .. }
            | Action::Pair { value, .. } => Some(value),
            _ => None,
        }
    }

    pub(super) async fn execute(&self, store: &Store) -> Outcome {
        if let Some(txn) = self.txn() {
            return store.txn(txn).await.map_or_else(unclear, Outcome::Txn);
        }
        match self {
            Action::Read { range, consistency, at } => {
                let mut request = RangeRequest::new(range.clone());
                request.consistency = *consistency;
                request.query.revision = *at;
                store.range(request).await.map_or_else(unclear, Outcome::Read)
            }
            Action::Grant { ttl, together } => {
                let grant = LeaseGrant { id: None, ttl: *ttl, single_revision: *together };
                store.lease_grant(grant).await.map_or_else(unclear, Outcome::Granted)
            }
            Action::KeepAlive { lease } => {
                store.lease_keep_alive(*lease).await.map_or_else(unclear, |_| Outcome::Done)
            }
            Action::Revoke { lease } => {
                store.lease_revoke(*lease).await.map_or_else(unclear, |()| Outcome::Done)
            }
            Action::Compact { revision } => {
                store.compact(*revision).await.map_or_else(unclear, |()| Outcome::Done)
            }
            _ => unreachable!("a transaction"),
        }
    }
}

fn unclear(error: Error) -> Outcome {
    match error {
        Error::Refused(refusal) if !matches!(refusal, CommandError::Outdated { .. }) => {
            Outcome::Refused(refusal.to_string())
        }
        other => Outcome::Unknown(kontiki_base::errors::error_chain(&other)),
    }
}
