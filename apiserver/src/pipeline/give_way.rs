//! Holds back Events and changes of pods while the cluster is [overloaded](crate::overload).

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::authz::Attributes;

use super::{Flow, StageFuture, observe};
use crate::{
    metrics::sli, overload::work::Work, request_context::RequestContext, server_state::ServerState,
    verbs::apply,
};

/// Bodies up to this size are received before the wait. Unread ones use up the window of their HTTP/2
/// connection, and would then hold up the client's other writes, such as those of its Lease.
const RECEIVED_BYTES_MAX: u64 = 64 << 10;

pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    let Some(work) = work_to_hold(state, context) else {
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

fn work_to_hold(state: &ServerState, context: &RequestContext) -> Option<Work> {
    state.flow_control.as_ref()?;
    let info = &context.info;
    let is_missing =
        || state.caches.get(&info.group, &info.resource, &info.namespace, &info.name).is_none();
    let work = Work::of(&context.user, info, || apply::is_apply(context) && is_missing())?;
    let enters = || state.overload.enter(work, &context.seat);
    let is_held = match work {
        // Each change that enters counts towards the rate from which pacing begins.
        Work::PodChange => may_take_effect(state, context) && !enters(),
        _ => !enters() && may_take_effect(state, context),
    };
    is_held.then_some(work)
}

/// Returns `false` for a request that visibly changes nothing, and so needs no turn.
fn may_take_effect(state: &ServerState, context: &RequestContext) -> bool {
    // The options of a deletion are those in its body.
    let is_dry_run = context.info.verb != "delete" && context.query.non_empty("dryRun").is_some();
    let attributes = Attributes::from_request(&context.user, &context.info);
    !is_dry_run && state.authorizer.allows_locally(&attributes, &*state.caches) != Some(false)
}
