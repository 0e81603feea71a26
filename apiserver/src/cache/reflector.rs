//! The reflector: lists all objects of the store into the caches, then watches for changes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use kontiki_base::{CancellationToken, backoff::Backoff};
use kontiki_raft::types::{
    KeyRange, KeyValue, Revision, WatchBatch, WatchEvent, WatchEventKind, WatchRequest,
};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::{Caches, Resource, contents::CachedObjects, custom, event::Event, object::Object};
use crate::{
    metrics,
    storage::{
        Storage,
        backend::{BackendError, WatchStream},
    },
};

/// Revisions before the current one at which a new cache starts, so that clients can resume their
/// watches after a restart of the server.
const RESUMABLE_REVISIONS: u64 = 2_000;
/// How often old events are dropped from all caches.
const TRIM_EVERY: Duration = Duration::from_secs(15);
/// If a revision has at least this many changes, uncached objects are decoded only if they are
/// watched. Such revisions occur because a minute's Events expire together.
const BULK_MIN: usize = 1_000;
/// The number of caches that are filled concurrently. Some fills mostly wait for the store, and
/// others for decoding.
const FILLS_MAX: usize = 3;

/// Runs until `shutdown`, or until this member may not serve any more.
pub async fn run(caches: Arc<Caches>, storage: Arc<Storage>, shutdown: CancellationToken) {
    let _ended = caches.ended.clone().drop_guard();
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let mut position: Option<Revision> = None;
    let mut isolation = std::pin::pin!(follow_isolation(&caches, &storage));
    loop {
        let attempt = follow(&caches, &storage, &mut position);
        let failed = tokio::select! { biased;
            () = shutdown.cancelled() => return,
            reason = storage.backend().wait_not_serving() => {
                tracing::error!("API server is out of service: {reason}");
                return;
            }
            never = &mut isolation => match never {},
            error = attempt => error,
        };
        if let BackendError::Compacted { .. } = failed {
            position = None;
        }
        tracing::debug!("watch on the store failed, restarting: {failed}");
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            () = backoff.wait() => {}
        }
    }
}

async fn follow_isolation(caches: &Caches, storage: &Storage) -> std::convert::Infallible {
    loop {
        storage.backend().wait_isolated(true).await;
        caches.stale().cancel();
        storage.backend().wait_isolated(false).await;
        *caches.stale.write() = caches.ended.child_token();
    }
}

async fn follow(
    caches: &Caches,
    storage: &Storage,
    position: &mut Option<Revision>,
) -> BackendError {
    let outcome = async {
        let from = match *position {
            Some(revision) => revision,
            None => load(caches, storage).await?,
        };
        *position = Some(from);
        let mut changes = watch(storage, from).await?;
        caches.current.send_if_modified(|passed| advance(passed, from));
        let mut trims = interval_at(Instant::now() + TRIM_EVERY, TRIM_EVERY);
        trims.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let batch = next_batch(&mut *changes, caches, &mut trims).await?;
            let revision = batch.revision;
            for definition in apply(caches, batch) {
                let swapped = custom::swap(caches, storage, &definition, revision).await;
                if swapped.is_err() {
                    // The caches are between two revisions: fill them again.
                    *position = None;
                }
                swapped?;
            }
            *position = Some(revision.max(position.unwrap_or_default()));
            caches.current.send_if_modified(|passed| advance(passed, revision));
        }
    };
    let outcome: Result<std::convert::Infallible, BackendError> = outcome.await;
    match outcome {
        Ok(never) => match never {},
        Err(error) => error,
    }
}

/// Waits for the next changes, and drops old events meanwhile: an idle cluster rarely writes.
async fn next_batch(
    changes: &mut dyn WatchStream,
    caches: &Caches,
    trims: &mut Interval,
) -> Result<WatchBatch, BackendError> {
    // This future outlives the ticks, because dropping it could lose a batch that is being decrypted.
    let mut next = changes.next();
    loop {
        tokio::select! { biased;
            _ = trims.tick() => {
                caches.resources.iter().for_each(|resource| resource.cache.trim());
                caches.custom.trim();
            }
            batch = &mut next => return batch,
        }
    }
}

fn advance(passed: &mut Revision, to: Revision) -> bool {
    let moved = to > *passed;
    *passed = to.max(*passed);
    moved
}

async fn watch(storage: &Storage, after: Revision) -> Result<Box<dyn WatchStream>, BackendError> {
    // The watch covers all keys, so the caches learn of every revision, also of those that change
    // none of their objects.
    let everything = KeyRange::prefix(Bytes::new());
    let from = Some(Revision(after.0 + 1));
    storage.backend().watch(WatchRequest { range: everything, from, previous: true }).await
}

/// Fills all caches at one revision. It goes back up to `RESUMABLE_REVISIONS`, as far as compaction
/// allows.
async fn load(caches: &Caches, storage: &Storage) -> Result<Revision, BackendError> {
    let now = storage.backend().read_index().await?;
    if now == Revision(0) {
        return load_at(caches, storage, now).await;
    }
    let past = Revision(now.0.saturating_sub(RESUMABLE_REVISIONS).max(1).min(now.0));
    match load_at(caches, storage, past).await {
        Err(BackendError::Compacted { oldest, .. }) => {
            let oldest = oldest.max(past).min(now);
            match load_at(caches, storage, oldest).await {
                Err(BackendError::Compacted { .. }) => load_at(caches, storage, now).await,
                other => other,
            }
        }
        other => other,
    }
}

async fn load_at(
    caches: &Caches,
    storage: &Storage,
    revision: Revision,
) -> Result<Revision, BackendError> {
    if revision == Revision(0) {
        // The store is empty.
        for resource in &caches.resources {
            resource.cache.reset(Default::default(), revision);
        }
        return Ok(revision);
    }
    let fills =
        Vec::from_iter(caches.resources.iter().map(|resource| fill(storage, resource, revision)));
    stream::iter(fills).buffer_unordered(FILLS_MAX).try_collect::<()>().await?;
    custom::load(caches, storage, revision).await?;
    let claims = list(storage, &caches.reservations_prefix, revision).await?;
    let names = claims.iter().filter_map(|kv| {
        let key = std::str::from_utf8(&kv.key).ok()?;
        key.strip_prefix(&caches.reservations_prefix).map(str::to_owned)
    });
    *caches.reservations.write() = names.collect();
    Ok(revision)
}

/// Fills one cache page by page. Reading all stored values at once would take several times the
/// cache's memory.
pub(super) async fn fill(
    storage: &Storage,
    resource: &Resource,
    revision: Revision,
) -> Result<(), BackendError> {
    let mut contents = CachedObjects::default();
    let mut pages = storage.pages(&resource.prefix, revision);
    let mut page = pages.next().await?;
    while let Some(kvs) = page {
        let insert = async {
            for object in kvs.iter().filter_map(|kv| decode(resource, kv)) {
                if contents.uncached.is_none() {
                    contents.insert(Arc::new(object));
                }
            }
        };
        // The store reads the next page on its own threads while this page is decoded.
        page = tokio::join!(pages.next(), insert).0?;
        if contents.uncached.is_some() {
            contents.uncached = Some(storage.count(&resource.prefix, revision).await?);
            break;
        }
    }
    resource.cache.reset(contents, revision);
    Ok(())
}

async fn list(
    storage: &Storage,
    prefix: &str,
    revision: Revision,
) -> Result<Vec<KeyValue>, BackendError> {
    let mut pages = storage.pages(prefix, revision);
    let mut all = Vec::new();
    while let Some(kvs) = pages.next().await? {
        all.extend(kvs);
    }
    Ok(all)
}

pub(crate) fn decode(resource: &Resource, kv: &KeyValue) -> Option<Object> {
    let key = std::str::from_utf8(&kv.key).ok()?.strip_prefix(&resource.prefix)?;
    match resource.open(key, &kv.value, kv.mod_revision) {
        Ok(object) => Some(object),
        Err(error) => {
            metrics::UNDECODABLE.with_label_values(&[&resource.row.resource]).inc();
            tracing::error!(key = %String::from_utf8_lossy(&kv.key), "cannot decode object, leaving it out of the cache: {error}");
            None
        }
    }
}

/// Applies changes. Returns the names of changed definitions.
fn apply(caches: &Caches, batch: WatchBatch) -> Vec<String> {
    let definitions = &caches.builtin(custom::GROUP, custom::DEFINITIONS).prefix;
    let mut changed = Vec::new();
    let is_bulk = batch.events.len() >= BULK_MIN;
    for event in batch.events {
        let Ok(key) = std::str::from_utf8(&event.kv.key) else { continue };
        if let Some(claim) = key.strip_prefix(&caches.reservations_prefix) {
            let mut claims = caches.reservations.write();
            match event.kind {
                WatchEventKind::Put => claims.insert(claim.to_owned()),
                WatchEventKind::Delete => claims.remove(claim),
            };
            continue;
        }
        if key.starts_with(&caches.servers_prefix) {
            // Renewals change nothing.
            if event.kind == WatchEventKind::Delete || event.kv.version == 1 {
                caches.servers.send_modify(|changes| *changes += 1);
            }
            continue;
        }
        if let Some(name) = key.strip_prefix(definitions) {
            changed.push(name.to_owned());
        }
        let mut is_builtin = false;
        for resource in caches.by_key(key) {
            is_builtin = true;
            if resource.cache.is_uncached() {
                pass_on(resource, &event, batch.revision, is_bulk);
            } else {
                put_or_delete(resource, key, &event, batch.revision);
            }
        }
        if !is_builtin && let Some((group, resource)) = caches.keys.split_custom(key) {
            for resource in custom::with_own_cache(&caches.custom.versions(group, resource)) {
                put_or_delete(resource, key, &event, batch.revision);
                caches.custom.written(resource);
            }
        }
    }
    changed
}

fn put_or_delete(resource: &Resource, key: &str, event: &WatchEvent, revision: Revision) {
    let object = match event.kind {
        WatchEventKind::Put => decode(resource, &event.kv),
        WatchEventKind::Delete => None,
    };
    match object {
        Some(object) => resource.cache.put(object),
        // An object that cannot be decoded is left out; it can still be deleted by name.
        None => resource.cache.delete(&key[resource.prefix.len()..], revision),
    }
}

fn pass_on(resource: &Resource, change: &WatchEvent, revision: Revision, is_bulk: bool) {
    let is_put = change.kind == WatchEventKind::Put;
    let added = if is_put { isize::from(change.kv.version == 1) } else { -1 };
    if is_bulk && resource.cache.skip(revision, added) {
        return;
    }
    let open = |kv: Option<&KeyValue>| decode(resource, kv?).map(Arc::new);
    let event = match (open(is_put.then_some(&change.kv)), open(change.previous.as_ref())) {
        (Some(object), previous) => Event::put(object, previous),
        (None, Some(previous)) => Event::delete(previous, revision),
        (None, None) => return,
    };
    resource.cache.pass_on(event, added);
}
