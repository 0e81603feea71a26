//! Accepts the connections of a TCP port, and dispatches each connection to its handler.
//!
//! ```text
//! accept -> PROXY header -+-> HTTP
//!                         +-> stream
//!                         '-> ClientHello -+-> handshake -> HTTP or stream
//!                                          '-> stream, still encrypted
//! ```

mod hello;
mod proxy_protocol;
mod requests;
mod small_frames;

use std::{
    io,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use kontiki_base::{
    CancellationToken, listen, splice,
    tasks::{TaskKind, Tasks, run_with_grace},
    throttle::RareWarning,
};
use kontiki_routing::{listener::Port, normal_host};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::coop::unconstrained,
    time::{sleep, timeout},
};
use tokio_rustls::server::{StartHandshake, TlsStream};
use tokio_util::either::Either;

use self::requests::{ARRIVAL_MAX, IDLE_MAX};
use crate::{
    budget::Seat,
    client_stream::ClientStream,
    forwarded::Connection,
    handshake::Session,
    listeners::{Mode, TlsChoice},
    presented::Presented,
    proxy::Proxy,
    stream_target::StreamTarget,
    streams::Stream,
    threads::Turns,
    unread::UNREAD_MAX,
    when_woken::when_woken,
};

/// The limit of unsent bytes that the kernel buffers for a client. The default would allow
/// megabytes.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// The timeout for a PROXY header, and for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Pause after a failed accept: the process may have too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Opens a port on all addresses of the node.
pub(crate) fn bind(port: u16) -> io::Result<TcpListener> {
    let listener = listen::bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    // Accepted connections inherit these socket options.
    let socket = SockRef::from(&listener);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.set_tcp_user_timeout(Some(UNREAD_MAX))?;
    Ok(listener)
}

/// A listening TCP port, with the settings for its connections.
pub(crate) struct TcpPort {
    proxy: Arc<Proxy>,
    port: Port,
    number: u16,
    proxy_protocol_from: Vec<IpNet>,
}

/// An accepted connection whose protocol has been determined.
enum Opened {
    Http { client: ClientStream, speaks_http2: bool, connection: Arc<Connection> },
    Https(Box<TlsStream<ClientStream>>, Arc<Connection>),
    Stream(Stream),
}

impl TcpPort {
    pub(crate) fn new(
        proxy: Arc<Proxy>,
        port: Port,
        number: u16,
        balancers: &[IpNet],
    ) -> Arc<Self> {
        Arc::new(TcpPort { proxy, port, number, proxy_protocol_from: balancers.to_vec() })
    }

    /// Starts a task in `clients` for each connection, until the future is dropped.
    pub(crate) async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        threads: &Turns,
        clients: &Tasks,
    ) {
        let warning = RareWarning::default();
        let warn = |reason: &str| {
            if warning.is_due() {
                tracing::warn!("new clients of port {} have to wait: {reason}", self.number);
            }
        };
        loop {
            self.proxy.budget.make_room_for_connection().await;
            // The whole backlog is accepted at once. Otherwise the task would yield to all open
            // connections after every few clients.
            match unconstrained(listener.accept()).await {
                Ok((stream, peer)) => {
                    let _entered = threads.enter_next();
                    // This registers the socket with the thread that is going to serve it.
                    let Ok(stream) = stream.into_std().and_then(TcpStream::from_std) else {
                        continue;
                    };
                    let peer = peer.ip().to_canonical();
                    let client = ClientStream::new(stream, self.seat(peer));
                    let serving = self.clone().serve(client, peer, clients.shutdown());
                    clients.spawn_infallible(TaskKind::logged("ingress connection"), serving);
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    warn(&error.to_string());
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Registers a connection in the budget. The owner is set before the connection's task runs, so
    /// that a burst counts towards the client's share.
    fn seat(&self, peer: IpAddr) -> Arc<Seat> {
        let seat = self.proxy.budget.seat();
        let mut balancers = self.proxy.trusted.iter().chain(self.proxy_protocol_from.iter());
        seat.assign((!balancers.any(|range| range.contains(&peer))).then_some(peer));
        seat
    }

    /// Serves a connection until it ends or the budget drops it.
    async fn serve(
        self: Arc<Self>,
        client: ClientStream,
        peer: IpAddr,
        closing: CancellationToken,
    ) {
        let dropped = client.seat.dropped.clone();
        tokio::select! { biased;
            () = when_woken(dropped.cancelled()) => {}
            () = self.serve_stages(client, peer, closing) => {}
        }
    }

    /// Opens a connection, and then serves it as HTTP or as a stream. Each stage's future is boxed,
    /// so that a connection uses memory only for its current stage.
    async fn serve_stages(&self, client: ClientStream, peer: IpAddr, closing: CancellationToken) {
        let proxy = &self.proxy;
        match run_with_grace(&closing, ARRIVAL_MAX, Box::pin(self.open(client, peer))).await {
            Some(Ok(Opened::Http { client, speaks_http2, connection })) => {
                Box::pin(requests::serve(proxy, client, speaks_http2, connection, &closing)).await;
            }
            Some(Ok(Opened::Https(client, connection))) => {
                let speaks_http2 = client.get_ref().1.alpn_protocol() == Some(b"h2");
                Box::pin(requests::serve(proxy, client, speaks_http2, connection, &closing)).await;
            }
            Some(Ok(Opened::Stream(stream))) => {
                let forwarding = Box::pin(stream.forward(&proxy.names));
                let closed = async {
                    closing.cancelled().await;
                    proxy.closing_time().await;
                };
                let forwarded = tokio::select! { biased;
                    forwarded = forwarding => forwarded,
                    () = closed => return,
                };
                if let Err(error) = forwarded {
                    tracing::debug!("stream of {peer} at port {} ended: {error}", self.number);
                }
            }
            Some(Err(error)) => tracing::debug!("{peer} refused at port {}: {error}", self.number),
            None => {}
        }
    }

    async fn open(&self, mut client: ClientStream, mut peer: IpAddr) -> io::Result<Opened> {
        let mut number = self.number;
        let mut is_decrypted = false;
        if self.proxy_protocol_from.iter().any(|range| range.contains(&peer)) {
            let header = timeout(HANDSHAKE_MAX, proxy_protocol::read(&mut client.stream)).await??;
            (peer, number) = header.unwrap_or((peer, number));
            // As in ingress-nginx, port 443 means that the load balancer has terminated TLS.
            is_decrypted = header.is_some_and(|(_, port)| port == 443);
        }
        let (mode, of_gateway) = self.proxy.listeners.mode(self.port).ok_or_else(no_route)?;
        let number = of_gateway.unwrap_or(number);
        let mut connection = Connection::new(peer, number, mode == Mode::Tls, &self.proxy.trusted);
        connection.socket = self.port;
        connection.local = client.stream.local_addr()?.ip().to_canonical();
        connection.is_secure |= is_decrypted;
        connection.seat = Some(client.seat.clone());
        client.seat.assign((!connection.is_trusted).then_some(peer));
        connection.number = of_gateway.unwrap_or(connection.number);
        match mode {
            Mode::Http => {
                // Clients with prior knowledge of HTTP/2 begin with the HTTP/2 preface.
                let mut start = [0; 4];
                if timeout(IDLE_MAX, client.stream.peek(&mut start)).await?? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                let connection = Arc::new(connection);
                client.connection = Some(connection.clone());
                Ok(Opened::Http { client, speaks_http2: &start == b"PRI ", connection })
            }
            Mode::Tls => {
                timeout(HANDSHAKE_MAX, Box::pin(self.open_tls(client, connection))).await?
            }
            Mode::Stream => {
                let target = self.proxy.listeners.stream(self.port).ok_or_else(no_route)?;
                Ok(unchanged(client, target, None))
            }
        }
    }

    async fn open_tls(
        &self,
        mut client: ClientStream,
        mut connection: Connection,
    ) -> io::Result<Opened> {
        let (accepted, bytes) = hello::read(&mut client.stream).await?;
        let hello = accepted.client_hello();
        let name = normal_host(hello.server_name().unwrap_or_default()).into_owned();
        let choice = self.proxy.listeners.choose(self.port, &name, hello.signature_schemes());
        let (handshake, target) = match choice.ok_or_else(no_route)? {
            TlsChoice::Pass(target) => return Ok(unchanged(client, target, Some(bytes))),
            TlsChoice::Terminate(handshake, target) => (handshake, target),
        };
        // A failure is ignored, because it only means that a dead peer is noticed later.
        let _ = splice::keep_alive(&client.stream)
            .and_then(|()| SockRef::from(&client.stream).set_tcp_user_timeout(Some(UNREAD_MAX)));
        let config = handshake.config(&hello, target.is_none());
        let client =
            Box::new(StartHandshake::from_parts(accepted, client).into_stream(config).await?);
        let chain = client.get_ref().1.peer_certificates().unwrap_or_default();
        if !handshake.policy.accepts(chain) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if let Some(target) = target {
            return Ok(Opened::Stream(Stream {
                client: Either::Right(client),
                target,
                hello: None,
            }));
        }
        connection.presented =
            handshake.policy.asks().then(|| Presented::new(chain.to_vec()).into());
        connection.session = Session::new(name, chain.to_vec(), &handshake.policy);
        Ok(Opened::Https(client, Arc::new(connection)))
    }
}

fn unchanged(client: ClientStream, target: Arc<StreamTarget>, hello: Option<Vec<u8>>) -> Opened {
    Opened::Stream(Stream { client: Either::Left(client), target, hello })
}

fn no_route() -> io::Error {
    io::Error::other("no usable listener and route")
}
