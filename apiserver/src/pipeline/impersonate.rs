//! Impersonation: `Impersonate-User` and the other headers.
//!
//! The caller needs a permission for each part of the target's identity. In a constrained [`Mode`]
//! it also needs one for the request. All of them must be of the same mode.

mod mode;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt;
use http::HeaderMap;
use kontiki_access::authz::{Attributes, Decision};
use kontiki_api::{Status, user::UserInfo};
use kontiki_base::query;

use self::mode::{Mode, Permission};
use super::{Flow, StageFuture};
use crate::{
    request_context::{RequestContext, Source},
    server_state::ServerState,
};

const USER: &str = "impersonate-user";
const UID: &str = "impersonate-uid";
const GROUP: &str = "impersonate-group";
const EXTRA: &str = "impersonate-extra-";

pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    if context.parts.headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return impersonate(state, context).boxed();
    }
    async { Ok(Flow::Continue) }.boxed()
}

fn header_values<'a>(headers: &'a HeaderMap, name: &str) -> Vec<&'a str> {
    headers.get_all(name).iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok()).collect()
}

/// Rejects impersonation headers that cannot be decoded. Skipping a header would give the caller
/// different rights than it requested.
fn check_encoding(headers: &HeaderMap) -> Result<(), Status> {
    for (name, value) in headers {
        if name.as_str().starts_with("impersonate-") && str::from_utf8(value.as_bytes()).is_err() {
            return Err(Status::bad_request(format!("the header {name} is not in UTF-8")));
        }
    }
    Ok(())
}

async fn impersonate(state: &ServerState, context: &mut RequestContext) -> Result<Flow, Status> {
    check_encoding(&context.parts.headers)?;
    let target = requested_user(&context.parts.headers);
    if target == UserInfo::default() {
        return Ok(Flow::Continue);
    }
    if target.name.is_empty() {
        return Err(Status::bad_request(
            "requested impersonation of groups, extra or uid without impersonating a user",
        ));
    }
    // RBAC objects are unknown until the caches are filled.
    if !*state.ready.borrow() && matches!(context.source, Source::Network { .. }) {
        return Err(super::server_starting());
    }
    let mode = allowed_mode(state, context, &target).await?;
    if mode != Mode::Unconstrained
        && let Some(record) = &mut context.audit
    {
        record.impersonation_constraint = Some(mode.identity_verb());
    }
    context.user = Arc::new(mode.with_implied_groups(target));
    Ok(Flow::Continue)
}

/// Returns the user exactly as the headers describe it, without implied groups.
fn requested_user(headers: &HeaderMap) -> UserInfo {
    let values = |name: &str| header_values(headers, name).into_iter().map(str::to_owned);
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for key in headers.keys() {
        if let Some(field) = key.as_str().strip_prefix(EXTRA) {
            extra.entry(query::decode_path(field)).or_default().extend(values(key.as_str()));
        }
    }
    UserInfo {
        name: values(USER).next().unwrap_or_default(),
        uid: values(UID).next().unwrap_or_default(),
        groups: values(GROUP).collect(),
        extra,
    }
}

/// Returns the first mode that the caller may use, or else the refusal of the first that was tried.
async fn allowed_mode(
    state: &ServerState,
    context: &RequestContext,
    target: &UserInfo,
) -> Result<Mode, Status> {
    let mut modes: Vec<Mode> = Vec::new();
    // Extensions serve objects at non-resource URLs, such as the history of a Secret. A constraint
    // to URLs would reach those objects, which it does not in Kubernetes.
    if state.options.switches.constrained_impersonation
        && state.extension_for(&context.info.path).is_none()
    {
        modes.extend(Mode::constrained(&context.user, target));
    }
    modes.push(Mode::Unconstrained);
    // As in Kubernetes, the mode that has last succeeded comes first. Otherwise a caller whom RBAC
    // allows would wait for a webhook's opinion on the other modes in each request.
    let last_verb = state.impersonation_verbs.get_and_keep(&context.user.name);
    let is_last = |mode: Mode| Some(mode.identity_verb()) == last_verb;
    modes.sort_by_key(|mode| !is_last(*mode));
    let mut first_refusal = None;
    for mode in modes {
        match authorize(state, context, target, mode).await {
            Ok(()) if is_last(mode) => return Ok(mode),
            Ok(()) => {
                let verb = mode.identity_verb();
                state.impersonation_verbs.insert(&context.user.name, verb, Duration::MAX);
                return Ok(mode);
            }
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    Err(first_refusal.expect("at least one mode was tried"))
}

async fn authorize(
    state: &ServerState,
    context: &RequestContext,
    target: &UserInfo,
    mode: Mode,
) -> Result<(), Status> {
    let generalized = mode.generalized_caller(&context.user);
    let caller = generalized.as_ref().unwrap_or(&context.user);
    if let Some(verb) = mode.request_verb(context.info.verb) {
        let request = Attributes { verb: &verb, ..Attributes::from_request(caller, &context.info) };
        decide(state, &request).await.require(&request)?;
    }
    for Permission { attributes, prohibition } in mode.permissions(caller, target) {
        let decision = match prohibition {
            Some(reason) => Decision { reason: reason.to_owned(), ..Decision::default() },
            None => decide(state, &attributes).await,
        };
        decision.require(&attributes)?;
    }
    Ok(())
}

async fn decide(state: &ServerState, attributes: &Attributes<'_>) -> Decision {
    // Upstream answers 403 here even if a webhook has failed.
    Decision { error: None, ..state.authorize(attributes).await }
}
