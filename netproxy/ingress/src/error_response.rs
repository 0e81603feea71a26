//! Responses of our own: why a request has none from a pod.

use http::{HeaderValue, Response, StatusCode, Version, header, request::Parts};

use crate::failure::Failure;

/// A response of our own instead of a pod's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErrorResponse(pub(crate) StatusCode, pub(crate) &'static str);

pub(crate) const NO_HOST: ErrorResponse =
    ErrorResponse(StatusCode::BAD_REQUEST, "the request has no valid Host header");
pub(crate) const NO_TUNNEL: ErrorResponse =
    ErrorResponse(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported");
pub(crate) const NO_ROUTE: ErrorResponse =
    ErrorResponse(StatusCode::NOT_FOUND, "no Ingress has this host and path");
pub(crate) const NO_POD: ErrorResponse =
    ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready pod");
pub(crate) const CLOSED: ErrorResponse = ErrorResponse(
    StatusCode::SERVICE_UNAVAILABLE,
    "the Ingress restricts access in a way that is not supported; see its Events",
);
pub(crate) const NO_BACKEND: ErrorResponse = ErrorResponse(
    StatusCode::INTERNAL_SERVER_ERROR,
    "the rule has no valid backend; see the status of its route",
);
pub(crate) const NO_HEADERS: ErrorResponse = ErrorResponse(
    StatusCode::SERVICE_UNAVAILABLE,
    "the ConfigMap with the custom headers is missing or invalid",
);
pub(crate) const NOT_REWRITTEN: ErrorResponse = ErrorResponse(
    StatusCode::BAD_REQUEST,
    "the request is not valid after its rule has rewritten it",
);
pub(crate) const MISDIRECTED: ErrorResponse =
    ErrorResponse(StatusCode::MISDIRECTED_REQUEST, "this host needs a connection of its own");
pub(crate) const TOO_COSTLY: ErrorResponse = ErrorResponse(
    StatusCode::URI_TOO_LONG,
    "the request is too long for the regular expressions of its host",
);

/// Turns the head of an error 500 into UNAVAILABLE, as Gateway API demands, if the client speaks gRPC,
/// and tells whether it did. Clients derive the right code from other errors themselves.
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

impl ErrorResponse {
    /// The response that says so.
    pub(crate) fn response(self) -> Response<String> {
        let text = format!(
            "{} {}: {}\n",
            self.0.as_str(),
            self.0.canonical_reason().unwrap_or(""),
            self.1
        );
        let mut response = Response::new(text);
        *response.status_mut() = self.0;
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, plain);
        response
    }
}

impl From<Failure> for ErrorResponse {
    fn from(failure: Failure) -> ErrorResponse {
        let bad_gateway = |text| ErrorResponse(StatusCode::BAD_GATEWAY, text);
        match failure {
            Failure::Unreachable => bad_gateway("no pod of the Service can be reached"),
            Failure::Closed => bad_gateway("the pod closed the connection without a response"),
            Failure::Invalid(_) => bad_gateway("the response of the pod is invalid"),
            Failure::Timeout => {
                ErrorResponse(StatusCode::GATEWAY_TIMEOUT, "the pod did not respond in time")
            }
            Failure::RequestTooLarge => ErrorResponse(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request is larger than its Ingress allows",
            ),
            Failure::RequestTimeout => {
                ErrorResponse(StatusCode::REQUEST_TIMEOUT, "the request did not arrive in time")
            }
            Failure::RequestIncomplete => {
                ErrorResponse(StatusCode::BAD_REQUEST, "the body of the request is incomplete")
            }
        }
    }
}
