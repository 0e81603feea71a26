//! Refuses calls and ends streams once their connection's client certificate has expired.
//!
//! The port asks clients to reconnect before that, but lets calls go on. One stream of watches
//! could then read any key for ever.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use tonic::{Status, body::Body};

use crate::peer::expiry::Expiry;

/// gRPC clients get this with `Unavailable`, after which they resume their watches and leases.
const EXPIRED: &str = "the client certificate has expired; connect again with a renewed one";

pub(super) fn grpc_refusal() -> Response<Body> {
    Status::unavailable(EXPIRED).into_http()
}

pub(super) fn http_refusal() -> Response<Body> {
    let mut response = Response::new(Body::new(EXPIRED.to_owned()));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let content = headers.get(header::CONTENT_TYPE);
    content.is_some_and(|content| content.as_bytes().starts_with(b"application/grpc"))
}

/// A response body that ends at the first activity after the expiry. Streams handle their requests
/// only while their response is polled, so this ends both directions.
pub(super) struct ExpiringBody {
    body: Body,
    expiry: Expiry,
    is_grpc: bool,
}

impl ExpiringBody {
    pub(super) fn wrap(response: Response<Body>, expiry: Expiry) -> Response<ExpiringBody> {
        let is_grpc = is_grpc(response.headers());
        response.map(|body| ExpiringBody { body, expiry, is_grpc })
    }

    fn end(&mut self) -> Result<Frame<Bytes>, Status> {
        self.body = Body::empty();
        let status = Status::unavailable(EXPIRED);
        if !self.is_grpc {
            return Err(status);
        }
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Ok(Frame::trailers(trailers))
    }
}

impl http_body::Body for ExpiringBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.expiry.has_passed() && !self.body.is_end_stream() {
            return Poll::Ready(Some(self.end()));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::{BodyExt, StreamBody};
    use kontiki_base::pki::LEAF_LIFETIME;
    use tonic::Code;

    use super::*;
    use crate::peer::expiry::tests::of_new_certificate;

    fn endless(content_type: &str) -> ExpiringBody {
        let events = stream::repeat_with(|| Ok::<_, Status>(Frame::data(Bytes::from("event"))));
        let response = Response::builder().header(header::CONTENT_TYPE, content_type);
        let response = response.body(Body::new(StreamBody::new(events))).unwrap();
        ExpiringBody::wrap(response, of_new_certificate()).into_body()
    }

    #[tokio::test(start_paused = true)]
    async fn streams_end_with_their_certificate() {
        let mut grpc = endless("application/grpc");
        let mut json = endless("application/json");
        assert!(grpc.frame().await.unwrap().unwrap().is_data());
        assert!(json.frame().await.unwrap().unwrap().is_data());

        tokio::time::advance(LEAF_LIFETIME).await;
        let trailers = grpc.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(Status::from_header_map(&trailers).unwrap().code(), Code::Unavailable);
        assert!(grpc.frame().await.is_none());
        json.frame().await.unwrap().unwrap_err();
    }
}
