//! The verbs of the API. They work on any resource; what differs by kind is in its `Strategy`.

pub mod allocation;
pub mod apply;
pub mod create;
pub mod delete;
pub mod delete_collection;
mod depth;
pub mod field_manager;
pub mod get;
pub mod list;
mod marks;
pub mod metadata;
pub mod negotiation;
mod node_view;
pub mod options;
pub mod patch;
pub mod request_body;
pub mod response_body;
pub mod selection;
mod snapshot;
pub mod stored;
pub mod update;
pub mod watch;
mod write_request;

use std::sync::Arc;

use http::{HeaderValue, Response};
use kontiki_api::Status;
use kontiki_resources::protobuf::encode;

use crate::{request_context::RequestContext, response::Body, server_state::ServerState};

/// Media types of patches.
const PATCH_TYPES: [&str; 4] = [
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];

/// Serves a request for a resource.
pub async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let row = &context.resource()?.row;
    let accepted = context.header(http::header::ACCEPT);
    if negotiation::prefers_protobuf(accepted)
        && !encode::is_known_kind(&row.api_version(), &row.kind)
    {
        let rest = HeaderValue::from_bytes(negotiation::without_protobuf(accepted)?.as_bytes());
        let rest = rest.map_err(|error| Status::bad_request(error.to_string()))?;
        context.parts.headers.insert(http::header::ACCEPT, rest);
    }
    let subresource = update::Subresource::from_name(&context.info.subresource);
    // Boxed, so that a request allocates and moves only the state of its own verb.
    match context.info.verb {
        "get" => Box::pin(get::serve(state, context)).await,
        "list" => Box::pin(list::serve(state, context)).await,
        "watch" => Box::pin(watch::serve(state, context)).await,
        "create" => Box::pin(create::serve(state, context)).await,
        "update" => Box::pin(update::serve(state, context, subresource)).await,
        "patch" => Box::pin(patch::serve(state, context, subresource)).await,
        "delete" => Box::pin(delete::serve(state, context)).await,
        "deletecollection" => Box::pin(delete_collection::serve(state, context)).await,
        _ => Err(method_not_allowed()),
    }
}

/// The 405 of an endpoint that does not have the method.
pub fn method_not_allowed() -> Status {
    Status {
        code: 405,
        reason: "MethodNotAllowed".into(),
        message: "the server does not allow this method on the requested resource".to_owned(),
        details: Some(Box::default()),
        continue_token: None,
        conflict: None,
    }
}
