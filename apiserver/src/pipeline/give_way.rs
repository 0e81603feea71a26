//! Holds back Events and changes of pods while the cluster is [overloaded](crate::overload).

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::authz::Attributes;

use super::{Flow, StageFuture, observe};
use crate::{
    metrics::sli, overload::work::Work, request_context::RequestContext, server_state::ServerState,
};

/// Bodies up to this size are received before the wait. Unread ones use up the window of their HTTP/2
/// connection, and would then hold up the client's other writes, such as those of its Lease.
const RECEIVED_BYTES_MAX: u64 = 64 << 10;

pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    let work = Work::of(&context.user, &context.info).filter(|_| state.flow_control.is_some());
    let held = work.filter(|work| !state.overload.enter(*work, &context.seat));
    let Some(work) = held.filter(|_| may_take_effect(state, context)) else {
        return async { Ok(Flow::Continue) }.boxed();
    };
    async move {
        let _excluded = sli::excluded();
        let user = context.user.clone();
        let body = context.peek_body(RECEIVED_BYTES_MAX);
        let outcome = state.overload.hold(work, &user.name, body).await;
        if outcome.as_ref().is_err_and(|status| status.code == 429) {
            observe::termination(context, http::StatusCode::TOO_MANY_REQUESTS);
        }
        outcome.map(|()| Flow::Continue)
    }
    .boxed()
}

/// Returns `false` for a request that visibly changes nothing, and so needs no turn.
fn may_take_effect(state: &ServerState, context: &RequestContext) -> bool {
    // The options of a deletion are those in its body.
    let is_dry_run = context.info.verb == "create" && context.query.non_empty("dryRun").is_some();
    let attributes = Attributes::from_request(&context.user, &context.info);
    !is_dry_run && state.authorizer.allows_locally(&attributes, &*state.caches) != Some(false)
}
