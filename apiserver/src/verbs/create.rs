//! Create.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::Response;
use kontiki_api::{Status, meta, names};
use kontiki_json::{Value, json};
use kontiki_resources::{schema, strategy::Context};

use super::{
    allocation::Allocation,
    field_manager, metadata, request_body,
    stored::{self, Change, StoredObject, TryUpdate},
    write_request::WriteRequest,
};
use crate::{
    admission::{Attributes, Operation},
    cache::{ObjectRef, Resource},
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    writer::Writer,
};

/// Names tried for a `generateName`, as upstream.
const NAMES_MAX: usize = 8;

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let request = WriteRequest::read(context, "CreateOptions", false)?;
    let mut object = request_body::read_object(context, &request.resource).await?;
    metadata::match_request(&mut object, &context.info, &request.resource)?;
    let stored = create(state, &request.writer, &request.resource, object).await?;
    request.respond(stored, &context.query)
}

/// Creates an object. For a `generateName` it tries random names until one is free.
pub async fn create(
    state: &ServerState,
    writer: &Writer,
    resource: &Resource,
    mut object: Value,
) -> Result<StoredObject, Status> {
    check_definition(state, resource, meta::name(&object))?;
    if meta::name(&object).is_empty()
        && meta::text(&object, "generateName").is_empty()
        && resource.strategy.generates_missing_name()
    {
        let name = uuid::Uuid::new_v4().to_string();
        meta::metadata_mut(&mut object).insert("name", name.into());
    }
    mutate(state, writer, resource, &mut object).await?;
    let generate = meta::text(&object, "generateName").to_owned();
    if !meta::name(&object).is_empty() || generate.is_empty() {
        return create_named(state, writer, resource, object).await;
    }
    for _ in 0..NAMES_MAX {
        let name = names::generate(&generate, |bound| rand::random_range(0..bound));
        meta::metadata_mut(&mut object).insert("name", name.into());
        match create_named(state, writer, resource, object.clone()).await {
            Err(status) if status.reason == "AlreadyExists" => {}
            other => return other,
        }
    }
    let row = &resource.row;
    Err(Status::generate_name_conflict(&row.group, &row.resource, meta::name(&object)))
}

/// Rejects new custom objects while their CRD is being deleted, because the deletion might
/// otherwise never finish.
fn check_definition(state: &ServerState, resource: &Resource, name: &str) -> Result<(), Status> {
    let row = &resource.row;
    if row.schema.is_some() && state.caches.is_terminating(row) {
        let why = "create not allowed while custom resource definition is terminating";
        return Err(Status::forbidden(&row.group, &row.resource, name, why));
    }
    Ok(())
}

/// Defaults and mutating admission, which may change the name, but not the namespace.
async fn mutate(
    state: &ServerState,
    writer: &Writer,
    resource: &Resource,
    object: &mut Value,
) -> Result<(), Status> {
    let (namespace, name) = (meta::namespace(object).to_owned(), meta::name(object).to_owned());
    resource.strategy.set_defaults(object);
    metadata::dedup_owner_references_and_warn(object, &writer.annotations, false);
    let tracked = field_manager::track_update(writer, resource, "", None, object);
    let mut attributes = Attributes {
        operation: Operation::Create,
        resource,
        subresource: "",
        namespace: &namespace,
        name: &name,
        object,
        old: None,
        writer,
    };
    if state.admission.provisions_namespaces() && !namespace.is_empty() && !writer.dry_run {
        let provided = provision_namespace(state, &namespace).await;
        provided.map_err(|status| attributes.forbidden(&status.message))?;
    }
    state.admission.mutate(state.reader(), &mut attributes).await?;
    let managed = field_manager::admitted(writer, object, tracked);
    meta::set(object, "managedFields", managed);
    metadata::match_namespace(object, &namespace)?;
    metadata::dedup_owner_references_and_warn(object, &writer.annotations, true);
    resource.strategy.set_defaults(object);
    Ok(())
}

/// Creates a missing namespace. The future is boxed because the call is recursive.
fn provision_namespace<'a>(
    state: &'a ServerState,
    name: &'a str,
) -> BoxFuture<'a, Result<(), Status>> {
    Box::pin(async move {
        if state.caches.get("", "namespaces", "", name).is_some() {
            return Ok(());
        }
        let namespace =
            json!({"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": name}});
        let resource = state.caches.builtin("", "namespaces");
        match create(state, &Writer::server(), resource, namespace).await {
            Err(status) if status.reason != "AlreadyExists" => Err(status),
            _ => Ok(()),
        }
    })
}

async fn create_named(
    state: &ServerState,
    writer: &Writer,
    resource: &Resource,
    mut object: Value,
) -> Result<StoredObject, Status> {
    let (namespace, name) = (meta::namespace(&object).to_owned(), meta::name(&object).to_owned());
    let strategy = &*resource.strategy;
    let context = Context { now: writer.now, user: &writer.user };
    // The thread's generator saves a system call.
    let uid = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
    metadata::fill_system_fields(&mut object, &uid, writer.now, strategy.has_generation());
    for warning in strategy.prepare_for_create_warnings(&object) {
        writer.annotations.warn(warning);
    }
    strategy.prepare_for_create(&mut object, &context);
    schema::conform_status(&*resource.row, &mut object);
    let target = ObjectRef { resource, namespace: &namespace, name: &name };
    if !strategy.needs_allocation() {
        return write_new(state, writer, target, object).await;
    }
    let mut allocation = Allocation::new(state, resource, object, None);
    loop {
        let candidate = allocation.allocate()?;
        match write_new(state, writer, target, candidate).await {
            Err(status) => allocation.retry_after(status).await?,
            stored => return stored,
        }
    }
}

async fn write_new(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    mut object: Value,
) -> Result<StoredObject, Status> {
    let row = &target.resource.row;
    validate(state, writer, target, &mut object).await?;
    // Upstream checks this in the storage layer, which a dry run does not reach.
    if !writer.dry_run && !meta::resource_version(&object).is_empty() {
        return Err(Status::bad_request(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    // The write loses a race only if the name is taken, so no copy of the object is kept for a
    // retry.
    let mut new = Some(Change::Put(object));
    // The cache is enough to assume that the name is free: the transaction checks it.
    let mut current = stored::from_cache(target);
    for _ in 0..stored::ATTEMPTS_MAX {
        let change = match current.object {
            Some(_) => Err(Status::already_exists(&row.group, &row.resource, target.name)),
            None => Ok(new.take().ok_or_else(|| stored::retries_exhausted(target))?),
        };
        match stored::try_update(state, writer, target, current, change).await? {
            TryUpdate::Done(stored) => return Ok(stored),
            TryUpdate::Again(next) => current = next,
        }
    }
    Err(stored::retries_exhausted(target))
}

/// Validation and validating admission.
async fn validate(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    object: &mut Value,
) -> Result<(), Status> {
    let resource = target.resource;
    let mut errors = metadata::validate(object, None, resource);
    errors.extend(resource.strategy.validate(object));
    if !errors.is_empty() {
        let row = &resource.row;
        return Err(Status::invalid(&row.group, &row.kind, target.name, &errors));
    }
    for warning in resource.strategy.warnings(object, None) {
        writer.annotations.warn(warning);
    }
    let attributes = Attributes {
        operation: Operation::Create,
        resource,
        subresource: "",
        namespace: target.namespace,
        name: target.name,
        object,
        old: None,
        writer,
    };
    state.admission.validate(state.reader(), &attributes).await?;
    resource.strategy.drop_nulls(object);
    Ok(())
}
