//! Update: replaces an object, or changes it with a function.

use std::sync::Arc;

use http::Response;
use kontiki_api::{Status, meta};
use kontiki_json::Value;
use kontiki_resources::{schema, strategy::Context};

use super::{
    allocation::Allocation,
    create, field_manager, marks, metadata, request_body,
    stored::{self, ATTEMPTS_MAX, Change, StoredObject, TryUpdate},
    write_request::WriteRequest,
};
use crate::{
    admission::{Attributes, Operation},
    cache::{ObjectRef, Resource},
    conversion_webhooks::Fallback,
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    writer::Writer,
};

/// The subresource that a request writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// The object itself; its status is kept.
    Main,
    Status,
    /// The number of replicas, as a change of the object itself.
    Scale,
    /// One of [`OBJECT_SUBRESOURCES`], or a namespace's `finalize`.
    Other(&'static str),
}

/// Subresources other than `status` that are written as objects of the resource's kind.
pub(crate) const OBJECT_SUBRESOURCES: [&str; 3] = ["approval", "ephemeralcontainers", "resize"];

impl Subresource {
    pub fn from_name(name: &str) -> Subresource {
        match OBJECT_SUBRESOURCES.iter().find(|known| **known == name) {
            Some(known) => Subresource::Other(known),
            None if name == "status" => Subresource::Status,
            None => Subresource::Main,
        }
    }

    /// Its name; empty for the object itself.
    pub fn name(self) -> &'static str {
        match self {
            Subresource::Main => "",
            Subresource::Status => "status",
            Subresource::Scale => "scale",
            Subresource::Other(name) => name,
        }
    }
}

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
    subresource: Subresource,
) -> Result<Response<Body>, Status> {
    let request = WriteRequest::read(context, "UpdateOptions", false)?;
    let mut object = request_body::read_object(context, &request.resource).await?;
    metadata::match_request(&mut object, &context.info, &request.resource)?;
    let stored = replace(state, &request.writer, request.target(), subresource, object).await?;
    request.respond(stored, &context.query)
}

pub async fn replace(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    subresource: Subresource,
    object: Value,
) -> Result<StoredObject, Status> {
    let creates =
        subresource == Subresource::Main && target.resource.strategy.allow_create_on_update();
    let missing = creates.then(|| object.clone());
    let outcome = modify(state, writer, target, subresource, |_| Ok(object.clone())).await;
    match (outcome, missing) {
        (Err(status), Some(mut object)) if status.reason == "NotFound" => {
            // Updating with a copy of a deleted object must not recreate the object.
            if !meta::uid(&object).is_empty() {
                let row = &target.resource.row;
                return Err(Status::not_found(&row.group, &row.resource, target.name));
            }
            meta::set(&mut object, "resourceVersion", None);
            create::create(state, writer, target.resource, object).await
        }
        (outcome, _) => outcome,
    }
}

/// Updates an object with a function of its current state: defaults, admission, validation and
/// write.
pub async fn modify<F>(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    subresource: Subresource,
    mut change: F,
) -> Result<StoredObject, Status>
where
    F: FnMut(&Value) -> Result<Value, Status> + Send,
{
    let row = &target.resource.row;
    let mut current = stored::read(state, writer, target).await?;
    for _ in 0..ATTEMPTS_MAX {
        let Some(old) = current.object.clone() else {
            return Err(Status::not_found(&row.group, &row.resource, target.name));
        };
        let prepared = match change_with(state, writer, &old, &mut change).await? {
            Ok(new) => prepare(state, writer, target, subresource, &old, new).await,
            Err(status) => Err(status),
        };
        let new = match prepared {
            Ok(new) => new,
            Err(status) => {
                match stored::try_update(state, writer, target, current, Err(status)).await? {
                    TryUpdate::Done(stored) => return Ok(stored),
                    TryUpdate::Again(next) => current = next,
                }
                continue;
            }
        };
        let mut allocation = Allocation::new(state, target.resource, new, Some(&old));
        let validated = match allocation.allocate() {
            Ok(object) => validate(state, writer, target, subresource, &old, object).await,
            Err(status) => Err(status),
        };
        let change_result = validated.map(|object| put_or_remove(target.resource, object, &old));
        match stored::try_update(state, writer, target, current, change_result).await {
            Ok(TryUpdate::Done(stored)) => return Ok(stored),
            Ok(TryUpdate::Again(next)) => current = next,
            Err(status) => {
                allocation.retry_after(status).await?;
                current = stored::from_store(state, writer, target).await?;
            }
        }
    }
    Err(stored::retries_exhausted(target))
}

/// Applies the change. Server-side apply may need the object in other versions of its resource.
async fn change_with<F>(
    state: &ServerState,
    writer: &Writer,
    old: &Value,
    change: &mut F,
) -> Result<Result<Value, Status>, Status>
where
    F: FnMut(&Value) -> Result<Value, Status> + Send,
{
    loop {
        let changed = change(old);
        if !state.converters.complete(&writer.conversions, Fallback::Fail).await? {
            return Ok(changed);
        }
    }
}

/// Mutating admission and the strategy, up to the allocation of addresses and ports.
async fn prepare(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    subresource: Subresource,
    old: &Value,
    mut new: Value,
) -> Result<Value, Status> {
    let strategy = &*target.resource.strategy;
    strategy.set_defaults(&mut new);
    schema::stored_template::restore_stored_template(
        request_body::expected(target.resource),
        &mut new,
        old,
        |object| {
            strategy.set_defaults(object);
        },
    );
    metadata::keep_system_fields(&mut new, old, target.resource)?;
    if !writer.is_component
        && let Some(warning) = marks::keep(&mut new, old)
    {
        writer.annotations.warn(warning);
    }
    metadata::dedup_owner_references_and_warn(&mut new, &writer.annotations, false);
    let (resource, name) = (target.resource, subresource.name());
    let managed = if resource.converted.is_some() {
        field_manager::track_converted_update(state, writer, resource, name, old, &mut new).await?
    } else {
        field_manager::track_update(writer, resource, name, Some(old), &mut new)
    };
    let mut attributes = Attributes {
        operation: Operation::Update,
        resource: target.resource,
        subresource: subresource.name(),
        namespace: target.namespace,
        name: target.name,
        object: &mut new,
        old: Some(old),
        writer,
    };
    state.admission.mutate(state.reader(), &mut attributes).await?;
    let managed = field_manager::admitted(writer, &new, managed);
    metadata::dedup_owner_references_and_warn(&mut new, &writer.annotations, true);
    strategy.set_defaults(&mut new);
    let context = Context { now: writer.now, user: &writer.user };
    match subresource {
        Subresource::Main | Subresource::Scale => {
            strategy.prepare_for_update(&mut new, old, &context);
            if strategy.has_generation() && strategy.generation_changes(&new, old) {
                metadata::increment_generation(&mut new);
            }
        }
        Subresource::Status => strategy.prepare_for_status_update(&mut new, old, &context),
        Subresource::Other(name) => {
            strategy.prepare_for_subresource_update(name, &mut new, old, &context);
            if strategy.has_generation() && strategy.generation_changes(&new, old) {
                metadata::increment_generation(&mut new);
            }
        }
    }
    field_manager::set_managed_fields(&mut new, old, managed);
    Ok(new)
}

/// Validation and validating admission.
async fn validate(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    subresource: Subresource,
    old: &Value,
    mut new: Value,
) -> Result<Value, Status> {
    let (row, strategy) = (&target.resource.row, &*target.resource.strategy);
    let mut errors = metadata::validate(&new, Some(old), target.resource);
    errors.extend(match subresource {
        Subresource::Main | Subresource::Scale => {
            strategy.validate_update_by(&writer.user, &new, old)
        }
        Subresource::Status => strategy.validate_status_update(&new, old),
        Subresource::Other(name) => strategy.validate_subresource_update(name, &new, old),
    });
    for accepted in errors.accepted() {
        writer.annotations.warn(accepted.to_string());
    }
    if !errors.is_empty() {
        return Err(Status::invalid(&row.group, &row.kind, target.name, &errors));
    }
    if subresource == Subresource::Main {
        for warning in strategy.warnings(&new, Some(old)) {
            writer.annotations.warn(warning);
        }
    }
    let attributes = Attributes {
        operation: Operation::Update,
        resource: target.resource,
        subresource: subresource.name(),
        namespace: target.namespace,
        name: target.name,
        object: &mut new,
        old: Some(old),
        writer,
    };
    state.admission.validate(state.reader(), &attributes).await?;
    strategy.drop_nulls(&mut new);
    Ok(new)
}

/// The update that removes the last finalizer of an object in deletion deletes it.
fn put_or_remove(resource: &Resource, new: Value, old: &Value) -> Change {
    let released = meta::is_deleting(&new)
        && meta::finalizers(&new).is_empty()
        && old["metadata"]["deletionGracePeriodSeconds"].as_i64().unwrap_or(0) == 0
        && !resource.strategy.has_spec_finalizers(&new);
    if released { Change::Remove(new) } else { Change::Put(new) }
}
