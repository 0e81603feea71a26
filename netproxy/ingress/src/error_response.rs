//! The error responses that the proxy sends when a request gets no response from a pod.

use std::net::SocketAddr;

use http::{HeaderValue, Response, StatusCode, Version, header, request::Parts};
use kontiki_routing::Unroutable;

use crate::{cause::Cause, failure::Failure};

/// A response that the proxy generates in place of a pod's response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErrorResponse {
    pub(crate) status: StatusCode,
    pub(crate) text: &'static str,
    origin: Origin,
}

/// The source of a response. It is attached as an extension when the body does not identify the
/// source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    pub(crate) cause: Option<Cause>,
    /// The pod that was tried last.
    pub(crate) pod: Option<SocketAddr>,
    pub(crate) pod_status: Option<StatusCode>,
}

impl Origin {
    pub(crate) fn from_pod(pod: SocketAddr, status: StatusCode) -> Origin {
        let cause = status.is_server_error().then_some(Cause::PodStatus);
        Origin { cause, pod: Some(pod), pod_status: Some(status) }
    }
}

pub(crate) const NO_HOST: ErrorResponse =
    ErrorResponse::new(StatusCode::BAD_REQUEST, "the request has no valid Host header");
pub(crate) const NO_TUNNEL: ErrorResponse =
    ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported");
pub(crate) const NO_TRACE: ErrorResponse =
    ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, "TRACE is not supported");
pub(crate) const TWO_CREDENTIALS: ErrorResponse =
    ErrorResponse::new(StatusCode::BAD_REQUEST, "there are several Authorization headers");
pub(crate) const INVALID_PATH: ErrorResponse = ErrorResponse::new(
    StatusCode::BAD_REQUEST,
    "the path is missing, has a broken escape, a zero byte or a final line feed, or leads above the root",
);
pub(crate) const UNKNOWN_CODING: ErrorResponse = ErrorResponse::new(
    StatusCode::NOT_IMPLEMENTED,
    "the only supported Transfer-Encoding is chunked",
);
pub(crate) const NO_ROUTE: ErrorResponse =
    ErrorResponse::new(StatusCode::NOT_FOUND, "no Ingress has this host and path");
pub(crate) const NO_POD: ErrorResponse =
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready pod")
        .because(Cause::NoReadyPod);
pub(crate) const NO_SPACE: ErrorResponse =
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "the node cannot store the request")
        .because(Cause::NoSpace);
pub(crate) const FOREIGN_GUARD: ErrorResponse = ErrorResponse::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "a guarded expression of another namespace also matches this path; make that one narrower",
)
.because(Cause::RestrictionNotEnforced);
pub(crate) const CLOSED: ErrorResponse = ErrorResponse::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "the route restricts access in a way that is not supported; see its Events or status",
)
.because(Cause::RestrictionNotEnforced);
pub(crate) const NO_BACKEND: ErrorResponse = ErrorResponse::new(
    StatusCode::INTERNAL_SERVER_ERROR,
    "the rule has no valid backend; see the status of its route",
)
.because(Cause::NoValidBackend);
pub(crate) const NO_HEADERS: ErrorResponse = ErrorResponse::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "the ConfigMap with the custom headers is missing or invalid",
)
.because(Cause::ObjectUnusable);
pub(crate) const NOT_REWRITTEN: ErrorResponse = ErrorResponse::new(
    StatusCode::BAD_REQUEST,
    "the request is not valid after its rule has rewritten it",
);
pub(crate) const MISDIRECTED: ErrorResponse =
    ErrorResponse::new(StatusCode::MISDIRECTED_REQUEST, "this host needs a connection of its own");
pub(crate) const TOO_COSTLY: ErrorResponse = ErrorResponse::new(
    StatusCode::URI_TOO_LONG,
    "the request is too long for the regular expressions of its host",
);

/// For a gRPC client, turns a 500 response into UNAVAILABLE, as Gateway API requires. Returns
/// whether the response was changed. For other errors, clients derive the right code themselves.
pub(crate) fn to_grpc<B>(request: &Parts, response: &mut Response<B>) -> bool {
    const GRPC: &str = "application/grpc";
    const UNAVAILABLE: &str = "14";
    let kind = request.headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if response.status() != StatusCode::INTERNAL_SERVER_ERROR
        || request.version != Version::HTTP_2
        || kind.and_then(|kind| kind.split(['+', ';']).next()) != Some(GRPC)
    {
        return false;
    }
    *response.status_mut() = StatusCode::OK;
    for (name, value) in [("content-type", GRPC), ("grpc-status", UNAVAILABLE)] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    true
}

impl From<Unroutable> for ErrorResponse {
    fn from(reason: Unroutable) -> ErrorResponse {
        match reason {
            Unroutable::TooCostly => TOO_COSTLY,
            Unroutable::Ambiguous => ErrorResponse::new(
                StatusCode::BAD_REQUEST,
                "the path has a line feed where a regular expression of its host has a dot",
            ),
        }
    }
}

impl ErrorResponse {
    pub(crate) const fn new(status: StatusCode, text: &'static str) -> ErrorResponse {
        ErrorResponse { status, text, origin: Origin { cause: None, pod: None, pod_status: None } }
    }

    pub(crate) const fn because(mut self, cause: Cause) -> ErrorResponse {
        self.origin.cause = Some(cause);
        self
    }

    pub(crate) fn at(mut self, pod: SocketAddr) -> ErrorResponse {
        self.origin.pod = Some(pod);
        self
    }

    /// Builds the HTTP response.
    pub(crate) fn response(self) -> Response<String> {
        let text = format!(
            "{} {}: {}\n",
            self.status.as_str(),
            self.status.canonical_reason().unwrap_or(""),
            self.text
        );
        let mut response = Response::new(text);
        *response.status_mut() = self.status;
        response.extensions_mut().insert(self.origin);
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, plain);
        response
    }
}

impl From<Failure> for ErrorResponse {
    fn from(failure: Failure) -> ErrorResponse {
        let bad_gateway = |text| ErrorResponse::new(StatusCode::BAD_GATEWAY, text);
        match failure {
            Failure::Unreachable(cause) => {
                bad_gateway("no pod of the Service can be reached").because(cause)
            }
            Failure::Closed => bad_gateway("the pod closed the connection without a response")
                .because(Cause::PodClosed),
            Failure::Invalid(_) => {
                bad_gateway("the response of the pod is invalid").because(Cause::InvalidResponse)
            }
            Failure::Timeout => {
                ErrorResponse::new(StatusCode::GATEWAY_TIMEOUT, "the pod did not respond in time")
                    .because(Cause::PodTimeout)
            }
            Failure::RequestTooLarge => ErrorResponse::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request is larger than its Ingress allows",
            ),
            Failure::RequestTimeout => ErrorResponse::new(
                StatusCode::REQUEST_TIMEOUT,
                "the request did not arrive in time",
            ),
            Failure::RequestIncomplete => {
                ErrorResponse::new(StatusCode::BAD_REQUEST, "the body of the request is incomplete")
            }
        }
    }
}
