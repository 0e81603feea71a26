//! Offers a request to the pods of a backend until one responds.
//!
//! A request is sent a second time only where that is safe: if no pod has seen it, or if it only reads
//! and its pod closed the connection without a response, as pods do while they stop.

use std::{
    error::Error,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use kontiki_api::ingress::annotations::{Protocol, Settings};
use kontiki_base::tasks::Tasks;

use crate::{
    backend::{Backend, Endpoint, InFlight},
    body::RequestBody,
    connection::{Stream, connect},
    deadline::Deadline,
    error_response::{ErrorResponse, NO_POD},
    failure::Failure,
    http1::Http1,
    http2,
    request::PodRequest,
};

/// How often a request is offered.
const ATTEMPTS_MAX: usize = 4;

/// Where a request goes.
pub(crate) struct Upstream<'a> {
    pub(crate) backend: &'a Backend,
    pub(crate) settings: &'a Settings,
    pub(crate) tasks: &'a Tasks,
}

impl Upstream<'_> {
    /// The response of the first pod that gives one.
    pub(crate) async fn forward(
        &self,
        request: &PodRequest<'_>,
        mut body: RequestBody,
    ) -> Result<Response<ResponseBody>, ErrorResponse> {
        let reads = matches!(request.head.method, Method::GET | Method::HEAD | Method::OPTIONS);
        let may_repeat = reads && body.is_end_stream();
        let mut tried: Vec<SocketAddr> = Vec::new();
        let mut refusal = NO_POD;
        for _ in 0..ATTEMPTS_MAX {
            let Some(endpoint) = self.backend.choose(&tried) else { break };
            let pod = &*endpoint.0;
            let sent = if self.backend.protocol.is_http2() && request.upgrade.is_none() {
                Box::pin(self.send_http2(pod, request, &mut body)).await
            } else {
                self.send_http1(pod, request, &mut body).await
            };
            let failure = match sent {
                Ok(response) => return Ok(response.map(|source| ResponseBody { source, endpoint })),
                Err(failure) => failure,
            };
            tracing::debug!("no response from {}: {failure}", pod.address);
            refusal = failure.into();
            match failure {
                Failure::Unreachable => {
                    self.backend.avoid(pod);
                    tried.push(pod.address);
                }
                Failure::Closed => {
                    pod.forget_idle();
                    if !may_repeat {
                        break;
                    }
                }
                _ => break,
            }
        }
        Err(refusal)
    }

    async fn send_http1(
        &self,
        pod: &Endpoint,
        request: &PodRequest<'_>,
        body: &mut RequestBody,
    ) -> Result<Response<Source>, Failure> {
        let Settings { connect_timeout, read_timeout, .. } = *self.settings;
        let mut connection = match pod.take_idle() {
            Some(idle) => idle,
            None => {
                let protocol = match self.backend.protocol {
                    Protocol::H2 => Protocol::Https,
                    other => other,
                };
                // Boxed, or the future of every request would have the size of a TLS handshake.
                let stream = Box::pin(connect(pod.address, protocol, connect_timeout));
                Http1::new(stream.await.map_err(|error| unreachable(pod, &error))?)
            }
        };
        let response = connection.send(request, std::mem::take(body), read_timeout).await?;
        Ok(response.map(|()| Source::Http1(connection)))
    }

    async fn send_http2(
        &self,
        pod: &Endpoint,
        request: &PodRequest<'_>,
        body: &mut RequestBody,
    ) -> Result<Response<Source>, Failure> {
        let Settings { connect_timeout, read_timeout, .. } = *self.settings;
        let sender =
            pod.http2.sender(pod.address, self.backend.protocol, connect_timeout, self.tasks).await;
        let (sender, stream) = sender.map_err(|error| unreachable(pod, &error))?;
        let response = http2::send(sender, request, body, read_timeout).await?;
        Ok(response.map(|incoming| {
            let deadline = Deadline::default();
            Source::Http2(Box::new(Http2Body { incoming, deadline, read_timeout, _stream: stream }))
        }))
    }
}

fn unreachable(pod: &Endpoint, error: &std::io::Error) -> Failure {
    tracing::debug!("cannot connect to {}: {error}", pod.address);
    Failure::Unreachable
}

/// The body of a pod's response. It returns the connection to its endpoint when it is dropped.
pub(crate) struct ResponseBody {
    source: Source,
    endpoint: InFlight,
}

#[derive(Default)]
enum Source {
    Http1(Box<Http1>),
    Http2(Box<Http2Body>),
    #[default]
    Taken,
}

struct Http2Body {
    incoming: Incoming,
    deadline: Deadline,
    read_timeout: Duration,
    _stream: http2::Stream,
}

impl ResponseBody {
    /// After a switch of protocols: what the pod has sent since, and the connection.
    pub(crate) fn take_upgraded(&mut self) -> Option<(Bytes, Stream)> {
        match std::mem::take(&mut self.source) {
            Source::Http1(connection) => Some(connection.into_upgraded()),
            _ => None,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    /// An error of HTTP/2 keeps its type, so that the client gets the same code.
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut self.source {
            Source::Http1(connection) => connection.poll_frame(cx).map_err(Into::into),
            Source::Http2(body) => {
                let frame = Pin::new(&mut body.incoming).poll_frame(cx);
                if frame.is_pending() {
                    let expired = body.deadline.poll(cx, body.read_timeout);
                    return expired.map(|()| Some(Err(Failure::Timeout.into())));
                }
                body.deadline.renew();
                frame.map_err(Into::into)
            }
            Source::Taken => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Http1(connection) => connection.has_ended(),
            Source::Http2(body) => body.incoming.is_end_stream(),
            Source::Taken => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Http1(connection) => connection.size_hint(),
            Source::Http2(body) => body.incoming.size_hint(),
            Source::Taken => SizeHint::with_exact(0),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if let Source::Http1(connection) = std::mem::take(&mut self.source)
            && let Some(idle) = connection.into_idle()
        {
            self.endpoint.0.keep_idle(idle);
        }
    }
}
