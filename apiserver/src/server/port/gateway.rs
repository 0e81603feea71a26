//! Another protocol on the API's port, whose calls are translated into requests of the HTTP API.
//!
//! A gateway gets calls before authentication. It reaches the API only through a [`Caller`], whose
//! requests pass the whole pipeline as if the client had sent them on its connection.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use kontiki_base::https::RequestBody;

use super::{Connection, Port, handle};
use crate::{
    request_context::ThroughGateway,
    response::{Body, BodyError},
};

/// The body of a gateway's response, which may have trailers.
pub type GatewayBody = UnsyncBoxBody<Bytes, BodyError>;

/// Translates the calls of a protocol.
pub trait Gateway: Send + Sync + 'static {
    /// Whether a request is a call of this protocol.
    fn serves(&self, request: &Request<RequestBody>) -> bool;

    fn call(
        &self,
        caller: Caller,
        request: Request<RequestBody>,
    ) -> BoxFuture<'_, Response<GatewayBody>>;
}

/// The API server as a `tower::Service`, with the address and certificate of a client's connection.
#[derive(Clone)]
pub struct Caller {
    port: Arc<Port>,
    connection: Arc<Connection>,
}

impl Caller {
    pub(super) fn new(port: Arc<Port>, connection: Arc<Connection>) -> Caller {
        Caller { port, connection }
    }
}

impl<B> tower::Service<Request<B>> for Caller
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let source = self.port.source(&self.connection, &mut request);
        request.extensions_mut().insert(ThroughGateway);
        let state = self.port.state.clone();
        Box::pin(async move { Ok(handle(state, source, request).await) })
    }
}
