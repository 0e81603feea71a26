//! Proxies requests that switch protocols.
//!
//! The request is forwarded without its credentials. If the backend switches protocols, both
//! connections are joined; else its response is returned.

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use kontiki_api::Status;
use kontiki_base::splice;

use super::{IDLE_MAX, StreamPermit, Streams};
use crate::{
    dial::{self, DialTarget, Dialer},
    request_context::RequestContext,
    response::Body,
};

/// The client's connection, available once it has switched protocols.
pub fn client_connection(context: &mut RequestContext) -> Result<OnUpgrade, Status> {
    let taken = context.parts.extensions.remove::<OnUpgrade>();
    taken.ok_or_else(|| Status::bad_request("this connection cannot be upgraded"))
}

/// Sends the upgrade request to the backend.
pub async fn request_upgrade(
    dialer: &Dialer,
    target: &DialTarget,
    method: Method,
    path: &str,
    headers: HeaderMap,
) -> Result<Response<Body>, Status> {
    let failed = |error: &dyn std::fmt::Display| {
        Status::unknown_error(format!("error dialing backend: {error}"))
    };
    let uri: Uri = path.parse().map_err(|error| failed(&error))?;
    let mut request = Request::new(Empty::<Bytes>::new());
    (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, uri, headers);
    if !request.headers().contains_key(header::HOST)
        && let Ok(host) = target.address.to_string().parse()
    {
        request.headers_mut().insert(header::HOST, host);
    }
    let response = dialer.send(target, request).await.map_err(|error| failed(&error))?;
    let code = response.status();
    if code != StatusCode::SWITCHING_PROTOCOLS && code.as_u16() < 400 {
        let message = format!("invalid upgrade response: status code {}", code.as_u16());
        return Err(Status::unknown_error(message));
    }
    Ok(response)
}

/// Forwards an upgrade request and joins the connections.
pub async fn proxy(
    streams: &Streams,
    dialer: &Dialer,
    context: &mut RequestContext,
    target: &DialTarget,
    path: &str,
) -> Result<Response<Body>, Status> {
    let client = client_connection(context)?;
    let permit = streams.acquire(context)?;
    let mut headers = dial::without_credentials(&context.parts.headers);
    // The request has no body.
    headers.remove(header::CONTENT_LENGTH);
    let response =
        request_upgrade(dialer, target, context.parts.method.clone(), path, headers).await?;
    Ok(join(streams, permit, client, response))
}

/// Joins the client's connection with that of a backend that has switched protocols. Another
/// response is returned to the client.
pub fn join(
    streams: &Streams,
    permit: StreamPermit,
    client: OnUpgrade,
    mut response: Response<Body>,
) -> Response<Body> {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return forward_response(response);
    }
    let backend = hyper::upgrade::on(&mut response);
    streams.run(permit, async move {
        match tokio::try_join!(client, backend) {
            Ok((client, backend)) => {
                splice::splice(TokioIo::new(client), TokioIo::new(backend), IDLE_MAX).await;
            }
            Err(error) => tracing::debug!("connection closed during the upgrade: {error}"),
        }
    });
    response.map(|_| Body::empty())
}

/// The backend's response without hop-by-hop headers.
pub fn forward_response(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE] {
        parts.headers.remove(name);
    }
    parts.version = http::Version::HTTP_11;
    Response::from_parts(parts, body)
}
