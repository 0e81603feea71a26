//! Opens connections to servers, and reports those that fail.
//!
//! A dead machine can be told from a slow server, because a slow server's kernel still acknowledges
//! packets. Failing over from a slow server helps only if there is another server.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, Fuse, FusedFuture},
};
use http::Uri;
use http_body_util::Full;
use hyper_util::{
    client::legacy::{self, connect::Connected},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use rustls::pki_types::ServerName;
use socket2::TcpKeepalive;
use tokio::{net::TcpStream, time::Instant};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    BoxError, Route,
    connections::Connections,
    probes::{self, ProbeTimer},
    timeouts::{AdaptiveTimeouts, Failure, LEVELS},
};

/// The minimum handshake timeout through a proxy. It equals client-go's TLS handshake timeout.
const PROXY_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a TCP acknowledgement, as a multiple of the time that connecting took.
const ROUND_TRIPS: u32 = 4;
/// No further ping is sent while one is unanswered. These probes notice if the machine is lost then.
const KERNEL_PROBES: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(6)).with_interval(Duration::from_secs(1));
/// The lowest level that tells a slow server from a dead machine.
const STEERED_LEVEL_MIN: usize = 1;
/// The last resort for a connection that hangs although its packets are acknowledged, as behind a
/// broken proxy. Client-go gives up after the same time.
const STEERED_PING_MAX: Duration = Duration::from_secs(45);

/// The pool's idle timeout, which is longer than a quiet node goes without a request. After this
/// time the pool forgets a connection even if watches keep it open, and the next request
/// reconnects.
const UNUSED_MAX: Duration = Duration::from_mins(6);

/// Open connections, one to each server that was used.
pub(super) type Pool = legacy::Client<Connector, Full<Bytes>>;

/// How long a pool's connections wait for a server whose machine is alive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// As long as this index in [`LEVELS`] says.
    Level(usize),
    /// Until the steering closes them. They are opened with the limits of the current level.
    Steered,
}

/// Opens TLS connections.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) tls: TlsConnector,
    pub(super) route: Arc<Route>,
    pub(super) timeouts: Arc<AdaptiveTimeouts>,
    pub(super) connections: Arc<Connections>,
    pub(super) patience: Patience,
}

impl tower::Service<Uri> for Connector {
    type Response = Connection;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Connection, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let server = uri.authority().map(ToString::to_string).unwrap_or_default();
            let level = match this.patience {
                Patience::Level(level) => level,
                Patience::Steered => this.timeouts.level().max(STEERED_LEVEL_MIN),
            };
            if this.patience == Patience::Steered && this.connections.has_just_given_up(&server) {
                return Err("an attempt to connect has just failed".into());
            }
            let token = this.connections.register(&server);
            let Some(opened) = token.run_until_cancelled(this.open(&uri, level)).await else {
                this.connections.record_giving_up(&server);
                return Err(Left.into());
            };
            let stream = opened.inspect_err(|error| {
                if error.is::<ConnectTimeout>() {
                    this.connections.record_giving_up(&server);
                    this.timeouts.failed(&server, level, Failure::Silent);
                } else {
                    this.timeouts.failed(&server, level, Failure::Refused);
                }
            })?;
            let stream = TokioIo::new(stream);
            let left = async move { token.cancelled().await }.boxed().fuse();
            Ok(Connection { stream, server, level, left, heard: Instant::now(), opened_by: this })
        })
    }
}

impl Connector {
    pub(super) fn pool(self) -> Pool {
        let ping_timeout = match self.patience {
            Patience::Level(level) => LEVELS[level].server,
            Patience::Steered => STEERED_PING_MAX,
        };
        legacy::Client::builder(TokioExecutor::new())
            .http2_only(self.route.is_direct())
            .timer(ProbeTimer(self.timeouts.servers.size.clone()))
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(UNUSED_MAX)
            .http2_keep_alive_interval(probes::INTERVAL)
            .http2_keep_alive_timeout(ping_timeout)
            .http2_keep_alive_while_idle(true)
            .build(self)
    }

    async fn open(&self, uri: &Uri, level: usize) -> Result<TlsStream<TcpStream>, BoxError> {
        let host = uri.host().ok_or("the server's address has no host")?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let start = Instant::now();
        let limits = LEVELS[level];
        let (stream, limit) = match &self.route.proxy {
            Some(proxy) => {
                let limit = limits.server.max(PROXY_TIMEOUT);
                (within(start, limit, proxy.connect(uri.clone())).await?, limit)
            }
            None => {
                let connect = TcpStream::connect((host, uri.port_u16().unwrap_or(443)));
                (within(start, limits.machine, connect).await?, limits.server)
            }
        };
        stream.set_nodelay(true)?;
        if limits.server > limits.machine {
            // The kernel closes the connection if a probe is not acknowledged. The timeout level
            // also rises while the network is down, so only the measured connect time identifies a
            // slow link.
            let silence = (start.elapsed() * ROUND_TRIPS).clamp(LEVELS[0].machine, limits.machine);
            socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(silence))?;
            socket2::SockRef::from(&stream).set_tcp_keepalive(&KERNEL_PROBES)?;
        }
        let name = self.route.server_name.clone().unwrap_or_else(|| host.to_owned());
        let handshake = self.tls.connect(ServerName::try_from(name)?, stream);
        within(start, limit, handshake).await
    }
}

#[derive(Debug, thiserror::Error)]
#[error("no connection within {0:?}")]
struct ConnectTimeout(Duration);

#[derive(Debug, thiserror::Error)]
#[error("this node has moved to another server")]
struct Left;

/// Runs one step of opening a connection, until `limit` after the start of the first step.
async fn within<T, E: Into<BoxError>>(
    start: Instant,
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, BoxError> {
    let outcome = tokio::time::timeout_at(start + limit, step).await;
    outcome.map_err(|_| ConnectTimeout(limit))?.map_err(Into::into)
}

/// An open TLS connection.
pub(super) struct Connection {
    stream: TokioIo<TlsStream<TcpStream>>,
    server: String,
    level: usize,
    /// Completes when the steering closes the connection.
    left: Fuse<BoxFuture<'static, ()>>,
    /// When the server last sent something.
    heard: Instant,
    opened_by: Connector,
}

/// Failures are detected on drop, because Hyper tells only pending requests why it closed a
/// connection, and a watch has already received its response.
impl Drop for Connection {
    fn drop(&mut self) {
        let Connector { timeouts, route, .. } = &self.opened_by;
        // Silence means failure only if probes were sent. They need HTTP/2, which only a direct
        // route is sure to use.
        let usual = timeouts.servers.size.silence();
        if route.is_direct() && self.heard.elapsed() >= LEVELS[0].server + usual {
            timeouts.failed(&self.server, self.level, Failure::Silent);
        }
    }
}

impl legacy::connect::Connection for Connection {
    fn connected(&self) -> Connected {
        // Servers of earlier releases select no protocol. They use HTTP/2.
        let (_, session) = self.stream.inner().get_ref();
        match session.alpn_protocol() {
            Some(b"http/1.1") => Connected::new(),
            _ => Connected::new().negotiated_h2(),
        }
    }
}

impl hyper::rt::Read for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        if self.left.is_terminated() || self.left.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(std::io::Error::other(Left)));
        }
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        match &read {
            Ok(()) => self.heard = Instant::now(),
            // The machine acknowledges nothing, so a new connection would only time out as well.
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                self.opened_by.timeouts.servers.leave(&self.server);
            }
            Err(_) => {}
        }
        Poll::Ready(read)
    }
}

impl hyper::rt::Write for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
