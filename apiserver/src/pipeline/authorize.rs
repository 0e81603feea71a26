//! Authorization.

use std::sync::Arc;

use futures::FutureExt;
use kontiki_access::authz::Attributes;
use kontiki_api::{Status, user::UNAUTHENTICATED};
use kontiki_base::tunnel;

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
    let outcome = authorize(state, context);
    async { outcome }.boxed()
}

fn authorize(state: &ServerState, context: &RequestContext) -> Result<Flow, Status> {
    let info = &context.info;
    if !info.is_resource && PUBLIC.contains(&info.path.trim_end_matches('/')) {
        return Ok(Flow::Continue);
    }
    // RBAC objects are unknown until the caches are filled; only callers in this process are let
    // in.
    if !*state.ready.borrow() && matches!(context.source, Source::Network { .. }) {
        return Err(super::server_starting());
    }
    if info.path == tunnel::PATH || state.extension_for(&info.path).is_some() {
        // Tunnels and extensions authorize requests themselves, but only of authenticated users.
        if context.user.in_group(UNAUTHENTICATED) {
            return Err(Status::unauthorized());
        }
        return Ok(Flow::Continue);
    }
    let attributes = Attributes::from_request(&context.user, info);
    let allowed = state.allows(&attributes);
    if context.audit.is_some() {
        let (decision, reason) = if allowed {
            ("allow", state.authorizer.load().reason(&attributes))
        } else {
            ("forbid", String::new())
        };
        context.annotations.annotate("authorization.k8s.io/decision", decision);
        context.annotations.annotate("authorization.k8s.io/reason", reason);
    }
    if allowed {
        return Ok(Flow::Continue);
    }
    let why = attributes.forbidden_message();
    Err(Status::forbidden(&info.group, &info.resource, &info.name, &why))
}
