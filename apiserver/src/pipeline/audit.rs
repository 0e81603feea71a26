//! Writes the audit events of a request.

use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use http::{HeaderValue, Response};
use http_body_util::BodyDataStream;
use kontiki_access::audit::{Record, Request, ResponseInfo, Stage, webhook::Receipt};
use kontiki_api::Status;

use super::{Flow, StageFuture};
use crate::{
    request_context::RequestContext,
    response::{Body, unindexed},
    server_state::ServerState,
};

/// Starts the audit event if the policy has a rule for the request.
pub(super) fn received<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    let mut receipt = Receipt::default();
    if let Some(log) = &state.audit
        && let Some(record) = Record::begin(log, &context.audit_info())
    {
        receipt = record.log_stage(Stage::RequestReceived, &context.audit_info(), None);
        context.audit = Some(record);
    }
    async {
        if receipt.admits().await {
            Ok(Flow::Continue)
        } else {
            Err(Status::internal_error("failed to store audit event"))
        }
    }
    .boxed()
}

/// Logs the only audit event of a request whose credentials were rejected. As in Kubernetes, the
/// event has the stage `ResponseStarted` and an empty user.
pub(super) fn unauthenticated(state: &ServerState, context: &RequestContext, refusal: &Status) {
    let Some(log) = state.audit.as_ref().filter(|_| refusal.code == 401) else { return };
    let no_user = Arc::default();
    let request = Request { user: &no_user, ..context.audit_info() };
    if let Some(record) = Record::begin(log, &request) {
        let answer = ResponseInfo { code: refusal.code, body: Some(refusal.encode().into()) };
        // Delivery is not awaited, so that unauthenticated clients cannot pile up waiting requests.
        drop(record.log_stage(Stage::ResponseStarted, &request, Some(&answer)));
    }
}

/// Writes `ResponseComplete`, for a stream when it ends.
pub(super) fn on_response(
    context: &mut RequestContext,
    response: Response<Body>,
    panicked: bool,
) -> (Response<Body>, Receipt) {
    let mut receipt = Receipt::default();
    let Some(mut record) = context.audit.take() else { return (response, receipt) };
    record.request_object = context.annotations.request_object();
    let mut response = response;
    if let Ok(id) = HeaderValue::from_bytes(record.id().as_bytes()) {
        response.headers_mut().insert("audit-id", unindexed(id));
    }
    let answer =
        ResponseInfo { code: response.status().as_u16(), body: response.body().as_full().cloned() };
    if panicked {
        receipt = record.log_stage(Stage::Panic, &context.audit_info(), Some(&answer));
        return (response, receipt);
    }
    let ends_here = answer.body.is_some() || http_body::Body::is_end_stream(response.body());
    if ends_here {
        receipt = record.log_stage(Stage::ResponseComplete, &context.audit_info(), Some(&answer));
        return (response, receipt);
    }
    if context.info.is_long_running() {
        receipt = record.log_stage(Stage::ResponseStarted, &context.audit_info(), Some(&answer));
    }
    let Some(end) = record.log_at_end(&context.audit_info(), &answer) else {
        return (response, receipt);
    };
    let response = response.map(|body| {
        Body::stream(BodyDataStream::new(body).map(move |data| {
            // Dropped with the stream, however it ends.
            let _held = &end;
            data
        }))
    });
    (response, receipt)
}
