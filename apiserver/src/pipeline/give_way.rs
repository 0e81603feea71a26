//! Holds back Events and changes of pods while the cluster is [overloaded](crate::overload).

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::authz::Attributes;

use super::{Flow, StageFuture, observe};
use crate::{
    metrics::sli,
    overload::work::Work,
    request_context::RequestContext,
    server_state::ServerState,
    verbs::{apply, options, request_body},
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
        let is_exempt = async {
            let body = context.peek_body(RECEIVED_BYTES_MAX).await?;
            Ok(if work == Work::Event { is_warning(&body) } else { is_dry_run(context, &body) })
        };
        let outcome = state.overload.hold(work, &user.name, is_exempt).await;
        if outcome.as_ref().is_err_and(|status| status.code == 429) {
            observe::termination(context, http::StatusCode::TOO_MANY_REQUESTS);
        }
        outcome.map(|()| Flow::Continue)
    }
    .boxed()
}

fn work_to_hold(state: &ServerState, context: &mut RequestContext) -> Option<Work> {
    state.flow_control.as_ref()?;
    let info = &context.info;
    let is_missing =
        || state.caches.get(&info.group, &info.resource, &info.namespace, &info.name).is_none();
    let work = Work::of(&context.user, info, || apply::is_apply(context) && is_missing())?;
    let enters = || state.overload.enter(work, &context.seat);
    // Paced work that enters counts towards the rate from which pacing begins. So it enters only once
    // it is known that it may take effect.
    let is_paced = matches!(work, Work::PodChange | Work::NewJob);
    if !is_paced && enters() {
        return None;
    }
    let attributes = Attributes::from_request(&context.user, info);
    let is_allowed = state.authorizer.allows_locally(&attributes, &*state.caches);
    let has_no_effect = is_allowed == Some(false) || context.query.non_empty("dryRun").is_some();
    if has_no_effect || (is_paced && enters()) {
        context.is_allowed = is_allowed == Some(true);
        return None;
    }
    Some(work)
}

/// An Event's type is plain text in all encodings, and decoding would cost what is to be saved.
fn is_warning(event: &[u8]) -> bool {
    has_word(event, b"Warning")
}

/// Returns whether the body of a deletion or eviction asks for a dry run.
fn is_dry_run(context: &RequestContext, body: &[u8]) -> bool {
    let is_eviction = &*context.info.subresource == "eviction";
    // The word spares the deletions of a flood from being decoded twice.
    if !(is_eviction || context.info.verb == "delete") || !has_word(body, b"All") {
        return false;
    }
    let Some(value) = request_body::preview(context, body) else { return false };
    let asked = if is_eviction { &value["deleteOptions"] } else { &value };
    let mut options = options::DeleteOptions::default();
    options::merge_body(&mut options, asked).is_ok() && options.dry_run
}

fn has_word(body: &[u8], word: &[u8]) -> bool {
    body.windows(word.len()).any(|window| window == word)
}
