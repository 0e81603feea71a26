//! A client of the HTTP API that acts on behalf of the caller of one gRPC call.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use kontiki_client::{Body, Client};
use kontiki_json::Value;
use tonic::{Response, Status, metadata::MetadataMap};

use crate::{paths::Target, status};

/// The largest object in a response. Only an aggregated API server could send a larger one.
pub(crate) const OBJECT_BYTES_MAX: usize = 16 << 20;

/// Headers of responses that callers get as metadata.
const RETURNED: [&str; 3] =
    ["audit-id", "x-kubernetes-pf-flowschema-uid", "x-kubernetes-pf-prioritylevel-uid"];

/// Takes the metadata that is not about the transport: credentials, impersonation, the user agent.
pub(crate) fn take_forwarded(headers: &mut HeaderMap) -> HeaderMap {
    let mut forwarded = std::mem::take(headers);
    let is_of_transport = |name: &&HeaderName| {
        let name = name.as_str();
        name == "te" || ["accept", "content-", "grpc-"].iter().any(|start| name.starts_with(start))
    };
    let names: Vec<HeaderName> = forwarded.keys().filter(is_of_transport).cloned().collect();
    for name in names {
        if let Some(value) = forwarded.remove(&name) {
            headers.insert(name, value);
        }
    }
    forwarded
}

/// Sends requests with the credentials of a caller.
#[derive(Clone)]
pub(crate) struct HttpApi {
    client: Client,
    headers: HeaderMap,
    timeout: Option<Duration>,
}

/// A response whose body is not read yet.
pub(crate) struct Reply {
    pub(crate) code: StatusCode,
    pub(crate) warnings: Vec<String>,
    pub(crate) metadata: MetadataMap,
    pub(crate) body: Body,
    retry_after_seconds: u32,
}

impl HttpApi {
    pub(crate) fn new(
        client: Client,
        mut headers: HeaderMap,
        timeout: Option<Duration>,
    ) -> HttpApi {
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        HttpApi { client, headers, timeout }
    }

    /// Returns a copy that sends an additional header.
    pub(crate) fn with_header(&self, name: &'static str, value: HeaderValue) -> HttpApi {
        let mut api = self.clone();
        api.headers.insert(name, value);
        api
    }

    /// Returns a copy without a timeout, for requests that may begin at any time during the call or
    /// last until its end.
    pub(crate) fn without_timeout(&self) -> HttpApi {
        HttpApi { timeout: None, ..self.clone() }
    }

    /// Fails unless the caller may use discovery, as every authenticated user may.
    pub(crate) async fn authenticate(&self) -> Result<(), Status> {
        self.get(Target::new("/api")).await.map(drop)
    }

    /// Sends a GET request. An unsuccessful HTTP status is returned as an error.
    pub(crate) async fn get(&self, target: Target) -> Result<Reply, Status> {
        self.send(Method::GET, target, None).await?.success().await
    }

    /// Sends a request. A body comes with its content type.
    pub(crate) async fn send(
        &self,
        method: Method,
        target: Target,
        body: Option<(&'static str, Bytes)>,
    ) -> Result<Reply, Status> {
        // The caller's timeout is passed on, so that it also limits the wait in flow control and in
        // aggregated API servers.
        let timeout = self.timeout.map(|timeout| format!("{}ms", timeout.as_millis() + 1));
        let uri = target.with("timeout", timeout.as_deref().unwrap_or_default()).into_uri()?;
        let mut headers = self.headers.clone();
        let (media_type, content) = body.unzip();
        if let Some(media_type) = media_type {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        let mut request = Request::new(Body::new(Full::new(content.unwrap_or_default())));
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
            (method, uri, headers);
        let response = self.client.send_request(request).await;
        Ok(Reply::new(response.map_err(|error| Status::unavailable(error.to_string()))?))
    }
}

impl Reply {
    fn new(response: http::Response<Body>) -> Reply {
        let (head, body) = response.into_parts();
        let returned = RETURNED.into_iter().filter_map(|name| {
            Some((HeaderName::from_static(name), head.headers.get(name)?.clone()))
        });
        let retry_after = head.headers.get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        Reply {
            code: head.status,
            warnings: head.headers.get_all(header::WARNING).iter().map(warning).collect(),
            metadata: MetadataMap::from_headers(returned.collect()),
            body,
            retry_after_seconds: retry_after.unwrap_or(0),
        }
    }

    /// Returns the reply if it is successful, and otherwise converts it to a gRPC error.
    pub(crate) async fn success(mut self) -> Result<Reply, Status> {
        if self.code.is_success() {
            return Ok(self);
        }
        let body = self.bytes().await?;
        let mut failure = status::Failure::new(self.code.as_u16(), &body);
        failure.retry_after(self.retry_after_seconds);
        failure.warnings = self.warnings;
        Err(failure.into_status(self.metadata))
    }

    /// The next bytes of the body; `None` at its end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(frame) = self.body.frame().await {
            let interrupted = |error| format!("the response was interrupted: {error}");
            let frame = frame.map_err(|error| Status::unavailable(interrupted(error)))?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// The whole body. One that comes in one piece is not copied.
    pub(crate) async fn bytes(&mut self) -> Result<Bytes, Status> {
        let first = self.chunk().await?.unwrap_or_default();
        let Some(second) = self.chunk().await? else { return Ok(first) };
        let mut whole = BytesMut::from(first);
        whole.extend_from_slice(&second);
        while let Some(chunk) = self.chunk().await? {
            whole.extend_from_slice(&chunk);
            check_size(whole.len())?;
        }
        Ok(whole.freeze())
    }

    /// The body as JSON.
    pub(crate) async fn json(&mut self) -> Result<Value, Status> {
        serde_json::from_slice(&self.bytes().await?).map_err(|_| malformed("a response"))
    }

    /// A response with this reply's metadata.
    pub(crate) fn respond<T>(self, message: T) -> Response<T> {
        Response::from_parts(self.metadata, message, tonic::Extensions::new())
    }

    /// Builds a streaming response with this reply's metadata. `stream` converts the reply's body.
    pub(crate) fn into_stream<T>(mut self, stream: impl FnOnce(Reply) -> T) -> Response<T> {
        let metadata = std::mem::take(&mut self.metadata);
        Response::from_parts(metadata, stream(self), tonic::Extensions::new())
    }
}

/// Fails if an object in a response is too large.
pub(crate) fn check_size(bytes: usize) -> Result<(), Status> {
    if bytes <= OBJECT_BYTES_MAX {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!("an object has more than {OBJECT_BYTES_MAX} bytes")))
}

/// The error for a response that is not the expected JSON.
pub(crate) fn malformed(what: &str) -> Status {
    Status::internal(format!("the API server has sent {what} that is not valid"))
}

/// The text of a header such as `299 - "text"`.
fn warning(value: &HeaderValue) -> String {
    let value = String::from_utf8_lossy(value.as_bytes());
    let quoted = &value[value.find('"').unwrap_or(0)..];
    serde_json::from_str(quoted).unwrap_or_else(|_| quoted.trim_matches('"').to_owned())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::convert::Infallible;

    use futures::StreamExt;
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    /// An API that answers every request alike.
    pub(crate) fn answering(code: u16, body: fn() -> Body) -> HttpApi {
        let service = tower::service_fn(move |_: Request<Body>| async move {
            http::Response::builder().status(code).body(body())
        });
        HttpApi::new(Client::new(service), HeaderMap::new(), None)
    }

    /// A successful reply whose body comes in chunks of a size.
    pub(crate) fn reply(text: &str, chunk_bytes: usize) -> Reply {
        let chunks: Vec<Bytes> =
            text.as_bytes().chunks(chunk_bytes).map(Bytes::copy_from_slice).collect();
        let frames = futures::stream::iter(chunks).map(Frame::data).map(Ok::<_, Infallible>);
        Reply::new(http::Response::new(Body::new(StreamBody::new(frames))))
    }

    #[test]
    fn credentials_are_forwarded_and_encodings_are_not() {
        let mut headers = HeaderMap::new();
        for name in [
            "accept-encoding",
            "authorization",
            "content-type",
            "grpc-encoding",
            "impersonate-group",
            "impersonate-group",
            "te",
        ] {
            headers.append(name, HeaderValue::from_static("x"));
        }
        let forwarded = take_forwarded(&mut headers);
        let mut names: Vec<&str> = forwarded.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["authorization", "impersonate-group", "impersonate-group"]);
        assert!(headers.contains_key("grpc-encoding"));
    }

    #[test]
    fn warnings_lose_their_quotes() {
        for (header, expected) in [
            (r#"299 - "unknown field \"größe\"""#, r#"unknown field "größe""#),
            (r#"299 - "a \u{7f}""#, r"a \u{7f}"),
        ] {
            assert_eq!(warning(&HeaderValue::from_bytes(header.as_bytes()).unwrap()), expected);
        }
    }

    #[tokio::test]
    async fn body_in_chunks_is_joined_up_to_the_limit() {
        assert_eq!(reply("abcdefg", 2).bytes().await.unwrap(), "abcdefg");
        let large = reply(&"x".repeat(OBJECT_BYTES_MAX + 1), 1 << 20).bytes().await;
        assert_eq!(large.unwrap_err().code(), tonic::Code::ResourceExhausted);
    }
}
