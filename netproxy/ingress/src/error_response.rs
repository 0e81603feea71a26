//! Responses of our own: why a request has none from a pod.

use http::{HeaderValue, Response, StatusCode, header};

use crate::failure::Failure;

/// A response of our own instead of a pod's.
#[derive(Debug)]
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
