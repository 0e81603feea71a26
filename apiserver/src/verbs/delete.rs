//! Delete: removes an object, or sets its deletionTimestamp.
//!
//! ```text
//! grace period    -> deletionTimestamp ahead; the kubelet removes it with a period of 0
//! finalizers      -> deletionTimestamp now; the update that removes the last one removes the object
//! forced          -> a grace period of 0, which tells the kubelet to hurry; then gone
//! neither         -> gone
//! ```

use std::{sync::Arc, time::Duration};

use http::{Response, StatusCode};
use jiff::Timestamp;
use kontiki_api::{Status, meta, status::ConflictReason, time::seconds_or_zero};
use kontiki_json::Value;
use kontiki_raft::mutations::Mutation;
use kontiki_resources::strategy::{Context, Dependents, GracefulDeletion};

use super::{
    negotiation,
    options::{self, DeleteOptions, Propagation},
    response_body,
    stored::{self, Change, StoredObject},
};
use crate::{
    admission::{Attributes, Operation},
    cache::ObjectRef,
    pod_conditions,
    request_context::RequestContext,
    response::{self, Body},
    server_state::ServerState,
    writer::Writer,
};

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";
/// Longest wait for the caches after a deletion.
const CACHE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The result of a deletion.
pub struct Deletion {
    /// The last state of the object, or the object with its deletionTimestamp.
    pub stored: StoredObject,
    /// Whether the object is removed from the store.
    pub removed: bool,
}

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let format = negotiation::negotiate(context.header(http::header::ACCEPT))?;
    let options = options::delete_options(context).await?;
    let resource = context.resource_to_write()?;
    let writer =
        Writer { options: Arc::new(options.to_value()), ..context.writer(options.dry_run) };
    let target = ObjectRef {
        resource: &resource,
        namespace: resource.scope(&context.info.namespace),
        name: &context.info.name,
    };
    if resource.row.kind == "Job" && resource.row.group == "batch" && options.propagation.is_none()
    {
        writer.annotations.warn(
            "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background \
             to remove them or set propagationPolicy=Orphan to suppress this warning".to_owned(),
        );
    }
    let deleted = delete(state, &writer, target, &options).await?;
    let revision = deleted.stored.revision;
    let response = if deleted.removed && !resource.strategy.returns_deleted_object() {
        let object = Value::parse(&deleted.stored.json).unwrap_or_default();
        let row = &resource.row;
        response::status(&Status::success(
            &row.group,
            &row.resource,
            target.name,
            meta::uid(&object),
        ))
    } else {
        response_body::object(
            StatusCode::OK,
            &resource,
            deleted.stored.json,
            format,
            &context.query,
        )?
    };
    Ok(response_body::with_revision(response, revision))
}

/// Deletes an object, or starts its graceful deletion.
pub async fn delete(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    options: &DeleteOptions,
) -> Result<Deletion, Status> {
    let mut current_object = stored::from_cache(target);
    if current_object.object.is_none() {
        current_object = stored::from_store_to_delete(state, writer, target).await?;
    }
    let mut object = Value::Null;
    let attributes = Attributes {
        operation: Operation::Delete,
        resource: target.resource,
        subresource: if options.evicts { "eviction" } else { "" },
        namespace: target.namespace,
        name: target.name,
        object: &mut object,
        old: current_object.object.as_ref(),
        writer,
    };
    if options.evicts {
        // Policies and webhooks are skipped, because they have already admitted the Eviction.
        state.admission.validate_built_in(state.reader(), &attributes).await?;
    } else {
        state.admission.validate(state.reader(), &attributes).await?;
    }
    let mut gone = false;
    let mut forced_uid = None;
    let mut stored =
        stored::guaranteed_update_from(state, writer, target, current_object, |current| {
            let row = &target.resource.row;
            let Some(current) = current else {
                return Err(Status::not_found(&row.group, &row.resource, target.name));
            };
            check_preconditions(target, current, options)?;
            let mut change = if options.evicts {
                let marked = pod_conditions::evicted(current, &meta::time(writer.now));
                match decide(target, &marked, options, writer) {
                    Change::Keep => Change::Put(marked),
                    change => change,
                }
            } else {
                decide(target, current, options, writer)
            };
            gone = matches!(change, Change::Remove(_));
            forced_uid = None;
            if let Change::Remove(last) = &mut change
                && needs_notice(target, current, options)
            {
                forced_uid = Some(meta::uid(current).to_owned());
                change = Change::Put(std::mem::take(last));
            }
            Ok(change)
        })
        .await?;
    if let Some(uid) = forced_uid {
        stored = remove_marked(state, writer, target, &uid).await?.unwrap_or(stored);
    }
    // Admission reads the caches, so a request that follows a deletion on this server must find it
    // there. Other servers may be a moment behind.
    let seen = state.caches.wait_for(stored.revision);
    let _ = tokio::time::timeout(CACHE_WAIT_MAX, seen).await;
    Ok(Deletion { stored, removed: gone })
}

/// Returns whether the grace period of 0 has to be stored before the object is removed. Watchers
/// get only the stored state of a removed object, so its kubelet would grant the old period.
fn needs_notice(target: ObjectRef<'_>, current: &Value, options: &DeleteOptions) -> bool {
    let graceful = target.resource.strategy.check_graceful_delete(current, options.grace_period);
    graceful == GracefulDeletion::Forced
        && !options.dry_run
        && current["metadata"]["deletionGracePeriodSeconds"] != 0
}

/// Removes the object with `uid`. Returns `None` if another request has done so.
async fn remove_marked(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    uid: &str,
) -> Result<Option<StoredObject>, Status> {
    let mut is_there = false;
    let newest = stored::from_store(state, writer, target).await?;
    let stored = stored::guaranteed_update_from(state, writer, target, newest, |current| {
        let marked = current.filter(|current| meta::uid(current) == uid);
        is_there = marked.is_some();
        Ok(marked.cloned().map_or(Change::Keep, Change::Remove))
    })
    .await?;
    Ok(is_there.then_some(stored))
}

fn check_preconditions(
    target: ObjectRef<'_>,
    current: &Value,
    options: &DeleteOptions,
) -> Result<(), Status> {
    let row = &target.resource.row;
    let failed = |what: &str, wanted: &str, found: &str, happened: &str| {
        let why = format!(
            "the {what} in the precondition ({wanted}) does not match the {what} in record \
({found}). The object might have been {happened}"
        );
        // Upstream names the kind here; other conflicts name the resource.
        let reason = ConflictReason::PreconditionFailed;
        Err(Status::conflict(reason, &row.group, &row.kind, target.name, &why))
    };
    let (uid, version) = (meta::uid(current), meta::resource_version(current));
    match (&options.uid, &options.resource_version) {
        (Some(wanted), _) if wanted != uid => {
            failed("UID", wanted, uid, "deleted and then recreated")
        }
        (_, Some(wanted)) if wanted != version => {
            failed("ResourceVersion", wanted, version, "modified")
        }
        _ => Ok(()),
    }
}

/// The change that a deletion makes.
fn decide(
    target: ObjectRef<'_>,
    current: &Value,
    options: &DeleteOptions,
    writer: &Writer,
) -> Change {
    let strategy = &*target.resource.strategy;
    // Deleting a namespace that is already terminating changes nothing, whatever the options.
    if meta::is_deleting(current)
        && target.resource.row.resource == "namespaces"
        && strategy.has_spec_finalizers(current)
    {
        return Change::Keep;
    }
    let mut object = current.clone();
    let is_decided =
        meta::finalizers(current).iter().any(|name| [ORPHAN, FOREGROUND].contains(name));
    let propagation = match strategy.dependents() {
        Dependents::Ignored => Some(Propagation::Background),
        Dependents::Orphaned if !is_decided => options.propagation.or(Some(Propagation::Orphan)),
        _ => options.propagation,
    };
    apply_propagation(&mut object, propagation);
    let graceful = strategy.check_graceful_delete(current, options.grace_period);
    let grace = match graceful {
        GracefulDeletion::Immediate | GracefulDeletion::Forced => 0,
        GracefulDeletion::Period(seconds) => seconds.max(0),
    };
    let has_finalizers =
        !meta::finalizers(&object).is_empty() && !Mutation::IgnoreFinalizers.is_on();
    let held = has_finalizers || strategy.has_spec_finalizers(&object);
    if meta::is_deleting(current) {
        let running = current["metadata"]["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
        if grace >= running && running > 0 {
            // The running grace period ends earlier; keep it.
            return Change::Keep;
        }
        if grace > 0 && running > 0 {
            set_deletion_timestamp(
                &mut object,
                grace,
                shortened_deletion_timestamp(current, running, grace, writer.now),
            );
            return Change::Put(object);
        }
    } else if grace > 0 {
        set_deletion_timestamp(&mut object, grace, after(writer.now, grace));
        increment_generation(&mut object);
        return Change::Put(object);
    }
    if !held && graceful == GracefulDeletion::Immediate {
        return Change::Remove(object);
    }
    if !meta::is_deleting(current) || current["metadata"]["deletionGracePeriodSeconds"] != 0 {
        let since = current["metadata"]["deletionTimestamp"].as_str().and_then(meta::parse_time);
        let at = since.map_or(writer.now, |since| since.min(writer.now));
        set_deletion_timestamp(&mut object, 0, at);
        if !meta::is_deleting(current) {
            increment_generation(&mut object);
        }
    }
    if !held {
        return Change::Remove(object);
    }
    let context = Context { now: writer.now, user: &writer.user };
    strategy.prepare_for_deletion(&mut object, &context);
    if object == *current { Change::Keep } else { Change::Put(object) }
}

fn increment_generation(object: &mut Value) {
    if meta::generation(object) > 0 {
        super::metadata::increment_generation(object);
    }
}

fn after(now: Timestamp, seconds: i64) -> Timestamp {
    now.checked_add(seconds_or_zero(seconds)).unwrap_or(now)
}

/// The new end of a grace period whose current length is `running` seconds.
fn shortened_deletion_timestamp(
    current: &Value,
    running: i64,
    grace: i64,
    now: Timestamp,
) -> Timestamp {
    let end = current["metadata"]["deletionTimestamp"].as_str().and_then(meta::parse_time);
    let began = end.and_then(|end| end.checked_sub(seconds_or_zero(running)).ok());
    // Earlier releases did not bound the period, so its start can seem to lie ahead.
    after(began.map_or(now, |began| began.min(now)), grace)
}

fn set_deletion_timestamp(object: &mut Value, grace: i64, at: Timestamp) {
    let metadata = meta::metadata_mut(object);
    metadata.insert("deletionTimestamp", meta::time(at).into());
    metadata.insert("deletionGracePeriodSeconds", grace.into());
}

fn apply_propagation(object: &mut Value, propagation: Option<Propagation>) {
    let Some(propagation) = propagation else { return };
    let mut finalizers: Vec<String> = meta::finalizers(object)
        .into_iter()
        .filter(|name| *name != ORPHAN && *name != FOREGROUND)
        .map(str::to_owned)
        .collect();
    match propagation {
        Propagation::Orphan => finalizers.push(ORPHAN.to_owned()),
        Propagation::Foreground => finalizers.push(FOREGROUND.to_owned()),
        Propagation::Background => {}
    }
    // The finalizers keep their order if none is added or removed.
    let before = meta::finalizers(object);
    if before.len() == finalizers.len()
        && finalizers.iter().all(|finalizer| before.contains(&&**finalizer))
    {
        return;
    }
    let metadata = meta::metadata_mut(object);
    if finalizers.is_empty() {
        metadata.shift_remove("finalizers");
    } else {
        metadata.insert("finalizers", finalizers.into());
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn very_long_grace_period_can_be_shortened() {
        const RUNNING: i64 = 9_999_999_999;
        let at = |second: i64| Timestamp::from_second(2_000_000_000 + second).unwrap();
        let shortened = |end: Timestamp| {
            let pod = json!({"metadata": {"deletionTimestamp": meta::time(end)}});
            shortened_deletion_timestamp(&pod, RUNNING, 5, at(2))
        };
        assert_eq!(shortened(after(at(0), RUNNING)), at(5));
        let end_of_an_earlier_release = at(RUNNING);
        assert_eq!(shortened(end_of_an_earlier_release), at(7));
    }
}
