//! Get.

use std::{sync::Arc, time::Duration};

use http::{Response, StatusCode};
use kontiki_api::{
    Status,
    status::{Cause, Details},
};
use kontiki_raft::types::Revision;

use super::{negotiation, node_view::NodeView, response_body};
use crate::{
    cache::{Resource, reflector::decode},
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    storage::object_key,
};

/// How long a read waits for a revision that this server has not seen.
const REVISION_WAIT_MAX: Duration = Duration::from_secs(3);

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let format = negotiation::negotiate(context.header(http::header::ACCEPT))?;
    let resource = context.resource()?.clone();
    wait_for_resource_version(state, context.query.get("resourceVersion").unwrap_or_default())
        .await?;
    let resource = renewed(state, &resource)?;
    let key = object_key(resource.scope(&context.info.namespace), &context.info.name);
    let mut object = resource.cache.get(&key);
    if resource.cache.is_uncached() {
        let stored = state.storage.read(format!("{}{key}", resource.prefix).into()).await?;
        object = stored.and_then(|kv| decode(&resource, &kv)).map(Arc::new);
    }
    let object =
        object.ok_or_else(|| Status::object_not_found(&resource.row, &context.info.name))?;
    let object = if context.is_controller() {
        object
    } else {
        state.converters.object(&resource, object, &context.seat).await?
    };
    let object = match NodeView::for_request(context, &resource, None) {
        Some(view) => view.show(object),
        None => object,
    };
    response_body::object(StatusCode::OK, &resource, object.json(), format, &context.query)
}

/// The resource as of now. Its definition may have changed while the request waited.
pub(super) fn renewed(
    state: &ServerState,
    resource: &Arc<Resource>,
) -> Result<Arc<Resource>, Status> {
    state.caches.renewed(resource).ok_or_else(Status::no_such_resource)
}

/// Waits until the caches are as fresh as `resourceVersion` asks: unset is the latest, `0` any, a
/// number at least that revision.
pub(super) async fn wait_for_resource_version(
    state: &ServerState,
    asked: &str,
) -> Result<(), Status> {
    match asked {
        "" => state.catch_up().await.map(|_| ()),
        "0" => Ok(()),
        number => wait_for_revision(state, parse_revision(number)?).await,
    }
}

/// Waits until the caches have reached a revision.
pub(super) async fn wait_for_revision(
    state: &ServerState,
    revision: Revision,
) -> Result<(), Status> {
    let waited = tokio::time::timeout(REVISION_WAIT_MAX, state.caches.wait_for(revision)).await;
    match waited {
        Ok(reached) => reached.map_err(Into::into),
        Err(_) => Err(too_large_resource_version(revision, state.caches.revision())),
    }
}

fn too_large_resource_version(asked: Revision, current: Revision) -> Status {
    let message = format!("Too large resource version: {asked}, current: {current}");
    let mut status = Status::timeout(&message, 1);
    let cause = Cause {
        reason: "ResourceVersionTooLarge".to_owned(),
        message: "Too large resource version".to_owned(),
        field: String::new(),
    };
    status.details = Some(Box::new(Details {
        causes: vec![cause],
        retry_after_seconds: 1,
        ..Details::default()
    }));
    status
}

pub(super) fn parse_revision(text: &str) -> Result<Revision, Status> {
    text.parse().map(Revision).map_err(|_| {
        Status::bad_request(format!(
            "Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))
    })
}
