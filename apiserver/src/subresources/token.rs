//! `serviceaccounts/NAME/token`: issues a service account token.

mod audience;

use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use kontiki_access::authn::service_account::{Bound, Claims, Reference, Signer};
use kontiki_api::{
    Status, cluster_version::Feature, field, meta, status::ConflictReason,
    user::SERVICE_ACCOUNT_PREFIX,
};
use kontiki_json::{Value, json};
use kontiki_resources::schema::GroupVersionKind;

use super::{ServeFuture, policies};
use crate::{
    admission::Operation,
    request_context::RequestContext,
    response::{self, Body},
    server_state::ServerState,
    verbs::request_body,
};

const TOKEN_REQUEST: GroupVersionKind<'_> =
    GroupVersionKind { group: "authentication.k8s.io", version: "v1", kind: "TokenRequest" };
const SECONDS_MIN: i64 = 600;
const SECONDS_MAX: i64 = 1 << 32;
const SECONDS_DEFAULT: i64 = 3600;
/// The `expirationSeconds` that identifies a pod's default token. Such tokens get an extended
/// lifetime, for clients that never reload the token file.
const EXTENDED_FOR: i64 = 3607;
const EXTENDED_SECONDS: i64 = 365 * 24 * 3600;

pub(super) fn serve<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> ServeFuture<'a> {
    Box::pin(run(state, context))
}

async fn run(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let mut request = request_body::read_kind(context, TOKEN_REQUEST).await?;
    let (namespace, name) = (context.info.namespace.clone(), context.info.name.clone());
    check_identity(&request, &namespace, &name)?;
    let found = state.get_latest("", "serviceaccounts", &namespace, &name).await?;
    let account = found.ok_or_else(|| Status::not_found("", "serviceaccounts", &name))?.value();
    let uid = meta::uid(&account);
    if state.options.switches.token_request_uid {
        check_uid(&request, &name, uid)?;
    }
    // Admission sees which account the token is for, even if the client named no UID.
    request["metadata"]["uid"] = uid.into();
    let seconds_of =
        |request: &Value| request["spec"]["expirationSeconds"].as_i64().unwrap_or(SECONDS_DEFAULT);
    validate(seconds_of(&request), &name)?;
    policies::check(state, context, Operation::Create, false, &mut request).await?;
    let seconds = shorten(state, context, seconds_of(&request));
    if let Some(node) = context.user.node_name() {
        check_node_request(state, context, &request, node).await?;
    }
    let (pod, node, secret) = bound_objects(state, &request, &namespace, &name).await?;
    let requested: Vec<String> = request["spec"]["audiences"]
        .as_array()
        .map(|list| list.iter().filter_map(Value::as_str).map(str::to_owned).collect())
        .unwrap_or_default();
    let tokens = &state.authenticator.tokens;
    let signer = signer(state).await;
    let audiences = if requested.is_empty() { signer.audiences.to_vec() } else { requested };
    let now = context.now.as_second();
    let extended = seconds == EXTENDED_FOR
        && pod.is_some()
        && !tokens.flags().has_strict_expiration
        && audiences.iter().all(|audience| tokens.audiences().contains(audience));
    let claims = Claims {
        aud: audiences.clone(),
        exp: now + if extended { EXTENDED_SECONDS } else { seconds },
        iat: now,
        iss: signer.issuer.to_owned(),
        jti: uuid::Uuid::new_v4().to_string(),
        bound: Bound {
            namespace: namespace.clone(),
            node,
            pod,
            secret,
            serviceaccount: Reference { name: name.clone(), uid: uid.to_owned() },
            warnafter: extended.then_some(now + seconds),
        },
        nbf: now,
        sub: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
    };
    let token = signer
        .sign(&claims)
        .map_err(|error| Status::internal_error(&format!("failed to generate token: {error}")))?;
    let expires = Timestamp::from_second(now + seconds)
        .map_err(|error| Status::internal_error(&error.to_string()))?;
    request["metadata"] =
        json!({"name": name, "namespace": namespace, "uid": uid, "creationTimestamp": null});
    request["spec"]["audiences"] = audiences.into();
    request["spec"]["expirationSeconds"] = seconds.into();
    request["status"] = json!({"token": token, "expirationTimestamp": meta::time(expires)});
    Ok(response::value(StatusCode::CREATED, &request))
}

/// Returns the configured signer once all servers accept its tokens, and the built-in signer until
/// then.
async fn signer(state: &ServerState) -> Signer<'_> {
    let tokens = &state.authenticator.tokens;
    let storage = &state.storage;
    let Some(configured) = tokens.configured_signer() else { return tokens.built_in_signer() };
    // A new cluster is about to raise its version, so the request waits. A cluster that is being
    // upgraded already has a version, and must not wait.
    let is_allowed = if storage.allows(Feature::CustomResources) {
        storage.allows(Feature::TokenIssuer)
    } else {
        storage.require(Feature::TokenIssuer, "other issuers are used").await.is_ok()
    };
    if is_allowed { configured } else { tokens.built_in_signer() }
}

/// Applies `--service-account-max-token-expiration`.
fn shorten(state: &ServerState, context: &mut RequestContext, seconds: i64) -> i64 {
    let limit = state.authenticator.tokens.flags().max_expiration.as_secs().cast_signed();
    if limit == 0 || seconds <= limit {
        return seconds;
    }
    let text = format!("requested expiration of {seconds} seconds shortened to {limit} seconds");
    context.warnings.push(text);
    limit
}

/// Checks name and namespace in the body against the URL.
fn check_identity(request: &Value, namespace: &str, name: &str) -> Result<(), Status> {
    let own =
        [("name", meta::name(request), name), ("namespace", meta::namespace(request), namespace)];
    match own.into_iter().find(|(_, own, wanted)| !own.is_empty() && own != wanted) {
        Some((field, own, _)) => {
            let path = field::Path::new("metadata").child(field);
            let why = format!("must match the service account {field} if specified");
            Err(invalid(name, field::Error::invalid(&path, own, &why)))
        }
        None => Ok(()),
    }
}

/// Refuses a request that was meant for an earlier account of the same name.
fn check_uid(request: &Value, name: &str, account_uid: &str) -> Result<(), Status> {
    let requested = meta::uid(request);
    if requested.is_empty() || requested == account_uid {
        return Ok(());
    }
    let why =
        format!("the request has the UID {requested}, but the service account has {account_uid}");
    let GroupVersionKind { group, kind, .. } = TOKEN_REQUEST;
    Err(Status::conflict(ConflictReason::PreconditionFailed, group, kind, name, &why))
}

fn validate(seconds: i64, name: &str) -> Result<(), Status> {
    let path = field::Path::new("spec").child("expirationSeconds");
    let why = match seconds {
        SECONDS_MIN..=SECONDS_MAX => return Ok(()),
        ..SECONDS_MIN => "may not specify a duration less than 10 minutes",
        _ => "may not specify a duration larger than 2^32 seconds",
    };
    Err(invalid(name, field::Error::invalid(&path, seconds, why)))
}

fn invalid(name: &str, error: field::Error) -> Status {
    Status::invalid(TOKEN_REQUEST.group, TOKEN_REQUEST.kind, name, &error.into())
}

type Bounds = (Option<Reference>, Option<Reference>, Option<Reference>);

/// A node may request tokens only for pods that run on it, and for audiences that they need.
async fn check_node_request(
    state: &ServerState,
    context: &RequestContext,
    request: &Value,
    node: &str,
) -> Result<(), Status> {
    let (namespace, account) = (&context.info.namespace, &context.info.name);
    let refused = |why: &str| Err(Status::forbidden("", "serviceaccounts", account, why));
    let reference = &request["spec"]["boundObjectRef"];
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    if (text("apiVersion"), text("kind")) != ("v1", "Pod") || text("name").is_empty() {
        return refused("node requested token not bound to a pod");
    }
    if text("uid").is_empty() {
        return refused("node requested token with a pod binding without a uid");
    }
    let found = state.get_latest("", "pods", namespace, text("name")).await?;
    let pod = found.ok_or_else(|| Status::not_found("", "pods", text("name")))?;
    if pod.field("spec.nodeName") != Some(node) {
        return refused("node requested token bound to a pod scheduled on a different node");
    }
    audience::check(state, context, request, &pod.value()).await
}

/// The objects that the token is bound to: pod with its node, node, or secret.
async fn bound_objects(
    state: &ServerState,
    request: &Value,
    namespace: &str,
    account: &str,
) -> Result<Bounds, Status> {
    let reference = &request["spec"]["boundObjectRef"];
    if !reference.is_object() {
        return Ok((None, None, None));
    }
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    let (kind, name, uid) = (text("kind"), text("name"), text("uid"));
    let (resource, namespace) = match (kind, text("apiVersion")) {
        ("Node", "v1") => ("nodes", ""),
        ("Pod", "v1") => ("pods", namespace),
        ("Secret", "v1") => ("secrets", namespace),
        _ => {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {account:?} to type {:?}, Kind={kind}",
                text("apiVersion")
            )));
        }
    };
    let found = state.get_latest("", resource, namespace, name).await?;
    let object = found.ok_or_else(|| Status::not_found("", resource, name))?.value();
    if !uid.is_empty() && uid != meta::uid(&object) {
        return Err(Status::conflict(
            ConflictReason::PreconditionFailed,
            "",
            resource,
            name,
            &format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The \
object might have been deleted and then recreated"
            ),
        ));
    }
    let bound = Reference { name: name.to_owned(), uid: meta::uid(&object).to_owned() };
    match resource {
        "nodes" => return Ok((None, Some(bound), None)),
        "secrets" => return Ok((None, None, Some(bound))),
        _ => {}
    }
    let own = object["spec"]["serviceAccountName"].as_str().unwrap_or_default();
    if own != account {
        return Err(Status::bad_request(format!(
            "cannot bind token for serviceaccount {account:?} to pod running with different \
serviceaccount name."
        )));
    }
    let node = object["spec"]["nodeName"].as_str().unwrap_or_default();
    let node = match state.get_latest("", "nodes", "", node).await? {
        Some(found) if !node.is_empty() => {
            Some(Reference { name: node.to_owned(), uid: meta::uid(&found.value()).to_owned() })
        }
        _ => None,
    };
    Ok((Some(bound), node, None))
}
