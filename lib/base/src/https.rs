//! The HTTPS server of every port.
//!
//! ```text
//! Listener: accept -> TLS handshake -> Service: HTTP/2 or HTTP/1.1 -> Serve: one request
//! ```
//!
//! A port has a [`Service`], which passes requests to an implementation of [`Serve`]. Servers with
//! their own protocol library take connections from the [`Listener`].
//!
//! There are limits for connections, handshakes under way and their time, headers, idle time and
//! shutdown. A connection is closed shortly before its client certificate expires, so that the client
//! reconnects with a renewed one.

mod body;
mod coalescing;
mod connection;
mod listener;
mod stream;

use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Extensions, Request, Response};
use rustls::pki_types::UnixTime;
use tokio::net::TcpListener;

pub use self::{
    body::RequestBody,
    listener::{Handler, Limits, Listener},
    stream::Stream,
};
use crate::{
    tasks::Tasks,
    tls::{
        Trust,
        peer::{PeerAddress, PeerCertificates, Validity},
    },
};

/// Settings of a server. [`Options::new`] has defaults.
#[derive(Clone, Debug)]
pub struct Options {
    /// Limits of its listener.
    pub limits: Limits,
    /// How long requests under way may take at shutdown.
    pub drain_max: Duration,
    pub http2: Http2,
}

/// HTTP/2 settings; `None` is the library's default.
#[derive(Clone, Debug)]
pub struct Http2 {
    /// Concurrent streams of one connection.
    pub streams_max: u32,
    /// Flow-control window of a stream.
    pub stream_window_bytes: Option<u32>,
    /// Flow-control window of a connection.
    pub connection_window_bytes: Option<u32>,
    /// Streams that a client may reset before they were accepted. One more ends the connection.
    pub cancelled_max: usize,
    /// Interval and timeout of pings.
    pub keep_alive: Option<(Duration, Duration)>,
}

impl Options {
    /// A server whose listener has these limits.
    pub fn new(limits: Limits) -> Options {
        const STREAMS_MAX: u32 = 1_000;
        Options {
            limits,
            drain_max: Duration::from_secs(4),
            http2: Http2 {
                streams_max: STREAMS_MAX,
                stream_window_bytes: None,
                connection_window_bytes: None,
                // After a pause, the server reads at once all requests that a client has given up
                // meanwhile. A client can have given up as many as it may keep open.
                cancelled_max: STREAMS_MAX as usize,
                keep_alive: None,
            },
        }
    }
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: PeerAddress,
    /// Certificates that it presented.
    pub certificates: Option<PeerCertificates>,
}

impl Peer {
    fn from_stream(stream: &Stream, address: SocketAddr) -> Peer {
        let chain = stream.tls().peer_certificates().map(Arc::from);
        Peer { address: PeerAddress(address), certificates: chain.map(PeerCertificates) }
    }

    /// Adds address and certificates to the extensions of a request.
    pub fn introduce(&self, extensions: &mut Extensions) {
        extensions.insert(self.address);
        if let Some(certificates) = &self.certificates {
            extensions.insert(certificates.clone());
        }
    }

    /// Time until its certificate expires; `None` if it has none, or an expired one.
    fn remaining(&self, now: UnixTime) -> Option<Duration> {
        let leaf = self.certificates.as_ref()?.0.first()?;
        let end = Validity::from_certificate(leaf)?.not_after;
        let left = end.as_secs().checked_sub(now.as_secs())?;
        (left > 0).then(|| Duration::from_secs(left))
    }
}

/// Handles the requests of a port.
pub trait Serve: Send + Sync + 'static {
    /// State of a connection, passed with each of its requests.
    type Connection: Clone + Send + Sync + 'static;
    type Body: http_body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>
        + Send
        + 'static;

    /// Called for each new connection.
    fn connected(&self, peer: Peer) -> Self::Connection;

    fn handle(
        self: Arc<Self>,
        connection: Self::Connection,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Self::Body>> + Send + 'static;
}

pub struct Service<S> {
    options: Options,
    serve: Arc<S>,
    trust: Option<Trust>,
}

impl<S: Serve> Service<S> {
    /// A server whose requests `serve` handles.
    pub fn new(options: Options, serve: Arc<S>) -> Service<S> {
        Service { options, serve, trust: None }
    }

    /// The same server, which closes connections when the root of their client certificate is retired.
    pub fn closing_untrusted(self, trust: Trust) -> Service<S> {
        Service { trust: Some(trust), ..self }
    }

    /// Serves a port until the tasks are stopped; returns once its connections have ended.
    pub async fn run(self, listener: TcpListener, tls: crate::tls::Acceptor, tasks: Tasks) {
        let limits = self.options.limits.clone();
        let Service { options, serve, trust } = self;
        let connections = connection::Connections { options, serve, trust };
        Listener::new(listener, tls, limits).run(connections, &tasks).await;
    }
}

#[cfg(test)]
mod tests;
