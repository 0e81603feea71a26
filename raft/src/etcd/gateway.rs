//! The API as JSON over HTTP, as in etcd's gRPC gateway, for clients without gRPC such as Patroni's
//! and OpenStack's.
//!
//! ```text
//! POST /v3/kv/range {"key": "Zm9v"}  ─▶  json: message  ─▶  the service of the path
//!            {"kvs": [...]}          ◀─  json: text     ◀─┘
//! ```
//!
//! Bytes are in Base64, 64-bit numbers are strings, and default values are omitted. A stream is one
//! line of JSON per message, `{"result": ...}`, in both directions. Rights and limits are those of
//! the gRPC services.

mod json;
mod messages;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use tonic::{
    Code, Status, Streaming,
    body::Body,
    client::Grpc,
    metadata::{AsciiMetadataKey, MetadataMap},
};
use tower::Service;

use self::{
    json::Call,
    messages::{Messages, RawCodec},
};
use super::server::Services;

/// The prefix of all paths.
pub(super) const PREFIX: &str = "/v3/";
/// The prefix of headers that are passed to the service.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// Calls the services within this process.
#[derive(Clone)]
struct InProcess(Arc<Services>);

impl Service<Request<Body>> for InProcess {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let services = self.0.clone();
        async move { services.call(request).await }.boxed()
    }
}

/// Handles a request below [`PREFIX`].
pub(super) async fn answer<B>(services: Arc<Services>, request: Request<B>) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: std::fmt::Display,
{
    let Some(call) = Call::from_path(request.uri().path()) else {
        return plain(StatusCode::NOT_FOUND);
    };
    if request.method() != Method::POST {
        return plain(StatusCode::METHOD_NOT_ALLOWED);
    }
    let (parts, body) = request.into_parts();
    let outcome = if call.is_stream() {
        streamed(InProcess(services), &call, &parts, Messages::new(body, call.input())).await
    } else {
        single(InProcess(services), &call, &parts, Messages::new(body, call.input())).await
    };
    outcome.unwrap_or_else(|status| {
        let body = json::error(&status);
        respond(http_status(status.code()), Body::new(Full::new(body)))
    })
}

async fn single<B>(
    services: InProcess,
    call: &Call,
    parts: &Parts,
    mut messages: Messages<B>,
) -> Result<Response<Body>, Status>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let message = messages.only().await?;
    let mut grpc = Grpc::new(services).max_decoding_message_size(usize::MAX);
    let mut request = tonic::Request::new(message);
    *request.metadata_mut() = metadata(parts);
    let answer = grpc.unary(request, call.path(), RawCodec).await?.into_inner();
    let text = json::text(&call.output(), answer)?;
    Ok(respond(StatusCode::OK, Body::new(Full::new(text))))
}

async fn streamed<B>(
    services: InProcess,
    call: &Call,
    parts: &Parts,
    mut messages: Messages<B>,
) -> Result<Response<Body>, Status>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: std::fmt::Display,
{
    // An error in the first message fails the request; a later one ends the stream of requests.
    let first = messages.next().await.transpose()?;
    let more = stream::unfold(messages, async |mut messages| {
        messages.next().await?.ok().map(|message| (message, messages))
    });
    let mut grpc = Grpc::new(services).max_decoding_message_size(usize::MAX);
    let mut request = tonic::Request::new(stream::iter(first).chain(more));
    *request.metadata_mut() = metadata(parts);
    let answers = grpc.streaming(request, call.path(), RawCodec).await?.into_inner();
    let output = call.output();
    let lines = stream::unfold(Some(answers), move |answers| {
        let output = output.clone();
        async move {
            let mut answers: Streaming<Bytes> = answers?;
            let line = match answers.message().await {
                Ok(None) => return None,
                Ok(Some(answer)) => {
                    json::text(&output, answer).map(|text| json::result_line(&text))
                }
                Err(status) => Err(status),
            };
            Some(match line {
                Ok(line) => (line, Some(answers)),
                Err(status) => (json::error_line(&status, http_status(status.code())), None),
            })
        }
    });
    let frames = lines.map(|line| Ok::<_, Infallible>(Frame::data(line)));
    Ok(respond(StatusCode::OK, Body::new(StreamBody::new(frames))))
}

/// The metadata from headers such as `Grpc-Metadata-hasleader`.
fn metadata(parts: &Parts) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    for (name, value) in &parts.headers {
        let Some(key) = name.as_str().strip_prefix(METADATA_PREFIX) else { continue };
        let value = value.to_str().ok().and_then(|value| value.parse().ok());
        if let (Ok(key), Some(value)) = (key.parse::<AsciiMetadataKey>(), value) {
            metadata.append(key, value);
        }
    }
    metadata
}

/// The HTTP status for a gRPC code, as in etcd's gateway.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

fn plain(status: StatusCode) -> Response<Body> {
    let text = format!("{}\n", status.canonical_reason().unwrap_or_default());
    let mut response = respond(status, Body::new(Full::new(Bytes::from(text))));
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, text);
    response
}
