//! API priority and fairness: the request is dispatched, queued or rejected.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use kontiki_access::flowcontrol::{
    FlowControl, QueuedRequest, StartedRequest,
    width::{self, ListRequest},
};
use tokio::time::Instant;

use super::{Flow, StageFuture, limits, observe};
use crate::{
    metrics::sli, request_context::RequestContext, response::Body, server_state::ServerState,
};

pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    match begin(state, context) {
        Ok(None) => async { Ok(Flow::Continue) }.boxed(),
        Ok(Some(waiting)) => {
            // The user may lose the right while the request waits.
            context.is_allowed = false;
            let limit = FlowControl::wait_max(time_left(state, context));
            async move {
                let _excluded = sli::excluded();
                let Some(seat) = waiting.seat(limit).await else { return Ok(rejected(context)) };
                context.seat.hold(seat);
                Ok(Flow::Continue)
            }
            .boxed()
        }
        Err(Refused) => {
            let answer = rejected(context);
            async { Ok(answer) }.boxed()
        }
    }
}

struct Refused;

/// A 429 with the retry time of the priority level.
fn rejected(context: &RequestContext) -> Flow {
    let seconds = context.schema.as_ref().map_or(1, |schema| schema.retry_after_seconds());
    observe::termination(context, http::StatusCode::TOO_MANY_REQUESTS);
    Flow::Respond(limits::too_many_requests(seconds))
}

fn begin(
    state: &ServerState,
    context: &mut RequestContext,
) -> Result<Option<QueuedRequest>, Refused> {
    let info = &context.info;
    let Some(control) = &state.flow_control else {
        let served = info.is_long_running() || limits::acquire_inflight(state, context);
        return if served { Ok(None) } else { Err(Refused) };
    };
    if info.is_long_running() && info.verb != "watch" && info.path != kontiki_api::FEED_PATH {
        return Ok(None);
    }
    let Some(schema) = control.classify(&context.user, info) else { return Ok(None) };
    let admission =
        schema.start_request(&context.user, info, |most| width_of(state, context, most));
    context.schema = Some(schema);
    match admission {
        StartedRequest::Executing(seat) => {
            context.seat.hold(seat);
            Ok(None)
        }
        StartedRequest::Queued(waiting) => Ok(Some(waiting)),
        StartedRequest::Rejected => Err(Refused),
    }
}

/// The time left until the request's deadline; for watches, until their response must begin.
fn time_left(state: &ServerState, context: &RequestContext) -> Duration {
    let whole = limits::deadline(state, context).unwrap_or(state.options.request_timeout);
    whole.saturating_sub(context.started.elapsed())
}

/// The number of seats, estimated from the size of a list (upstream's `workEstimator`).
fn width_of(state: &ServerState, context: &RequestContext, most: u32) -> u32 {
    let (info, query) = (&context.info, &context.query);
    let lists = match info.verb {
        "list" => true,
        "watch" => query.flag("sendInitialEvents"),
        _ => false,
    };
    let found = lists.then(|| state.caches.find(&info.group, &info.version, &info.resource));
    let Some(resource) = found.flatten() else { return 1 };
    let (objects, bytes_each) = resource.cache.size();
    let version = query.get("resourceVersion").unwrap_or_default();
    let limit = query.get("limit").and_then(|text| text.parse().ok()).unwrap_or(0);
    let exact = query.get("resourceVersionMatch") == Some("Exact")
        || (limit > 0
            && !matches!(version, "" | "0")
            && query.non_empty("resourceVersionMatch").is_none());
    let list = ListRequest {
        objects: objects as u64,
        bytes_each: bytes_each as u64,
        limit,
        single: !info.name.is_empty(),
        selects: query.non_empty("labelSelector").is_some()
            || query.non_empty("fieldSelector").is_some(),
        cached: info.verb == "watch" || (!exact && query.non_empty("continue").is_none()),
    };
    width::for_list(list, most)
}

/// Names FlowSchema and priority level in headers, and keeps the seats until a streamed response is
/// sent.
pub(super) fn on_response(
    state: &ServerState,
    context: &mut RequestContext,
    mut response: http::Response<Body>,
) -> http::Response<Body> {
    let Some(schema) = &context.schema else { return response };
    let headers = response.headers_mut();
    headers.insert("x-kubernetes-pf-flowschema-uid", schema.schema_uid.clone());
    headers.insert("x-kubernetes-pf-prioritylevel-uid", schema.level_uid.clone());
    let Some(seat) = context.seat.take() else { return response };
    if context.info.is_long_running() || response.body().is_whole() {
        return response;
    }
    let sending = seat.while_sending(Instant::now() + state.options.request_timeout);
    response.map(|body| body.holding(sending))
}
