//! Finds the handler: a resource of the catalogue, a review, or a fixed path such as `/version`.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::FutureExt;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use kontiki_access::{authn::openid_metadata, serving::ExternalCertificate};
use kontiki_api::{Status, cluster_version::Feature};
use kontiki_base::tls::peer::PeerAddress;

use super::{Flow, StageFuture};
use crate::{
    cache::ResourceStrategy,
    diagnostics, discovery, health, metrics, openapi,
    request_context::RequestContext,
    response::{self, Body},
    reviews,
    server_state::ServerState,
    subresources, tunnels, verbs,
};

/// Longest wait of discovery for the latest definitions.
const DISCOVERY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Finds the resource and checks that it supports the verb.
pub(super) fn run<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    async move {
        check_definitions_allowed(state, context).await?;
        if is_unknown(state, context) {
            // Another server may already have told the client that the definition is established.
            state.catch_up().await?;
        }
        route(state, context)
    }
    .boxed()
}

fn is_unknown(state: &ServerState, context: &RequestContext) -> bool {
    let info = &context.info;
    // Only names with a dot are groups of custom resources.
    info.is_resource
        && info.group.contains('.')
        && kontiki_resources::reviews::find(&info.group, &info.version, &info.resource).is_none()
        && state.caches.find(&info.group, &info.version, &info.resource).is_none()
}

/// Rejects writes of CustomResourceDefinitions until all servers support them. An older server
/// would not serve custom resources, and would delete the objects that they own.
async fn check_definitions_allowed(
    state: &ServerState,
    context: &RequestContext,
) -> Result<(), Status> {
    let info = &context.info;
    let writes = info.group == "apiextensions.k8s.io"
        && !matches!(info.verb, "get" | "list" | "watch" | "delete" | "deletecollection");
    if writes {
        let what = "CustomResourceDefinitions can be written";
        state.storage.require(Feature::CustomResources, what).await?;
    }
    Ok(())
}

fn route(state: &ServerState, context: &mut RequestContext) -> Result<Flow, Status> {
    let info = &context.info;
    if !info.is_resource
        || kontiki_resources::reviews::find(&info.group, &info.version, &info.resource).is_some()
    {
        return Ok(Flow::Continue);
    }
    let resource = state.caches.find(&info.group, &info.version, &info.resource);
    let resource = resource.ok_or_else(Status::no_such_resource)?;
    let row = &resource.row;
    let subresource = Some(info.subresource.as_str()).filter(|name| !name.is_empty());
    if subresource.is_some_and(|name| row.subresource(name).is_none()) {
        return Err(Status::no_such_resource());
    }
    // Namespaced objects can be listed and watched across namespaces, but written only in one.
    let everywhere = row.namespaced() && info.namespace.is_empty();
    if everywhere && !matches!(info.verb, "list" | "watch") {
        // Kubernetes routes other verbs to such a path only for the collection of a built-in kind.
        let is_routed =
            info.name.is_empty() && matches!(resource.strategy, ResourceStrategy::Builtin(_));
        return Err(if is_routed {
            verbs::method_not_allowed()
        } else {
            Status::no_such_resource()
        });
    }
    let nameless = info.name.is_empty() && matches!(info.verb, "update" | "patch");
    let renamed = info.verb == "create" && !info.name.is_empty() && subresource.is_none();
    if nameless || renamed {
        return Err(verbs::method_not_allowed());
    }
    // A Namespace counts as being in its own namespace. It must not be reachable through another
    // namespace, where a Role could grant access to it.
    let is_own =
        info.group.is_empty() && row.resource == "namespaces" && info.namespace == info.name;
    if !row.namespaced() && !info.namespace.is_empty() && !is_own {
        return Err(Status::no_such_resource());
    }
    // Proxies forward OPTIONS, which is no Kubernetes verb.
    let options = subresource == Some("proxy") && context.parts.method == Method::OPTIONS;
    if !(options || row.supports(subresource, info.verb)) || !subresources::is_served(info) {
        return Err(verbs::method_not_allowed());
    }
    context.resource = Some(resource.clone());
    Ok(Flow::Continue)
}

pub(super) fn serve<'a>(
    state: &'a Arc<ServerState>,
    context: &'a mut RequestContext,
) -> StageFuture<'a> {
    async move {
        if let Some(review) = kontiki_resources::reviews::find(
            &context.info.group,
            &context.info.version,
            &context.info.resource,
        )
        .filter(|_| context.info.is_resource)
        {
            return Box::pin(reviews::serve(state, context, review)).await.map(Flow::Respond);
        }
        if context.info.is_resource {
            if let Some(warning) = context.resource()?.row.deprecation_warning.clone() {
                context.annotations.warn(warning.into_owned());
                super::observe::deprecated(context);
            }
            let response = match subresources::find(&context.info) {
                Some(subresource) => (subresource.serve)(state, context).await,
                None => verbs::serve(state, context).await,
            };
            return response.map(Flow::Respond);
        }
        Box::pin(serve_fixed_path(state, context)).await.map(Flow::Respond)
    }
    .boxed()
}

async fn serve_fixed_path(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let path = context.info.path.clone();
    if path == kontiki_tunnel::PATH {
        return tunnels::accept(state.dialer.tunnels(), context);
    }
    if let Some(extension) = state.extension_for(&path) {
        let body = context.read_body().await?;
        let mut request = Request::new(body);
        *request.method_mut() = context.parts.method.clone();
        *request.uri_mut() = context.parts.uri.clone();
        *request.headers_mut() = context.parts.headers.clone();
        if let Some(mark) = context.parts.extensions.get::<ExternalCertificate>() {
            request.extensions_mut().insert(*mark);
        }
        if let Some(peer) = context.parts.extensions.get::<PeerAddress>() {
            request.extensions_mut().insert(*peer);
        }
        if let Some(credential) = super::authenticate::cluster_credential(state, context) {
            request.extensions_mut().insert(credential);
        }
        // For extensions that read the caches or ask the authorizer.
        request.extensions_mut().insert(state.clone());
        return Ok(extension.call(&context.user, request).await);
    }
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(verbs::method_not_allowed());
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    match parts.as_slice() {
        ["livez" | "readyz" | "healthz", rest @ ..] => {
            Ok(health::serve(state, context, parts[0], rest).await)
        }
        ["version"] => Ok(discovery::version()),
        ["statusz"] if state.options.switches.statusz => diagnostics::serve_status(state, context),
        ["flagz"] if state.options.switches.flagz => diagnostics::serve_flags(state, context),
        ["metrics"] => {
            let part = context.parts.extensions.get::<metrics::parts::Part>();
            scrape(state, context, part.map(|part| part.0))
        }
        ["metrics", "slis"] => Ok(health::serve_as_metrics(state).await),
        ["metrics", part] if metrics::parts::is_part(part) => scrape(state, context, Some(part)),
        ["debug", "api_priority_and_fairness", name] => {
            let text = state.flow_control.as_ref().and_then(|control| control.dump(name));
            text.map(|text| response::text(StatusCode::OK, text)).ok_or_else(not_a_path)
        }
        [".well-known" | "openid", ..] => issuer(state, &parts).ok_or_else(not_a_path),
        ["openapi", rest @ ..] => {
            let accept = context.header(header::ACCEPT).to_owned();
            openapi::serve(state, rest, &accept).await.ok_or_else(not_a_path)
        }
        [] | ["api" | "apis", ..] => {
            // Catch up, so that discovery includes definitions that other servers have established.
            // Without a quorum, serve the cached state.
            let _ = tokio::time::timeout(DISCOVERY_WAIT_MAX, state.catch_up()).await;
            discovery::serve(state, context, &parts).ok_or_else(not_a_path)
        }
        _ => Err(not_a_path()),
    }
}

fn scrape(
    state: &ServerState,
    context: &RequestContext,
    part: Option<&str>,
) -> Result<Response<Body>, Status> {
    observe_caches(state);
    let text = metrics::parts::render(part)
        .map_err(|error| Status::internal_error(&format!("cannot gather metrics: {error}")))?;
    Ok(metrics::scrapes::respond(&context.user.name, metrics::scrapes::chunks(text)))
}

fn observe_caches(state: &ServerState) {
    for resource in state.caches.resources() {
        let name = resource.row.group_resource().to_string();
        #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
        metrics::OBJECTS.with_label_values(&[&name]).set(resource.cache.len() as f64);
    }
}

fn not_a_path() -> Status {
    Status::no_such_resource()
}

/// The OpenID documents with which other systems verify service account tokens.
fn issuer(state: &ServerState, path: &[&str]) -> Option<Response<Body>> {
    let server = SocketAddr::new(state.options.advertise_address, state.options.advertise_port);
    let (media_type, document) =
        openid_metadata::document(&state.authenticator.tokens, server, path)?;
    let body = Body::full(document.to_string());
    let mut response = response::typed(StatusCode::OK, media_type, body);
    let hour = HeaderValue::from_static("public, max-age=3600");
    response.headers_mut().insert(header::CACHE_CONTROL, hour);
    Some(response)
}
