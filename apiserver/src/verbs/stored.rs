//! `GuaranteedUpdate`: read an object, change it, write it if it is still the same, else repeat.
//!
//! The first attempt uses the cache. If it ends without a write (an error, a missing object, no
//! change) and the store has another revision, it is repeated with that, so that a cache that is
//! behind has no effect.
//!
//! An update without a change writes a custom resource that is stored in another version, or without
//! present defaults: what tools for storage migration rely on.

mod size;

use std::sync::Arc;

use bytes::Bytes;
use kontiki_api::{
    Status, meta,
    status::{ConflictReason, OPTIMISTIC_LOCK_ERROR},
};
use kontiki_json::{Value, json};
use kontiki_raft::types::{KeyValue, ReserveUse, Revision};
use kontiki_resources::strategy::{Reservation, Strategy};

use crate::{
    cache::ObjectRef,
    quota::QuotaCharge,
    server_state::ServerState,
    storage::{Precondition, Write, WriteOutcome, envelope, object_key, upgrade},
    writer::Writer,
};

/// Attempts of one update before it fails with a conflict.
pub(super) const ATTEMPTS_MAX: usize = 64;

/// An object as it was written or read.
#[derive(Clone, Debug)]
pub struct StoredObject {
    /// Its JSON with resourceVersion.
    pub json: Bytes,
    /// The revision from which reads return it.
    pub revision: Revision,
    /// Whether it was created by this request.
    pub created: bool,
}

/// The result of changing an object.
pub enum Change {
    Put(Value),
    /// Delete the object; this is its last state.
    Remove(Value),
    /// Write nothing.
    Keep,
}

/// The object that a change is based on.
pub struct Current {
    /// The object with resourceVersion; `None` if there is none.
    pub object: Option<Value>,
    /// The revision that wrote it.
    pub revision: Revision,
    /// Whether it was read from the store, not from the cache.
    pub fresh: bool,
    /// The JSON in the store, if it may differ from what would be written without a change.
    outdated: Option<Bytes>,
}

impl Current {
    fn absent(fresh: bool) -> Current {
        Current { object: None, revision: Revision(0), fresh, outdated: None }
    }
}

/// Updates an object with a function of its current state. The function gets `None` if the object
/// does not exist, and may return one to create.
pub async fn guaranteed_update<F>(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    update: F,
) -> Result<StoredObject, Status>
where
    F: FnMut(Option<&Value>) -> Result<Change, Status>,
{
    let current = read(state, writer, target).await?;
    guaranteed_update_from(state, writer, target, current, update).await
}

/// Like [`guaranteed_update`], with the object that the first attempt starts from.
pub async fn guaranteed_update_from<F>(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    mut current: Current,
    mut update: F,
) -> Result<StoredObject, Status>
where
    F: FnMut(Option<&Value>) -> Result<Change, Status>,
{
    for _ in 0..ATTEMPTS_MAX {
        let change = update(current.object.as_ref());
        match try_update(state, writer, target, current, change).await? {
            TryUpdate::Done(stored) => return Ok(stored),
            TryUpdate::Again(next) => current = next,
        }
    }
    Err(retries_exhausted(target))
}

/// The conflict after [`ATTEMPTS_MAX`] lost races.
pub fn retries_exhausted(target: ObjectRef<'_>) -> Status {
    let row = &target.resource.row;
    Status::conflict(
        ConflictReason::RetriesExhausted,
        &row.group,
        &row.resource,
        target.name,
        OPTIMISTIC_LOCK_ERROR,
    )
}

/// Returns the cached object. An object that needs webhook conversion is reported as absent, so
/// that [`read`] fetches it.
pub fn from_cache(target: ObjectRef<'_>) -> Current {
    let cached = target.resource.cache.get(&object_key(target.namespace, target.name));
    match cached.filter(|object| !target.resource.needs_conversion(object)) {
        Some(object) => Current {
            object: Some(object.value()),
            revision: object.revision,
            ..Current::absent(false)
        },
        None => Current::absent(false),
    }
}

/// The object in the cache, or in the store if the cache does not have it.
pub async fn read(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
) -> Result<Current, Status> {
    let cached = from_cache(target);
    if cached.object.is_some() { Ok(cached) } else { from_store(state, writer, target).await }
}

/// The result of one attempt.
pub enum TryUpdate {
    /// The object is written, or need not be.
    Done(StoredObject),
    /// The change was based on an outdated object; repeat it with this one.
    Again(Current),
}

/// One attempt: writes a change that is based on `current`.
pub async fn try_update(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    current: Current,
    change: Result<Change, Status>,
) -> Result<TryUpdate, Status> {
    let changes_nothing = match &change {
        Err(_) | Ok(Change::Keep) => true,
        Ok(Change::Put(new)) => current.object.as_ref() == Some(new),
        Ok(Change::Remove(_)) => false,
    };
    let mut outdated = current.outdated.clone();
    if changes_nothing && !current.fresh {
        let latest = from_store(state, writer, target).await?;
        if latest.revision != current.revision {
            return Ok(TryUpdate::Again(latest));
        }
        outdated = latest.outdated;
    }
    let change = change?;
    if changes_nothing && !moves(state, writer, target, &change, outdated).await? {
        return Ok(TryUpdate::Done(unchanged(&current)));
    }
    write(state, writer, target, current, change).await
}

/// Whether writing an unchanged object would still change its stored JSON.
async fn moves(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    change: &Change,
    stored: Option<Bytes>,
) -> Result<bool, Status> {
    let (Change::Put(object), Some(stored)) = (change, stored) else { return Ok(false) };
    let sealed = state.converters.seal(target.resource, object, &writer.seat).await?;
    let sealed = envelope::open(&sealed.into()).map_err(|error| unreadable(target, &error))?;
    let value = |json: &Bytes| Value::parse(json).ok();
    Ok(value(&sealed.json) != value(&stored))
}

async fn write(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    current: Current,
    mut change: Change,
) -> Result<TryUpdate, Status> {
    let strategy = &*target.resource.strategy;
    let (old, created) = (current.object.as_ref(), current.object.is_none());
    let value: Option<Bytes> = match &mut change {
        Change::Put(new) => {
            super::depth::check(new, old)?;
            Some(size::seal(state, writer, target, new, old).await?.into())
        }
        Change::Remove(_) | Change::Keep => None,
    };
    let (new, last) = match &change {
        Change::Put(new) => (Some(new), None),
        Change::Remove(last) => (None, Some(last.clone())),
        Change::Keep => (None, None),
    };
    let (reserve, release) = changed_reservations(strategy, old, new);
    let compresses = strategy.is_compressed() && state.storage.reads_compressed();
    let compress = |value: &Bytes| envelope::compress(value).into();
    let stored = if compresses { value.as_ref().map(compress) } else { value.clone() };
    let charge = QuotaCharge { quotas: &state.quotas, writer, target, new, old };
    let is_exempt = charge.is_exempt();
    if writer.dry_run {
        if !is_exempt {
            charge.check().await?;
        }
        return Ok(TryUpdate::Done(dry_run_result(&current, &change)));
    }
    let write = Write {
        key: target.resource.key(target.namespace, target.name),
        precondition: match current.object {
            Some(_) => Precondition::Revision(current.revision),
            None => Precondition::Absent,
        },
        value: stored,
        reserve: &reserve,
        release,
        time_to_live: strategy
            .time_to_live()
            .map(|_| state.options.event_ttl)
            .filter(|ttl| !ttl.is_zero()),
        fence: writer.fence,
        quota: None,
        reserve_use: reserve_use(new, old),
    };
    let outcome = if is_exempt {
        // The next request reuses this memory while it is still in the CPU's cache.
        drop((current, change));
        state.storage.write(write).await?
    } else {
        charge.write(write).await?
    };
    match outcome {
        WriteOutcome::Written(revision) => {
            let json = match (value, last) {
                (Some(value), _) => json(state, writer, target, &value, revision).await?,
                (None, Some(last)) => at_revision(last, revision),
                (None, None) => Bytes::new(),
            };
            Ok(TryUpdate::Done(StoredObject { json, revision, created }))
        }
        WriteOutcome::Changed(found) => {
            Ok(TryUpdate::Again(decode(state, writer, target, found).await?))
        }
        // [`QuotaCharge::write`] retries by itself; without a quota this cannot happen.
        WriteOutcome::QuotaChanged => {
            Ok(TryUpdate::Again(from_store(state, writer, target).await?))
        }
        WriteOutcome::ReservationTaken(index) => {
            let row = &target.resource.row;
            let errors = reserve[index].conflict.clone().into();
            Err(Status::invalid(&row.group, &row.kind, target.name, &errors)
                .because(ConflictReason::AlreadyAllocated))
        }
    }
}

/// A deletion also needs updates of other objects, such as the status of a Job, a disruption budget,
/// or the lease of the controller that removes a finalizer. So only new objects get no reserve.
fn reserve_use(new: Option<&Value>, old: Option<&Value>) -> Option<ReserveUse> {
    let deletes = new.is_none_or(meta::is_deleting);
    old.map(|_| if deletes { ReserveUse::Deletion } else { ReserveUse::Update })
}

/// The addresses and ports that a write takes, and the keys of those that it releases.
fn changed_reservations(
    strategy: &dyn Strategy,
    old: Option<&Value>,
    new: Option<&Value>,
) -> (Vec<Reservation>, Vec<String>) {
    let of =
        |object: Option<&Value>| object.map_or(Vec::new(), |object| strategy.reservations(object));
    let (old, mut new) = (of(old), of(new));
    let kept = |key: &str, others: &[Reservation]| others.iter().any(|other| other.key == key);
    let released: Vec<String> =
        old.iter().filter(|one| !kept(&one.key, &new)).map(|one| one.key.clone()).collect();
    new.retain(|one| !kept(&one.key, &old));
    (new, released)
}

/// The JSON of a stored value, in the version of the request.
async fn json(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    value: &Bytes,
    revision: Revision,
) -> Result<Bytes, Status> {
    let resource = target.resource;
    if resource.converted.is_none() {
        let sealed = upgrade::open(value, &resource.row);
        return Ok(sealed.map_err(|error| unreadable(target, &error))?.with_revision(revision));
    }
    let key = object_key(target.namespace, target.name);
    let object =
        resource.open(&key, value, revision).map_err(|error| unreadable(target, &error))?;
    let object = state.converters.object(resource, Arc::new(object), &writer.seat).await?;
    Ok(object.json())
}

fn unreadable(target: ObjectRef<'_>, error: &dyn std::fmt::Display) -> Status {
    let key = target.resource.key(target.namespace, target.name);
    let key = String::from_utf8_lossy(&key);
    Status::internal_error(&format!("cannot read {key}: {error}"))
}

/// The object with another resourceVersion.
fn at_revision(mut object: Value, revision: Revision) -> Bytes {
    meta::metadata_mut(&mut object).insert("resourceVersion", revision.to_string().into());
    object.to_string().into()
}

fn unchanged(current: &Current) -> StoredObject {
    let object = current.object.as_ref().unwrap_or(&Value::Null);
    StoredObject { json: object.to_string().into(), revision: current.revision, created: false }
}

fn dry_run_result(current: &Current, change: &Change) -> StoredObject {
    let json = match change {
        Change::Put(object) | Change::Remove(object) => object.to_string().into(),
        Change::Keep => Bytes::new(),
    };
    StoredObject { json, revision: current.revision, created: current.object.is_none() }
}

/// Reads an object from the store.
pub async fn from_store(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
) -> Result<Current, Status> {
    let key = target.resource.key(target.namespace, target.name);
    let found = state.storage.read(key).await?;
    decode(state, writer, target, found).await
}

/// Reads an object that is to be deleted. If it cannot be decoded, the result has only its name, so
/// that it can still be deleted.
pub async fn from_store_to_delete(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
) -> Result<Current, Status> {
    let key = target.resource.key(target.namespace, target.name);
    let found = state.storage.read(key).await?;
    let Some(kv) = &found else { return Ok(Current::absent(true)) };
    let key = object_key(target.namespace, target.name);
    if target.resource.open(&key, &kv.value, kv.mod_revision).is_ok() {
        return decode(state, writer, target, found).await;
    }
    let mut object = json!({"metadata": {"name": target.name}});
    if !target.namespace.is_empty() {
        object["metadata"]["namespace"] = target.namespace.into();
    }
    Ok(Current { object: Some(object), revision: kv.mod_revision, ..Current::absent(true) })
}

async fn decode(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    found: Option<KeyValue>,
) -> Result<Current, Status> {
    let Some(kv) = found else { return Ok(Current::absent(true)) };
    let json = json(state, writer, target, &kv.value, kv.mod_revision).await?;
    let object = Value::parse(&json).map_err(|error| unreadable(target, &error))?;
    Ok(Current {
        object: Some(object),
        revision: kv.mod_revision,
        fresh: true,
        outdated: upgrade::outdated(&kv.value, &target.resource.row),
    })
}
