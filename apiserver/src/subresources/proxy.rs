//! `pods/NAME/proxy`, `services/NAME/proxy` and `nodes/NAME/proxy`: HTTP to what runs on nodes.
//!
//! NAME is `[SCHEME:]NAME[:PORT]`. The path after `proxy`, the method and the body are forwarded,
//! and so is the response; only its links are rewritten to go through the proxy ([`links`]).
//! Upgrade requests are joined to the backend.

mod html;
mod links;
mod target;

use std::sync::Arc;

use futures::StreamExt;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use http_body_util::BodyExt;
use kontiki_api::Status;

use self::{html::Rewriter, links::Links};
use super::{ServeFuture, policies};
use crate::{
    dial::{self, remove_hop_by_hop},
    request_context::RequestContext,
    response::Body,
    server_state::ServerState,
    streams::{StreamPermit, upgrade},
};

/// CORS headers of the backend do not apply to the API server.
const CORS: [&str; 4] = [
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
];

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
    let uri = context.parts.uri.clone();
    let (before, rest) = split(uri.path());
    let rest = &*policies::check_proxied(state, context, rest).await?;
    let target = target::resolve(state, &context.info).await?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if kontiki_access::upgrade::is_requested(&context.parts.headers) {
        let path = if rest.is_empty() { "/" } else { rest };
        return upgrade::proxy(
            &state.streams,
            &state.dialer,
            context,
            &target,
            &format!("{path}{query}"),
        )
        .await;
    }
    if rest.is_empty() && matches!(context.parts.method, Method::GET | Method::HEAD) {
        return redirect(&format!("{}/{query}", uri.path()));
    }
    let permit = state.streams.acquire(context)?;
    let path = if rest.is_empty() { "/" } else { rest };
    let host = host_of(context, &uri);
    let failed = |error: &dyn std::fmt::Display| {
        Status::service_unavailable(format!("error trying to reach service: {error}"))
    };
    let asked: Uri = format!("{path}{query}").parse().map_err(|error| failed(&error))?;
    let mut request = Request::new(context.take_body());
    *request.method_mut() = context.parts.method.clone();
    *request.uri_mut() = asked;
    *request.headers_mut() = headers_for(&context.parts.headers, &host, uri.path());
    let response = state.dialer.send(&target, request).await.map_err(|error| failed(&error))?;
    let links =
        Links { backend: target.address.to_string(), asked: host, before: before.to_owned() };
    Ok(client_response(response, links, permit))
}

/// Splits a path behind its `proxy` segment: `/api/v1/[namespaces/NS/]RESOURCE/NAME/proxy`.
fn split(path: &str) -> (&str, &str) {
    let segments = if path.starts_with("/api/v1/namespaces/") { 7 } else { 5 };
    let end = path.match_indices('/').nth(segments).map_or(path.len(), |(at, _)| at);
    path.split_at(end)
}

/// Redirects to the path with a slash, without which relative links do not work.
fn redirect(location: &str) -> Result<Response<Body>, Status> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let location = HeaderValue::from_bytes(location.as_bytes());
    let location = location.map_err(|error| Status::bad_request(error.to_string()))?;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

/// The host of the request; HTTP/2 has it in the URI.
fn host_of(context: &RequestContext, uri: &Uri) -> String {
    match context.header(header::HOST) {
        "" => uri.authority().map(ToString::to_string).unwrap_or_default(),
        host => host.to_owned(),
    }
}

fn headers_for(headers: &HeaderMap, host: &str, path: &str) -> HeaderMap {
    let mut passed = dial::without_credentials(headers);
    remove_hop_by_hop(&mut passed);
    for (name, value) in [("host", host), ("x-forwarded-uri", path)] {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes())
            && !value.is_empty()
        {
            passed.insert(name, value);
        }
    }
    passed
}

fn client_response(response: Response<Body>, links: Links, permit: StreamPermit) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    remove_hop_by_hop(&mut parts.headers);
    for name in CORS {
        parts.headers.remove(name);
    }
    parts.version = http::Version::HTTP_11;
    let text = |name: HeaderName| {
        let value = parts.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default().to_owned()
    };
    let (location, kind) = (text(header::LOCATION), text(header::CONTENT_TYPE));
    let data = body.into_data_stream();
    // The permit is held until the body is read.
    let data = data.inspect(move |_| {
        let _ = &permit;
    });
    if !location.is_empty() {
        if let Ok(rewritten) = HeaderValue::from_bytes(links.rewrite(&location).as_bytes()) {
            parts.headers.insert(header::LOCATION, rewritten);
        }
        return Response::from_parts(parts, Body::stream(data));
    }
    let is_html = kind.split(';').next().unwrap_or_default().trim() == "text/html";
    let rewriter = is_html.then(|| Rewriter::new(&text(header::CONTENT_ENCODING), links)).flatten();
    let Some(mut rewriter) = rewriter else {
        return Response::from_parts(parts, Body::stream(data));
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    let ends = futures::stream::iter([None]);
    let rewritten = data.map(Some).chain(ends).map(move |piece| match piece {
        Some(Ok(bytes)) => rewriter.feed(&bytes).map_err(Into::into),
        Some(Err(error)) => Err(error),
        None => rewriter.finish().map_err(Into::into),
    });
    Response::from_parts(parts, Body::stream(rewritten))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_split_after_proxy_segment() {
        let check = |path: &str, before: &str, rest: &str| {
            assert_eq!(split(path), (before, rest), "{path}");
        };
        check("/api/v1/nodes/n/proxy", "/api/v1/nodes/n/proxy", "");
        check("/api/v1/nodes/n/proxy/", "/api/v1/nodes/n/proxy", "/");
        let pod = "/api/v1/namespaces/a/pods/https:p:1/proxy";
        check(&format!("{pod}/a%2Fb/proxy/c"), pod, "/a%2Fb/proxy/c");
    }

    #[test]
    fn hop_by_hop_headers_and_credentials_are_removed() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "keep-alive, x-mine"),
            ("x-mine", "1"),
            ("te", "trailers"),
            ("authorization", "Bearer secret"),
            ("impersonate-user", "jane"),
            ("accept", "*/*"),
        ] {
            headers.insert(name, value.parse().unwrap());
        }
        let passed = headers_for(&headers, "api:6443", "/x/proxy/y");
        let mut seen: Vec<String> = passed
            .iter()
            .map(|(name, value)| format!("{name}={}", value.to_str().unwrap()))
            .collect();
        seen.sort();
        assert_eq!(seen, ["accept=*/*", "host=api:6443", "x-forwarded-uri=/x/proxy/y"]);
    }
}
