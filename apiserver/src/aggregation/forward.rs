//! Forwards a client's request to an aggregated API server.
//!
//! Errors are lines of text with upstream's codes, not Statuses: they do not come from the group's
//! own server.

use std::{any::Any, net::SocketAddr, sync::Arc, time::Duration};

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use kontiki_access::upgrade::is_requested;
use kontiki_api::Status;
use kontiki_base::{errors::error_chain, tls::peer::PeerAddress};

use super::{Aggregated, endpoint, identity, probe::Network, servers::Registered};
use crate::{
    dial::{self, DialTarget, remove_hop_by_hop},
    request_context::{RequestBody, RequestContext},
    response::{self, Body},
    streams::{Streams, upgrade},
};

/// How long a discovery document may take: clients ask for those of all groups.
const DISCOVERY_MAX: Duration = Duration::from_secs(5);

const FORWARDED_FOR: &str = "x-forwarded-for";
/// The error for a redirect from the aggregated server. A client that followed the redirect would
/// send its credentials along.
const REDIRECTED: &str = "the backend attempted to redirect this request, which is not permitted";

/// Forwards the request; an error is a Status of this server.
pub(crate) async fn run(
    network: Network<'_>,
    streams: &Streams,
    context: &mut RequestContext,
    registered: Registered,
) -> Result<Response<Body>, Status> {
    let unavailable = || refusal(StatusCode::SERVICE_UNAVAILABLE, "service unavailable");
    let Registered { server, available } = registered;
    if !available {
        return Ok(unavailable());
    }
    let tls = match &server.tls {
        Ok(tls) => tls,
        Err(error) => return Ok(refusal(StatusCode::INTERNAL_SERVER_ERROR, &error_chain(error))),
    };
    let target = match endpoint::resolve(network, &server.service, tls).await {
        Ok(target) => target,
        Err(status) => {
            tracing::debug!(name = server.name, "no endpoint: {}", status.message);
            return Ok(unavailable());
        }
    };
    // The aggregated server has its own limits. Release the flow control seats, so that a hanging
    // server cannot use them up.
    context.seat.give_back();
    let upgrades = is_requested(&context.parts.headers);
    let outcome = if upgrades {
        upgraded(network, streams, context, &target).await?
    } else {
        plain(network, streams, context, &server, &target).await?
    };
    Ok(outcome.unwrap_or_else(|reason| {
        let text = format!("error trying to reach service: {reason}");
        refusal(StatusCode::SERVICE_UNAVAILABLE, &text)
    }))
}

#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error(transparent)]
    User(#[from] identity::InvalidUser),
    #[error(transparent)]
    Host(#[from] header::InvalidHeaderValue),
    #[error(transparent)]
    Path(#[from] http::uri::InvalidUri),
    #[error(transparent)]
    Send(#[from] dial::Error),
    #[error("context deadline exceeded")]
    TimedOut,
}

type Forwarded = Result<Response<Body>, ForwardError>;

async fn plain(
    network: Network<'_>,
    streams: &Streams,
    context: &mut RequestContext,
    server: &Arc<Aggregated>,
    target: &DialTarget,
) -> Result<Forwarded, Status> {
    let permit: Arc<dyn Any + Send + Sync> = if context.info.is_long_running() {
        Arc::new(streams.acquire(context)?)
    } else {
        let free = server.requests.clone().try_acquire_owned();
        Arc::new(free.map_err(|_| {
            Status::too_many_requests("Too many requests, please try again later.", 1)
        })?)
    };
    let body = context.take_body();
    let request = match request(context, target.address, body) {
        Ok(request) => request,
        Err(reason) => return Ok(Err(reason)),
    };
    let limit = if context.info.is_resource { Duration::MAX } else { DISCOVERY_MAX };
    let answer = tokio::time::timeout(limit, network.dialer.send(target, request));
    let response = match answer.await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Ok(Err(error.into())),
        Err(_) => return Ok(Err(ForwardError::TimedOut)),
    };
    if response.status().is_redirection() && response.headers().contains_key(header::LOCATION) {
        return Ok(Ok(refusal(StatusCode::BAD_GATEWAY, REDIRECTED)));
    }
    let (mut parts, body) = response.into_parts();
    remove_hop_by_hop(&mut parts.headers);
    parts.version = http::Version::HTTP_11;
    Ok(Ok(Response::from_parts(parts, body.holding(permit))))
}

async fn upgraded(
    network: Network<'_>,
    streams: &Streams,
    context: &mut RequestContext,
    target: &DialTarget,
) -> Result<Forwarded, Status> {
    let client = upgrade::client_connection(context)?;
    let permit = streams.acquire(context)?;
    let wanted = context.parts.headers.get(header::UPGRADE).cloned();
    let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
    let mut request = match request(context, target.address, body) {
        Ok(request) => request,
        Err(reason) => return Ok(Err(reason)),
    };
    request.headers_mut().remove(header::CONTENT_LENGTH);
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    if let Some(wanted) = wanted {
        request.headers_mut().insert(header::UPGRADE, wanted);
    }
    let answer = network.dialer.send(target, request).await;
    Ok(answer
        .map(|response| upgrade::join(streams, permit, client, response))
        .map_err(ForwardError::Send))
}

fn request(
    context: &RequestContext,
    address: SocketAddr,
    body: RequestBody,
) -> Result<Request<RequestBody>, ForwardError> {
    let uri = &context.parts.uri;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mut headers: HeaderMap = dial::without_credentials(&context.parts.headers);
    remove_hop_by_hop(&mut headers);
    identity::set_headers(&mut headers, &context.user)?;
    let host = HeaderValue::from_bytes(address.to_string().as_bytes())?;
    headers.insert(header::HOST, host);
    add_origin(&mut headers, context);
    let mut request = Request::new(body);
    *request.method_mut() = context.parts.method.clone();
    *request.uri_mut() = path.parse()?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Adds what the other server's audit log needs: the ID of the request here, and the client's address.
fn add_origin(headers: &mut HeaderMap, context: &RequestContext) {
    let id = context
        .audit
        .as_ref()
        .and_then(|record| HeaderValue::from_bytes(record.id().as_bytes()).ok());
    if let Some(id) = id {
        headers.insert("audit-id", id);
    }
    let Some(peer) = context.parts.extensions.get::<PeerAddress>() else { return };
    let known = headers.get(FORWARDED_FOR).and_then(|addresses| addresses.to_str().ok());
    let known = known.map(|addresses| format!("{addresses}, ")).unwrap_or_default();
    if let Ok(addresses) = HeaderValue::from_bytes(format!("{known}{}", peer.0.ip()).as_bytes()) {
        headers.insert(FORWARDED_FOR, addresses);
    }
}

/// A line of text, as upstream's aggregator answers.
fn refusal(code: StatusCode, text: &str) -> Response<Body> {
    let mut response = response::text(code, format!("{text}\n"));
    let options = HeaderValue::from_static("nosniff");
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, options);
    response
}
