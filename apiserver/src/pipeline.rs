//! The request pipeline: an ordered table of stages that every request passes.
//!
//! A stage adds to the [`RequestContext`] and continues, responds, or fails. Decoding, conversion,
//! defaults, admission, validation and the transaction happen in the verbs, which the last stage
//! calls.

mod aggregate;
mod audit;
mod authenticate;
mod authorize;
mod browsers;
mod encode_response;
mod fairness;
mod give_way;
mod impersonate;
mod limits;
mod observe;
mod readiness;
mod request_info;
mod route;

use std::{future::Future, panic::AssertUnwindSafe, pin::Pin, sync::Arc};

use futures::FutureExt;
use http::{HeaderValue, Response};
use kontiki_api::Status;
use kontiki_base::tasks::panic_message;

use crate::{
    metrics,
    request_context::RequestContext,
    response::{self, Body},
    server_state::ServerState,
};

/// The result of a stage.
pub enum Flow {
    /// Go on with the next stage.
    Continue,
    /// Respond and skip the other stages.
    Respond(Response<Body>),
}

type StageFuture<'a> = Pin<Box<dyn Future<Output = Result<Flow, Status>> + Send + 'a>>;

/// A stage's function.
pub type Run = for<'a> fn(&'a Arc<ServerState>, &'a mut RequestContext) -> StageFuture<'a>;

/// One row of the table.
pub struct Stage {
    pub name: &'static str,
    pub run: Run,
}

const fn stage(name: &'static str, run: Run) -> Stage {
    Stage { name, run }
}

/// The stages in order. [`handle`] wraps them with the deadline, panic guard, metrics and audit
/// log.
pub static STAGES: &[Stage] = &[
    stage("request info", request_info::run),
    stage("readiness", readiness::run),
    stage("size limits", limits::run),
    stage("web UI", browsers::serve_ui),
    stage("authentication", authenticate::run),
    stage("audit (received)", audit::received),
    stage("cross-origin requests", browsers::refuse_cross_origin),
    stage("impersonation", impersonate::run),
    stage("overload", give_way::run),
    stage("priority and fairness", fairness::run),
    stage("authorisation", authorize::run),
    stage("aggregated API servers", aggregate::run),
    stage("route", route::run),
    // The verbs run the remaining steps: decoding, conversion, defaulting, mutating admission,
    // validation, validating admission and the transaction.
    stage("serve", route::serve),
    // After the last stage, [`handle`] writes the final audit event.
];

pub async fn handle(state: Arc<ServerState>, mut context: RequestContext) -> Response<Body> {
    let guarded = AssertUnwindSafe(within_deadline(&state, &mut context)).catch_unwind();
    let (guarded, waited) = metrics::sli::with_waits(guarded).await;
    let panicked = guarded.is_err();
    let mut response = match guarded {
        Ok(Ok(response)) => response,
        Ok(Err(status)) => {
            observe::conflict(&context, &status);
            response::status(&status)
        }
        Err(panic) => {
            let info = &context.info;
            metrics::PANICS.with_label_values(&[info.verb, &info.resource]).inc();
            tracing::error!(
                verb = info.verb,
                path = info.path,
                "request handler panicked: {}",
                panic_message(&*panic)
            );
            response::status(&Status::internal_error("the server panicked at this request"))
        }
    };
    browsers::on_response(&context, &mut response);
    let noted = context.annotations.take_warnings();
    context.warnings.extend(noted);
    for warning in &context.warnings {
        let text = format!("299 - {:?}", warning);
        if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
            response.headers_mut().append(http::header::WARNING, value);
        }
    }
    observe::request(&context, &response, waited);
    let response = fairness::on_response(&state, &mut context, response);
    let (response, receipt) = audit::on_response(&mut context, response, panicked);
    receipt.wait().await;
    observe::size(&context, encode_response::on_response(&context, response))
}

/// The response while caches are not filled: with `Retry-After`, so that clients repeat the request
/// instead of giving up.
fn server_starting() -> Status {
    Status::not_ready("the server is starting", 1)
}

/// Runs the stages with the request's timeout; long-running requests have none here.
async fn within_deadline(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let Some(limit) = limits::deadline(state, context) else {
        return run_stages(state, context).await;
    };
    match tokio::time::timeout(limit, run_stages(state, context)).await {
        Ok(outcome) => outcome,
        Err(_) => {
            observe::termination(context, http::StatusCode::GATEWAY_TIMEOUT);
            Err(Status::timeout(
                "request did not complete within requested timeout - context deadline exceeded",
                0,
            ))
        }
    }
}

async fn run_stages(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    for stage in STAGES {
        if let Flow::Respond(response) = (stage.run)(state, context).await? {
            return Ok(response);
        }
    }
    Err(Status::no_such_resource())
}
