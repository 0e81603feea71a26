//! One connection: HTTP/2 or HTTP/1.1, as negotiated by ALPN, with a graceful shutdown.

use std::{
    convert::Infallible,
    future::{Future, pending},
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{Either, Empty};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::UnixTime;
use tokio::{
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Handler, Options, Peer, RequestBody, Serve, Stream, coalescing::Flushing};
use crate::{
    linger::Lingering,
    tls::{Trust, peer::PeerCertificates},
};

/// Size of a request's headers, as in Kubernetes: impersonation sends one header for each group.
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// Number of headers over HTTP/1.1: directories have users in up to a thousand groups.
const HEADERS_MAX: usize = 1_200;
/// Idle timeout of HTTP/1.1 connections, as in Kubernetes.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// How long before its certificate expires a client is asked to reconnect.
const RECONNECT_BEFORE: Duration = Duration::from_secs(60);
/// How long requests under way may take once their certificate is not trusted any more.
const UNTRUSTED_MAX: Duration = Duration::from_secs(60);

/// Connections whose requests go to one server.
pub(super) struct Connections<S> {
    pub(super) options: Options,
    pub(super) serve: Arc<S>,
    pub(super) trust: Option<Trust>,
}

impl<S: Serve> Handler for Connections<S> {
    async fn serve(&self, stream: Stream, address: SocketAddr, shutdown: CancellationToken) {
        let peer = Peer::from_stream(&stream, address);
        let remaining = peer.remaining(UnixTime::now());
        let closing = Closing {
            shutdown,
            reconnect_after: remaining.map(reconnect_after),
            client: self.trust.clone().zip(peer.certificates.clone()),
            drain_max: self.options.drain_max,
        };
        let (serve, connection) = (self.serve.clone(), self.serve.connected(peer));
        if stream.speaks_http2() {
            let service = service_fn(move |request: Request<Incoming>| {
                // hyper omits the body of a HEAD response only over HTTP/1.1.
                let is_head = request.method() == Method::HEAD;
                let sent = move |body| match is_head {
                    true => Either::Right(Empty::<Bytes>::new()),
                    false => Either::Left(body),
                };
                let has_effect = !request.method().is_safe();
                let request = request.map(RequestBody::new);
                let answer = serve.clone().handle(connection.clone(), request);
                async move {
                    // After a pause, a request can arrive together with its cancellation. hyper
                    // looks for that only when the handler waits, which may be after its write.
                    if has_effect {
                        yield_now().await;
                    }
                    Ok::<_, Infallible>(answer.await.map(sent))
                }
            });
            let serve = |stream| {
                self.http2().serve_connection(TokioIo::new(Lingering::new(stream)), service)
            };
            let served = Flushing::new(stream, serve);
            closing.drive(served, |mut served| served.connection().graceful_shutdown()).await;
        } else {
            let service = service_fn(move |request: Request<Incoming>| {
                let expects_continue = request.headers().contains_key(header::EXPECT);
                let (parts, body) = request.into_parts();
                let (body, drain) = RequestBody::with_drain(body);
                let request = Request::from_parts(parts, body);
                let answer = serve.clone().handle(connection.clone(), request);
                async move {
                    let mut response = answer.await;
                    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                        drain.finish(expects_continue, &mut response).await;
                    }
                    Ok::<_, Infallible>(response)
                }
            });
            let served = http1().serve_connection(TokioIo::new(stream), service);
            let served = served.with_upgrades();
            closing.drive(served, |connection| connection.graceful_shutdown()).await;
        }
    }
}

impl<S> Connections<S> {
    fn http2(&self) -> http2::Builder<TokioExecutor> {
        let options = &self.options.http2;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_concurrent_streams(options.streams_max)
            .max_pending_accept_reset_streams(options.cancelled_max);
        if let Some(bytes) = options.stream_window_bytes {
            builder.initial_stream_window_size(bytes);
        }
        if let Some(bytes) = options.connection_window_bytes {
            builder.initial_connection_window_size(bytes);
        }
        if let Some((interval, timeout)) = options.keep_alive {
            builder.keep_alive_interval(interval).keep_alive_timeout(timeout);
        }
        builder
    }
}

fn http1() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEADER_BYTES_MAX as usize)
        // The library counts the time between requests as part of the next one's headers.
        .header_read_timeout(IDLE_MAX);
    builder
}

/// Returns the delay before a client is asked to reconnect, given that its certificate expires in
/// `remaining`.
fn reconnect_after(remaining: Duration) -> Duration {
    remaining - RECONNECT_BEFORE.min(remaining / 10)
}

/// When the server closes a connection.
struct Closing {
    shutdown: CancellationToken,
    reconnect_after: Option<Duration>,
    client: Option<(Trust, PeerCertificates)>,
    drain_max: Duration,
}

impl Closing {
    async fn drive<C>(self, connection: C, shut_down: impl Fn(Pin<&mut C>))
    where
        C: Future<Output = hyper::Result<()>>,
    {
        let mut connection = pin!(connection);
        let certificate_expires = async {
            match self.reconnect_after {
                Some(after) => sleep(after).await,
                None => pending().await,
            }
        };
        let mut untrusted = pin!(async {
            match &self.client {
                Some((trust, chain)) => trust.withdrawn_from(&chain.0).await,
                None => pending().await,
            }
        });
        let is_trusted = tokio::select! { biased;
            outcome = connection.as_mut() => return log_error(outcome),
            () = self.shutdown.cancelled() => true,
            () = certificate_expires => true,
            () = untrusted.as_mut() => false,
        };
        // Requests under way go on, watches included.
        shut_down(connection.as_mut());
        let overdue = async {
            if is_trusted {
                untrusted.await;
            }
            sleep(UNTRUSTED_MAX).await;
        };
        tokio::select! { biased;
            outcome = connection.as_mut() => return log_error(outcome),
            () = self.shutdown.cancelled() => {}
            () = overdue => return,
        }
        let _ = timeout(self.drain_max, connection).await;
    }
}

fn log_error(outcome: Result<(), hyper::Error>) {
    if let Err(error) = outcome {
        tracing::debug!("connection ended: {}", crate::errors::error_chain(&error));
    }
}
