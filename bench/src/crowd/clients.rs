//! The clients of the site: the crowd, and the client that makes fresh requests.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Empty};
use kontiki_base::{
    http1::send_once,
    open_files,
    tls::{self, Roots},
};
use kontiki_lab::Host;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest},
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    ARRIVAL, DURATION, HOST,
    backend::{LARGE_HTTP1, LARGE_HTTP2, UPLOAD},
};

/// Socket buffers are small, because all lab hosts share the kernel's TCP memory and the clients
/// and backend must not exhaust it.
pub(super) const SOCKET_BUFFER_BYTES: u32 = 16 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a slow client sends single bytes.
const TRICKLE: Duration = Duration::from_secs(5);
const HTTP2_STREAMS: usize = 4;
const HTTP: u16 = 80;
const HTTPS: u16 = 443;

#[derive(Clone, Copy)]
enum Behaviour {
    Silent,
    SlowHead,
    SlowBody,
    UnreadHttp1,
    UnreadHttp2,
}

/// The behaviours and ports that are assigned to connections in rotation.
const MIX: [(Behaviour, u16); 9] = [
    (Behaviour::Silent, HTTP),
    (Behaviour::Silent, HTTPS),
    (Behaviour::SlowHead, HTTP),
    (Behaviour::SlowHead, HTTPS),
    (Behaviour::SlowBody, HTTP),
    (Behaviour::SlowBody, HTTPS),
    (Behaviour::UnreadHttp1, HTTP),
    (Behaviour::UnreadHttp1, HTTPS),
    (Behaviour::UnreadHttp2, HTTPS),
];

/// The number of entries at the start of [`MIX`] that never complete their request headers.
const WITHOUT_REQUEST: usize = 4;

/// Counts of established connections.
#[derive(Clone, Copy, Default)]
pub(super) struct Crowd {
    pub(super) opened: usize,
    open: usize,
    pub(super) open_max: usize,
}

/// The Ingress on one node.
#[derive(Clone)]
pub(super) struct Site {
    address: IpAddr,
    http1: TlsConnector,
    http2: TlsConnector,
}

/// Adds source addresses for the crowd to the lab's outside network. Fresh requests use the
/// network's original address.
pub(super) fn add_addresses(lan: &Host) -> Result<Vec<IpAddr>> {
    let addresses: Vec<_> = (100..200).map(|last: u8| IpAddr::from([10, 99, 0, last])).collect();
    for address in &addresses {
        lan.run(&["ip", "address", "add", &format!("{address}/24"), "dev", "br0"])?;
    }
    Ok(addresses)
}

/// Opens `count` connections, and holds each until the proxy closes it or the run has lasted
/// `DURATION`.
pub(super) async fn run(site: &Site, sources: &[IpAddr], count: u32) -> Result<Crowd> {
    // The clients may use five eighths of the open file limit. That is enough to exhaust the proxy,
    // whose budget is at most half of the limit, and leaves over a third for the backend in this
    // process.
    let open_max = open_files::share(8, usize::MAX) * 5;
    let crowd = Arc::new(Mutex::new(Crowd::default()));
    let mut clients = JoinSet::new();
    let start = Instant::now();
    let arrivals = async {
        for (number, source) in (0..count).zip(sources.iter().cycle()) {
            sleep_until(start + ARRIVAL * number / count).await;
            if clients.len() >= open_max {
                clients.join_next().await;
            }
            let socket = TcpSocket::new_v4()?;
            socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
            socket.bind(SocketAddr::new(*source, 0))?;
            // Only clients without a request fill the budget with file descriptors, so the first
            // quarter consists of such clients.
            let kinds = if number < count / 4 { WITHOUT_REQUEST } else { MIX.len() };
            let (behaviour, port) = MIX[number as usize % kinds];
            clients.spawn(site.clone().visit(socket, behaviour, port, crowd.clone()));
        }
        io::Result::Ok(())
    };
    timeout_at(start + DURATION, arrivals).await.unwrap_or(Ok(()))?;
    sleep_until(start + DURATION).await;
    clients.shutdown().await;
    Ok(*crowd.lock())
}

impl Site {
    pub(super) fn new(address: IpAddr, roots: &Roots) -> Result<Site> {
        let connector = |protocol: &[u8]| {
            let mut config = tls::client_config(roots, None, &[protocol])?;
            config.resumption = rustls::client::Resumption::disabled();
            anyhow::Ok(TlsConnector::from(Arc::new(config)))
        };
        Ok(Site { address, http1: connector(b"http/1.1")?, http2: connector(b"h2")? })
    }

    /// Makes a request over a new connection, and returns the time until the end of its handshake.
    pub(super) async fn request(&self) -> Result<Duration> {
        let start = Instant::now();
        let exchange = async {
            let stream = TcpStream::connect((self.address, HTTPS)).await?;
            let stream = handshake(&self.http1, stream).await?;
            let connected = start.elapsed();
            get(stream, "/fresh").await.map(|_| connected)
        };
        timeout(REQUEST_TIMEOUT, Box::pin(exchange)).await.context("no response")?
    }

    async fn visit(
        self,
        socket: TcpSocket,
        behaviour: Behaviour,
        port: u16,
        crowd: Arc<Mutex<Crowd>>,
    ) {
        let Ok(stream) = socket.connect(SocketAddr::new(self.address, port)).await else { return };
        {
            let mut crowd = crowd.lock();
            crowd.opened += 1;
            crowd.open += 1;
            crowd.open_max = crowd.open_max.max(crowd.open);
        }
        // The proxy may drop the connection at any step.
        let _ = self.hold(stream, behaviour, port).await;
        crowd.lock().open -= 1;
    }

    async fn hold(&self, mut stream: TcpStream, behaviour: Behaviour, port: u16) -> Result<()> {
        let head = match behaviour {
            Behaviour::Silent => return closed(&stream).await,
            Behaviour::UnreadHttp2 => return Box::pin(self.hold_http2(stream)).await,
            Behaviour::SlowHead => {
                format!("GET / HTTP/1.1\r\nhost: {HOST}\r\ncookie: {}", "a".repeat(16 << 10))
            }
            Behaviour::SlowBody => format!(
                "POST {UPLOAD} HTTP/1.1\r\nhost: {HOST}\r\ncontent-length: 1000000\r\n\r\na"
            ),
            Behaviour::UnreadHttp1 => format!("GET {LARGE_HTTP1} HTTP/1.1\r\nhost: {HOST}\r\n\r\n"),
        };
        if port == HTTP {
            send(&mut stream, head, behaviour).await?;
            return closed(&stream).await;
        }
        let mut stream = handshake(&self.http1, stream).await?;
        send(&mut stream, head, behaviour).await?;
        closed(stream.get_ref().0).await
    }

    /// Holds an HTTP/2 connection that answers pings but never replenishes the flow-control windows
    /// of its responses.
    async fn hold_http2(&self, stream: TcpStream) -> Result<()> {
        let stream = handshake(&self.http2, stream).await?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        let request = |_| {
            let request = Request::get(format!("https://{HOST}{LARGE_HTTP2}")).body(())?;
            Ok(sender.clone().send_request(request, true)?)
        };
        let _responses = (0..HTTP2_STREAMS).map(request).collect::<Result<Vec<_>>>()?;
        Ok(connection.await?)
    }
}

async fn handshake(tls: &TlsConnector, stream: TcpStream) -> Result<TlsStream<TcpStream>> {
    stream.set_nodelay(true)?;
    Ok(tls.connect(HOST.try_into()?, stream).await?)
}

/// Sends the request headers. A slow client continues byte by byte, until the proxy responds or
/// closes.
async fn send<S>(stream: &mut S, head: String, behaviour: Behaviour) -> Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await?;
    let is_slow = matches!(behaviour, Behaviour::SlowHead | Behaviour::SlowBody);
    while is_slow && timeout(TRICKLE, stream.read_u8()).await.is_err() {
        stream.write_all(b"a").await?;
        stream.flush().await?;
    }
    Ok(())
}

async fn closed(stream: &TcpStream) -> Result<()> {
    // `PRIORITY` wakes up when the connection closes, but not when unread data arrives.
    stream.ready(Interest::PRIORITY).await?;
    Ok(())
}

async fn get<S>(stream: S, path: &str) -> Result<Bytes>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let request = Request::get(path).header(header::HOST, HOST).body(Empty::<Bytes>::new())?;
    let response = send_once(stream, request).await?;
    ensure!(response.status().is_success(), "status {}", response.status());
    Ok(response.into_body().collect().await?.to_bytes())
}
