//! Opens connections to servers, and decides how long a server may keep silent.
//!
//! A machine that is gone and a server that is slow look different: the kernel of a slow server still
//! acknowledges packets. Leaving a slow server helps only if there is another one to ask.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::Uri;
use http_body_util::Full;
use hyper_util::{
    client::legacy::{self, connect::Connected},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use rustls::pki_types::ServerName;
use tokio::{net::TcpStream, time::Instant};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{BoxError, Route};

/// How often an open connection is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a machine may take to accept a connection or to acknowledge a packet.
const MACHINE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a server may take for its handshake or a probe if another server can be asked.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for the only server, and for handshakes through a proxy. It is client-go's limit for TLS.
pub(super) const PATIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Open connections, one to each server that was used.
pub(super) type Pool = legacy::Client<Connector, Full<Bytes>>;

/// A pool whose servers have `patience` to finish a handshake and to answer a probe.
pub(super) fn pool(tls: TlsConnector, route: Arc<Route>, patience: Duration) -> Pool {
    legacy::Client::builder(TokioExecutor::new())
        .http2_only(route.is_direct())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_keep_alive_interval(PROBE_INTERVAL)
        .http2_keep_alive_timeout(patience)
        .http2_keep_alive_while_idle(true)
        .build(Connector { tls, route, patience })
}

/// Opens TLS connections.
#[derive(Clone)]
pub(super) struct Connector {
    tls: TlsConnector,
    route: Arc<Route>,
    patience: Duration,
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
        Box::pin(async move { this.open(&uri).await })
    }
}

impl Connector {
    async fn open(&self, uri: &Uri) -> Result<Connection, BoxError> {
        let host = uri.host().ok_or("the server's address has no host")?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let start = Instant::now();
        let (stream, limit) = match &self.route.proxy {
            Some(proxy) => {
                (within(start, PATIENT_TIMEOUT, proxy.connect(uri.clone())).await?, PATIENT_TIMEOUT)
            }
            None => {
                let connect = TcpStream::connect((host, uri.port_u16().unwrap_or(443)));
                (within(start, MACHINE_TIMEOUT, connect).await?, self.patience)
            }
        };
        stream.set_nodelay(true)?;
        if self.patience > MACHINE_TIMEOUT {
            // The kernel ends the connection if a probe is not even acknowledged.
            socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(MACHINE_TIMEOUT))?;
        }
        let name = self.route.server_name.clone().unwrap_or_else(|| host.to_owned());
        let handshake = self.tls.connect(ServerName::try_from(name)?, stream);
        Ok(Connection(TokioIo::new(within(start, limit, handshake).await?)))
    }
}

/// Runs one step of opening a connection, until `limit` after the start of the first step.
async fn within<T, E: Into<BoxError>>(
    start: Instant,
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, BoxError> {
    let outcome = tokio::time::timeout_at(start + limit, step).await;
    outcome.map_err(|_| format!("no connection within {limit:?}"))?.map_err(Into::into)
}

/// An open TLS connection.
pub(super) struct Connection(TokioIo<TlsStream<TcpStream>>);

impl legacy::connect::Connection for Connection {
    fn connected(&self) -> Connected {
        // Servers of earlier releases select no protocol. They use HTTP/2.
        let (_, session) = self.0.inner().get_ref();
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
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl hyper::rt::Write for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
