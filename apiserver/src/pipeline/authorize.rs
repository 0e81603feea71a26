//! Authorization.

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::authz::Attributes;
use kontiki_api::{Status, import, user::UNAUTHENTICATED};
use memchr::memmem;

use super::{Flow, StageFuture};
use crate::{
    request_context::{RequestContext, Source},
    server_state::ServerState,
};

/// Paths that need no authorization, as upstream's `system:public-info-viewer`.
const PUBLIC: [&str; 4] = ["/healthz", "/livez", "/readyz", "/version"];

pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    match passes_at_once(state, context) {
        Ok(false) => authorize(state, context).boxed(),
        outcome => async { outcome.map(|_| Flow::Continue) }.boxed(),
    }
}

/// Returns whether the request is allowed on the fast path, which needs neither a webhook nor a
/// reason.
fn passes_at_once(state: &ServerState, context: &RequestContext) -> Result<bool, Status> {
    let info = &context.info;
    if !info.is_resource && PUBLIC.contains(&info.path.trim_end_matches('/')) {
        return Ok(true);
    }
    // RBAC objects are unknown until the caches are filled; only callers in this process are let
    // in.
    if !*state.ready.borrow() && matches!(context.source, Source::Network { .. }) {
        return Err(super::server_starting());
    }
    refuse_old_kubelet(state, context)?;
    if info.path == kontiki_tunnel::PATH || state.extension_for(&info.path).is_some() {
        // Tunnels and extensions authorize requests themselves, but only of authenticated users.
        if context.user.in_group(UNAUTHENTICATED) {
            return Err(Status::unauthorized());
        }
        return Ok(true);
    }
    let attributes = Attributes::from_request(&context.user, info);
    let is_allowed = || state.authorizer.allows_locally(&attributes, &*state.caches) == Some(true);
    Ok(context.audit.is_none() && (context.is_allowed || is_allowed()))
}

/// Refuses the kubelet of an imported node until the node is taken over. That kubelet keeps its pods
/// running meanwhile, and the old cluster finds them as it left them if the user goes back.
fn refuse_old_kubelet(state: &ServerState, context: &RequestContext) -> Result<(), Status> {
    let Some(name) = context.user.node_name() else { return Ok(()) };
    let Some(node) = state.caches.get("", "nodes", "", name) else { return Ok(()) };
    // This runs for each request of each node, so a Node is parsed only if its text has the key.
    let taint_key = import::AWAITING_TAINT;
    let has_key = node.with_json(|json| memmem::find(json, taint_key.as_bytes()).is_some());
    if !has_key || context.info.path == import::TAKEOVER_PATH {
        return Ok(());
    }
    let node = node.value();
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    if !taints.any(|taint| taint["key"] == taint_key) {
        return Ok(());
    }
    let reason = "this node has not been taken over; run `kontiki import node` on it";
    Err(Status::forbidden("", "nodes", name, reason))
}

async fn authorize(state: &ServerState, context: &RequestContext) -> Result<Flow, Status> {
    let attributes = Attributes::from_request(&context.user, &context.info);
    let decision = context.seat.outside_backlog(state.authorize(&attributes)).await;
    let outcome = decision.require(&attributes);
    if context.audit.is_some() {
        let reason = if decision.error.is_some() {
            "internal error".to_owned()
        } else {
            let verdict = if outcome.is_ok() { "allow" } else { "forbid" };
            context.annotations.annotate("authorization.k8s.io/decision", verdict);
            decision.reason
        };
        context.annotations.annotate("authorization.k8s.io/reason", reason);
    }
    outcome.map(|()| Flow::Continue)
}
