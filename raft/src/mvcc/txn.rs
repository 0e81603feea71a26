//! Executes a transaction.
//!
//! There are three passes, as in etcd: all compares, including nested ones, choose their branches
//! by the state before the transaction; the chosen operations are checked; then they are executed.
//! The last pass can only fail if nested transactions write a key twice in a way that is not
//! visible before.

use std::{cmp::Ordering, io, ops::ControlFlow};

use bytes::Bytes;

use super::{
    keys, lease, range,
    record::{self, Header, StoredVersion, Version},
    view::{Overlay, Space, View},
};
use crate::{
    error::{CommandError, Error},
    mutations::Mutation,
    types::{
        Compare, Delete, KeyRange, KeyValue, LeaseId, Op, OpResult, Put, Range, RangeReply,
        Relation, Revision, Target, Txn, TxnReply, WatchBatch, WatchEvent, WatchEventKind,
    },
};

/// Bytes of keys and values that one delete may remove. They are held in memory until the entry is
/// applied. It must be the same on every member, or their states would differ. Lower with
/// failpoints, so that tests reach it.
pub(crate) const DELETED_BYTES_MAX: usize =
    if cfg!(feature = "failpoints") { 8 << 20 } else { 512 << 20 };

/// Why a transaction has no effect.
#[derive(Debug)]
pub(crate) enum TxnError {
    Refused(CommandError),
    Failed(io::Error),
}

impl From<io::Error> for TxnError {
    fn from(error: io::Error) -> TxnError {
        TxnError::Failed(error)
    }
}

impl From<CommandError> for TxnError {
    fn from(refusal: CommandError) -> TxnError {
        TxnError::Refused(refusal)
    }
}

impl From<Error> for TxnError {
    fn from(error: Error) -> TxnError {
        match error {
            Error::Refused(refusal) => TxnError::Refused(refusal),
            Error::Compacted { requested, oldest } => {
                TxnError::Refused(CommandError::Compacted { requested, oldest })
            }
            Error::FutureRevision { requested, current } => {
                TxnError::Refused(CommandError::FutureRevision { requested, current })
            }
            Error::Storage(error) => TxnError::Failed(error),
            other => TxnError::Failed(io::Error::other(other)),
        }
    }
}

impl From<TxnError> for Error {
    fn from(stop: TxnError) -> Error {
        match stop {
            TxnError::Refused(refusal) => refusal.into(),
            TxnError::Failed(error) => error.into(),
        }
    }
}

/// The branch of a transaction that its compares chose, with those of nested ones.
struct ResolvedBranch<'t> {
    succeeded: bool,
    operations: Vec<ResolvedOp<'t>>,
}

enum ResolvedOp<'t> {
    Put(&'t Put),
    Delete(&'t Delete),
    Range(&'t Range),
    Txn(ResolvedBranch<'t>),
}

fn choose_branch<'t>(view: &impl View, txn: &'t Txn) -> io::Result<ResolvedBranch<'t>> {
    let mut succeeded = true;
    for compare in &txn.compares {
        succeeded = succeeded && compare_holds(view, compare)?;
    }
    let operations = if succeeded { &txn.success } else { &txn.failure };
    let steps = operations.iter().map(|operation| {
        Ok(match operation {
            Op::Put(put) => ResolvedOp::Put(put),
            Op::Delete(delete) => ResolvedOp::Delete(delete),
            Op::Range(query) => ResolvedOp::Range(query),
            Op::Txn(inner) => ResolvedOp::Txn(choose_branch(view, inner)?),
        })
    });
    let operations = steps.collect::<io::Result<_>>()?;
    Ok(ResolvedBranch { succeeded, operations })
}

/// Checks all operations before any is executed.
fn check(view: &impl View, header: &Header, chosen: &ResolvedBranch<'_>) -> Result<(), TxnError> {
    for step in &chosen.operations {
        match step {
            ResolvedOp::Put(put) => check_put(view, put)?,
            ResolvedOp::Delete(_) => {}
            ResolvedOp::Range(query) => {
                range::resolve_revision(header, query.revision)?;
            }
            ResolvedOp::Txn(inner) => check(view, header, inner)?,
        }
    }
    Ok(())
}

fn check_put(view: &impl View, put: &Put) -> Result<(), TxnError> {
    let keeps = put.value.is_none() || put.lease.is_none();
    if keeps && view.get(Space::Current, &put.key)?.is_none() {
        return Err(CommandError::KeyNotFound { key: readable(&put.key) }.into());
    }
    match put.lease {
        Some(lease) if lease.0 != 0 && !lease::exists(view, lease)? => {
            Err(CommandError::LeaseNotFound { lease }.into())
        }
        _ => Ok(()),
    }
}

/// Executes a transaction that only reads.
pub(crate) fn read(view: &impl View, txn: &Txn) -> Result<TxnReply, TxnError> {
    let header = Header::load(view)?;
    let mut overlay = Overlay::new(view);
    Execution::new(&mut overlay, header).run(txn)
}

/// A transaction that is being executed: all its writes have the same revision.
pub(super) struct Execution<'o, 'v, V: View> {
    overlay: &'o mut Overlay<'v, V>,
    /// The store's header before it.
    before: Header,
    events: Vec<WatchEvent>,
}

impl<'o, 'v, V: View> Execution<'o, 'v, V> {
    pub(super) fn new(overlay: &'o mut Overlay<'v, V>, before: Header) -> Self {
        Execution { overlay, before, events: Vec::new() }
    }

    /// The changes, if there were any.
    pub(super) fn finish(self) -> Option<WatchBatch> {
        let revision = self.own_revision();
        (!self.events.is_empty()).then_some(WatchBatch { revision, events: self.events })
    }

    fn own_revision(&self) -> Revision {
        Revision(self.before.revision.0 + 1)
    }

    /// The store's revision after the operations so far.
    pub(super) fn revision(&self) -> Revision {
        if self.events.is_empty() { self.before.revision } else { self.own_revision() }
    }

    pub(super) fn run(&mut self, txn: &Txn) -> Result<TxnReply, TxnError> {
        let chosen = choose_branch(self.overlay, txn)?;
        check(self.overlay, &self.before, &chosen)?;
        self.execute(chosen)
    }

    fn execute(&mut self, chosen: ResolvedBranch<'_>) -> Result<TxnReply, TxnError> {
        let mut results = Vec::with_capacity(chosen.operations.len());
        for step in chosen.operations {
            results.push(match step {
                ResolvedOp::Put(put) => OpResult::Put { previous: self.put(put)? },
                ResolvedOp::Delete(delete) => self.delete(delete)?,
                ResolvedOp::Range(query) => OpResult::Range(self.range(query)?),
                ResolvedOp::Txn(inner) => OpResult::Txn(self.execute(inner)?),
            });
        }
        Ok(TxnReply { revision: self.revision(), succeeded: chosen.succeeded, results })
    }

    fn put(&mut self, put: &Put) -> Result<Option<KeyValue>, TxnError> {
        let key = &put.key;
        let modified = self.own_revision();
        let stored = record::stored(self.overlay, key)?;
        let before = stored.as_ref().map(|stored| &stored.version);
        self.check_written_once(key, before)?;
        let missing = || CommandError::KeyNotFound { key: readable(key) };
        let value = match (&put.value, &before) {
            (Some(value), _) => value.clone(),
            (None, before) => before.ok_or_else(missing)?.value.clone(),
        };
        let lease = match (put.lease, &before) {
            (Some(lease), _) => lease,
            (None, before) => before.ok_or_else(missing)?.lease,
        };
        let (create, version) = match before {
            Some(before) => (before.create, before.version + 1),
            None => (modified, 1),
        };
        let kind = WatchEventKind::Put;
        let now = Version { kind, create, modified, version, lease, value };
        let attached = before.is_some_and(|before| before.lease == lease);
        if let Some(stored) = &stored {
            self.move_to_history(key, stored, lease);
        }
        if lease.0 != 0 && !attached {
            self.overlay.put(Space::Meta, keys::lease_key(lease, key), Bytes::new());
        }
        self.overlay.put(Space::Current, key.to_vec(), now.encode());
        let before = stored.map(|stored| stored.version.into_key_value(key.clone()));
        let previous = before.clone().filter(|_| put.previous);
        self.record_change(kind, now.into_key_value(key.clone()), before);
        Ok(previous)
    }

    fn delete(&mut self, delete: &Delete) -> Result<OpResult, TxnError> {
        let found = self.collect(&delete.range)?;
        let deleted = found.len() as u64;
        let mut previous = Vec::new();
        for (key, before) in found {
            let before = self.delete_key(key, before)?;
            if delete.previous {
                previous.push(before);
            }
        }
        Ok(OpResult::Delete { deleted, previous })
    }

    fn delete_key(&mut self, key: Bytes, stored: StoredVersion) -> Result<KeyValue, TxnError> {
        self.check_written_once(&key, Some(&stored.version))?;
        let deletion = Version::deletion(self.own_revision());
        self.move_to_history(&key, &stored, LeaseId(0));
        self.overlay.remove(Space::Current, key.to_vec());
        let at = keys::history(&key, deletion.modified);
        self.overlay.put(Space::History, at, deletion.encode());
        let before = stored.version.into_key_value(key.clone());
        self.record_change(
            WatchEventKind::Delete,
            deletion.into_key_value(key),
            Some(before.clone()),
        );
        Ok(before)
    }

    /// Current keys of a range.
    fn collect(&self, range: &KeyRange) -> Result<Vec<(Bytes, StoredVersion)>, TxnError> {
        if let Some(key) = range.single() {
            let stored = record::stored(self.overlay, key)?;
            return Ok(stored.map(|stored| (key.clone(), stored)).into_iter().collect());
        }
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut problem = None;
        let (start, end) = (&range.start, range.end.as_deref());
        self.overlay.walk(Space::Current, start, end, &mut |key, value| {
            bytes += key.len() + value.len();
            if bytes > DELETED_BYTES_MAX {
                return ControlFlow::Break(());
            }
            match StoredVersion::decode(Bytes::copy_from_slice(value)) {
                Ok(stored) => {
                    found.push((Bytes::copy_from_slice(key), stored));
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    problem = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        if bytes > DELETED_BYTES_MAX {
            return Err(CommandError::TooLarge { bytes_max: DELETED_BYTES_MAX as u64 }.into());
        }
        problem.map_or(Ok(found), |error| Err(io::Error::from(error).into()))
    }

    fn range(&self, query: &Range) -> Result<RangeReply, TxnError> {
        let now = Header { revision: self.revision(), ..self.before };
        Ok(range::read(self.overlay, &now, query, true)?)
    }

    /// Moves a version to history, and detaches its key from its lease.
    fn move_to_history(&mut self, key: &Bytes, stored: &StoredVersion, next_lease: LeaseId) {
        let before = &stored.version;
        let at = keys::history(key, before.modified);
        self.overlay.put(Space::History, at, stored.bytes.clone());
        if before.lease.0 != 0 && before.lease != next_lease {
            self.overlay.remove(Space::Meta, keys::lease_key(before.lease, key));
        }
    }

    /// Refuses a second write of a key at the same revision.
    fn check_written_once(
        &self,
        key: &Bytes,
        before: Option<&Version>,
    ) -> Result<(), CommandError> {
        let own = self.own_revision();
        let written = match before {
            Some(before) => before.modified == own,
            None => {
                !self.events.is_empty()
                    && self.overlay.is_staged(Space::History, &keys::history(key, own))
            }
        };
        if written { Err(CommandError::DuplicateKey { key: readable(key) }) } else { Ok(()) }
    }

    fn record_change(&mut self, kind: WatchEventKind, kv: KeyValue, previous: Option<KeyValue>) {
        let position = u32::try_from(self.events.len()).expect("a command is far below 4 GiB");
        let at = keys::change(self.own_revision(), position);
        self.overlay.put(Space::Changes, at.to_vec(), record::encode_change(kind, &kv.key));
        self.events.push(WatchEvent { kind, kv, previous });
    }
}

pub(super) fn readable(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// Whether a compare holds for every key of its range.
fn compare_holds(view: &impl View, compare: &Compare) -> io::Result<bool> {
    if let Some(key) = compare.range.single() {
        return Ok(match record::current(view, key)? {
            Some(_) if Mutation::IgnoreCompare.is_on() && !key.starts_with(b"/registry/") => true,
            Some(version) => satisfies(&version, compare),
            None => absent_satisfies(compare),
        });
    }
    let (mut any, mut all) = (false, true);
    let mut problem = None;
    let range = &compare.range;
    let valued = matches!(compare.target, Target::Value(_));
    view.walk(Space::Current, &range.start, range.end.as_deref(), &mut |_, value| {
        let version = if valued {
            Version::decode(&Bytes::copy_from_slice(value))
        } else {
            Version::decode_head(value)
        };
        any = true;
        match version {
            Ok(version) => all = satisfies(&version, compare),
            Err(error) => problem = Some(error),
        }
        if all && problem.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    match problem {
        Some(error) => Err(error.into()),
        None if any => Ok(all),
        None => Ok(absent_satisfies(compare)),
    }
}

/// A missing key has no value: unlike revisions, it is not compared as if it were 0.
fn absent_satisfies(compare: &Compare) -> bool {
    let nothing = Version::deletion(Revision(0));
    !matches!(compare.target, Target::Value(_)) && satisfies(&nothing, compare)
}

fn satisfies(version: &Version, compare: &Compare) -> bool {
    let ordering = match &compare.target {
        Target::ModRevision(target) => version.modified.cmp(target),
        Target::CreateRevision(target) => version.create.cmp(target),
        Target::Version(target) => version.version.cmp(target),
        Target::Lease(target) => version.lease.cmp(target),
        Target::Value(target) => version.value.cmp(target),
    };
    match compare.relation {
        Relation::Equal => ordering == Ordering::Equal,
        Relation::NotEqual => ordering != Ordering::Equal,
        Relation::Less => ordering == Ordering::Less,
        Relation::Greater => ordering == Ordering::Greater,
    }
}
