//! The ports for clients: HTTP, and HTTPS with the certificate of the requested host.
//!
//! Limits: connections, size and time of headers, idle time, requests of an HTTP/2 connection, and how
//! long a client may take to read.

use std::{
    future::{Future, poll_fn},
    io,
    net::{Ipv6Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use http::Request;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kontiki_base::{
    CancellationToken,
    https::{self, Limits},
    listen, open_files,
    tasks::{TaskKind, Tasks, run_with_grace},
};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::Semaphore,
    task::coop::unconstrained,
    time::{sleep, timeout},
};

use crate::{
    escaping::{Escaping, Exchange},
    forwarded::Connection,
    metrics::OpenConnection,
    plain::Plain,
    proxy::Proxy,
    when_woken::when_woken,
};

/// Idle time of a connection, and the longest time for the headers of a request.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// How long a client may read nothing.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// Size of a request's headers.
const HEADER_BYTES_MAX: u32 = 64 << 10;
/// Number of the headers of an HTTP/1 request.
const HEADERS_MAX: usize = 250;
/// Requests that an HTTP/2 connection may have at once.
const STREAMS_MAX: u32 = 250;
/// How long requests may go on once the port is closed: less than the process waits when it stops.
const DRAIN_MAX: Duration = Duration::from_secs(4);
/// How long a connection stays open for a request that may be on its way when the port is closed.
const ARRIVAL_MAX: Duration = Duration::from_millis(400);
/// Pause after a failed accept: the process may have too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The connections of one port.
#[derive(Clone)]
pub(crate) struct Port {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) number: u16,
    /// `None` without encryption.
    pub(crate) tls: Option<Arc<rustls::ServerConfig>>,
}

/// Opens a port on all addresses of the node.
pub(crate) fn bind(port: u16) -> io::Result<TcpListener> {
    let listener = listen::bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    // Accepted connections inherit these.
    let socket = SockRef::from(&listener);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(UNREAD_MAX))?;
    Ok(listener)
}

/// Limits of each port.
fn connections_max() -> usize {
    open_files::share(5, 20_000)
}

impl Port {
    /// Serves clients until the tasks are stopped.
    pub(crate) async fn run(self, listener: TcpListener, tasks: &Tasks) {
        let Some(tls) = &self.tls else { return self.run_http(listener, tasks).await };
        let limits = Limits::new(TaskKind::logged("ingress connection"), connections_max());
        let limits = Limits { handshake_grace: ARRIVAL_MAX, ..limits };
        let tls = rustls::ServerConfig::clone(tls);
        https::Listener::new(listener, tls, limits).run(self, tasks).await;
    }

    async fn run_http(self, listener: TcpListener, tasks: &Tasks) {
        let permits = Arc::new(Semaphore::new(connections_max()));
        let (shutdown, connections) = (tasks.shutdown(), tasks.child());
        let accept = async || {
            let permit = permits.clone().acquire_owned().await.map_err(io::Error::other)?;
            let (stream, peer) = listener.accept().await?;
            Ok::<_, io::Error>((stream, peer, permit))
        };
        // All who wait are accepted at once, or each few would wait for a round of all connections.
        while let Some(accepted) = shutdown.run_until_cancelled(unconstrained(accept())).await {
            let Ok((stream, peer, permit)) = accepted else {
                shutdown.run_until_cancelled(sleep(ACCEPT_PAUSE)).await;
                continue;
            };
            let (port, closing) = (self.clone(), connections.shutdown());
            let kind = TaskKind::logged("ingress connection");
            connections.spawn_infallible(kind, async move {
                // Clients that know that we speak HTTP/2 begin with its preface.
                let mut start = [0; 4];
                let peeked = timeout(IDLE_MAX, stream.peek(&mut start));
                if let Some(Ok(Ok(1..))) = run_with_grace(&closing, ARRIVAL_MAX, peeked).await {
                    let connection = port.connection(peer);
                    let stream = Plain::new(stream, connection.clone(), permit);
                    port.serve(stream, &start == b"PRI ", connection, closing).await;
                }
            });
        }
        drop(listener);
        connections.stop().await;
    }

    fn connection(&self, peer: SocketAddr) -> Arc<Connection> {
        Arc::new(Connection::new(peer.ip(), self.number, self.tls.is_some(), &self.proxy.trusted))
    }

    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        speaks_http2: bool,
        connection: Arc<Connection>,
        shutdown: CancellationToken,
    ) {
        let _open = OpenConnection::new();
        let exchange = Arc::<Exchange>::default();
        let service = service_fn(|mut request: Request<Incoming>| {
            exchange.begin(&mut request);
            self.proxy.clone().handle(request, connection.clone())
        });
        let closing = when_woken(shutdown.run_until_cancelled(idle(&connection)));
        if speaks_http2 {
            let served = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .max_header_list_size(HEADER_BYTES_MAX)
                .max_concurrent_streams(STREAMS_MAX)
                .keep_alive_interval(IDLE_MAX)
                .initial_connection_window_size(1 << 20)
                .serve_connection(TokioIo::new(stream), service);
            serve_until(Box::pin(served), closing, |served| served.graceful_shutdown()).await;
        } else {
            let served = http1::Builder::new()
                .max_header_size(HEADER_BYTES_MAX as usize)
                .max_headers(HEADERS_MAX)
                .max_buf_size(HEADER_BYTES_MAX as usize)
                // `idle` does that without a timer for each request.
                .header_read_timeout(None)
                // `Plain` notices by itself that a client has left.
                .half_close(self.tls.is_none())
                .serve_connection(TokioIo::new(Escaping::new(stream, exchange.clone())), service)
                .with_upgrades();
            // HTTP/1 can announce its end only in a response. This task reads the requests, so it is
            // awake when one begins.
            let begun =
                poll_fn(|_| if connection.has_request() { Poll::Ready(()) } else { Poll::Pending });
            let closing = async {
                closing.await;
                timeout(ARRIVAL_MAX, begun).await
            };
            serve_until(Box::pin(served), closing, |served| served.graceful_shutdown()).await;
        }
    }
}

/// Serves a connection. After `closing` it gets no more requests, and a limited time for those it has.
async fn serve_until<C: Future>(
    mut served: Pin<Box<C>>,
    closing: impl Future,
    close: impl FnOnce(Pin<&mut C>),
) {
    tokio::select! { biased;
        _ = served.as_mut() => return,
        _ = closing => close(served.as_mut()),
    }
    let _ = timeout(DRAIN_MAX, served).await;
}

/// Returns when a connection had no request for [`IDLE_MAX`]. A request begins once its head is complete.
async fn idle(connection: &Connection) {
    const CHECKS: u32 = 5;
    let mut idle_checks = 0;
    while idle_checks < CHECKS {
        let ended = connection.ended.load(Relaxed);
        sleep(IDLE_MAX / CHECKS).await;
        idle_checks = if connection.started.load(Relaxed) == ended { idle_checks + 1 } else { 0 };
    }
}

impl https::Handler for Port {
    async fn serve(&self, stream: https::Stream, peer: SocketAddr, shutdown: CancellationToken) {
        let speaks_http2 = stream.speaks_http2();
        Port::serve(self, stream, speaks_http2, self.connection(peer), shutdown).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connections_are_idle_only_without_requests() {
        let connection = Connection::new([0; 4].into(), 80, false, &[]);
        let mut idle = std::pin::pin!(idle(&connection));
        connection.started.fetch_add(1, Relaxed);
        assert!(timeout(IDLE_MAX * 3, idle.as_mut()).await.is_err());
        connection.ended.fetch_add(1, Relaxed);
        assert!(timeout(IDLE_MAX - Duration::from_secs(1), idle.as_mut()).await.is_err());
        assert!(timeout(IDLE_MAX / 4, idle).await.is_ok());
    }
}
