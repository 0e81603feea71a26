//! Delete collection: deletes the selected objects one after the other.

use std::sync::Arc;

use http::{Response, StatusCode};
use kontiki_api::Status;
use kontiki_json::{Value, json};
use kontiki_raft::types::Revision;

use super::{delete, get, list, negotiation, options, response_body, selection::Selection};
use crate::{
    cache::{ObjectRef, object::Object},
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
};

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let format = negotiation::negotiate(context.header(http::header::ACCEPT))?;
    let options = options::delete_options(context).await?;
    let resource = context.resource()?.clone();
    let selection = Selection::from_request(context, &resource.row)?;
    let writer = context.writer(options.dry_run);
    state.catch_up().await?;
    let resource = get::renewed(state, &resource)?;
    let snapshot = super::snapshot::take(state, &resource, &selection).await?;
    let mut revision = snapshot.revision;
    let mut items: Vec<Value> = Vec::new();
    let mut objects: Box<dyn Iterator<Item = Arc<Object>> + Send> =
        Box::new(snapshot.index.walk(&selection.prefix, ""));
    if list::converts(context, &resource) {
        let converted =
            state.converters.objects(&resource, objects.collect(), &context.seat).await?;
        objects = Box::new(converted.into_iter());
    }
    for object in objects.filter(|object| selection.selects(object)) {
        let target =
            ObjectRef { resource: &resource, namespace: object.namespace(), name: object.name() };
        match delete::delete(state, &writer, target, &options).await {
            Ok(deleted) => {
                revision = revision.max(deleted.stored.revision);
                items.push(object.value());
            }
            Err(status) if status.reason == "NotFound" => {}
            Err(status) => return Err(status),
        }
    }
    let list = json!({
        "kind": resource.row.list_kind,
        "apiVersion": resource.row.api_version(),
        "metadata": {"resourceVersion": Revision(revision.0).to_string()},
        "items": items,
    });
    let response = response_body::encode(StatusCode::OK, list.to_string().into(), format)?;
    Ok(response_body::with_revision(response, revision))
}
