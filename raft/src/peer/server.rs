//! Serves peers on the network: accepts their connections and implements the gRPC service.

use std::{
    fmt::Display,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use kontiki_base::{
    CancellationToken,
    https::{Handler, Limits, Listener, Stream},
    listen,
    tasks::{TaskKind, Tasks},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
    time::{Duration, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Server, server::Connected},
};

use super::{
    MESSAGE_BYTES_MAX, READ_BYTES, campaign,
    expiry::Expiry,
    handshake::CallHeader,
    proto::{
        Frame,
        peer_server::{Peer, PeerServer},
    },
    service::{Caller, PeerSession, RejectionLog, Service},
    tls,
    traffic::Traffic,
    transport::{Frames, Method, StreamMethod},
};
use crate::{error::Error, options::Options};

/// Concurrent connections. Each peer has a few.
const CONNECTIONS_MAX: usize = 1_024;
/// Concurrent TLS handshakes.
const HANDSHAKES_MAX: usize = 64;
/// Timeout of a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Window of a stream: a batch of entries in flight.
const WINDOW_BYTES: u32 = 4 << 20;
/// Frame size of HTTP/2: a batch of entries should need few frames, because each needs a write.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The maximum number of concurrent calls of one peer, for forwarded requests and Raft's calls.
const STREAMS_MAX: u32 = 8_192;
/// An unresponsive peer is disconnected.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);
/// How long calls may take to finish at shutdown.
const DRAIN_MAX: Duration = Duration::from_millis(500);

/// Listens, and serves until the tasks stop.
pub(crate) async fn listen(
    service: Service,
    options: &Options,
    tasks: &Tasks,
) -> Result<(), Error> {
    let failed = |reason: String| Error::Listen { address: options.listen.to_string(), reason };
    let config = tls::server(&options.tls).map_err(|error| failed(error.to_string()))?;
    let listener = listen::bind(options.listen).map_err(|error| failed(error.to_string()))?;
    let (accepted, connections) = mpsc::channel(HANDSHAKES_MAX);
    let shutdown = tasks.shutdown();
    let peers =
        PeerConnections { accepted, lost: service.lost(), rejection_log: service.rejections() };
    let limits = Limits {
        handshakes_max: HANDSHAKES_MAX,
        handshake_max: HANDSHAKE_MAX,
        read_bytes: READ_BYTES,
        ..Limits::new(TaskKind::logged("peer handshake"), CONNECTIONS_MAX)
    };
    let (listener, listening) = (Listener::new(listener, config, limits), tasks.clone());
    tasks.spawn_infallible(TaskKind::vital("peer listener"), async move {
        listener.run(peers, &listening).await;
    });
    let service = PeerServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let server = Server::builder()
        .initial_stream_window_size(crate::memory::size(WINDOW_BYTES, WINDOW_BYTES / 4))
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(Some(FRAME_BYTES_MAX))
        .max_concurrent_streams(STREAMS_MAX)
        // After a pause, a member reads at once all calls that have timed out meanwhile.
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
        .http2_keepalive_interval(Some(KEEP_ALIVE_EVERY))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_EVERY))
        .add_service(service)
        .serve_with_incoming_shutdown(
            ReceiverStream::new(connections),
            shutdown.clone().cancelled_owned(),
        );
    tasks.spawn(TaskKind::vital("peer server"), async move {
        tokio::pin!(server);
        tokio::select! { biased;
            ended = &mut server => ended,
            () = shutdown.cancelled() => timeout(DRAIN_MAX, server).await.unwrap_or(Ok(())),
        }
    });
    Ok(())
}

/// Passes accepted connections to gRPC.
struct PeerConnections {
    accepted: mpsc::Sender<std::io::Result<TrackedConnection>>,
    lost: campaign::LostConnections,
    rejection_log: RejectionLog,
}

impl Handler for PeerConnections {
    async fn serve(&self, stream: Stream, _: SocketAddr, _: CancellationToken) {
        let _ = self.accepted.send(Ok(TrackedConnection::new(stream, self.lost.clone()))).await;
    }

    fn refused(&self, peer: SocketAddr, reason: &dyn Display) {
        self.rejection_log.warn(&peer.ip().to_string(), reason);
    }
}

/// A connection that reports its loss, and ends with its client certificate.
struct TrackedConnection {
    stream: Stream,
    expiry: Expiry,
    session: PeerSession,
    lost: campaign::LostConnections,
}

impl TrackedConnection {
    fn new(stream: Stream, lost: campaign::LostConnections) -> TrackedConnection {
        let expiry = Expiry::new(stream.tls().peer_certificates()).staggered();
        TrackedConnection { stream, expiry, session: PeerSession::default(), lost }
    }
}

impl Drop for TrackedConnection {
    fn drop(&mut self) {
        if let Some(member) = self.session.member() {
            self.lost.report(member);
        }
    }
}

impl Connected for TrackedConnection {
    type ConnectInfo = PeerSession;

    fn connect_info(&self) -> PeerSession {
        self.session.clone()
    }
}

impl AsyncRead for TrackedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        // No timer is needed, because pings cause reads on an idle connection too.
        if self.expiry.has_passed() {
            return Poll::Ready(Err(std::io::Error::other("the peer's certificate expires")));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TrackedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

type UnaryResponse = Result<Response<Frame>, Status>;

/// The caller and the message of a call.
fn parts<T>(request: Request<T>) -> Result<(Caller, T), Status> {
    let header = CallHeader::read(request.metadata())?;
    let session = request.extensions().get::<PeerSession>().cloned();
    Ok((Caller { header, session }, request.into_inner()))
}

impl Service {
    async fn handle_unary(&self, method: Method, request: Request<Frame>) -> UnaryResponse {
        let (caller, message) = parts(request)?;
        let traffic = Traffic::with(caller.header.last_hop());
        traffic.count_received(&message);
        let answer = self.unary(method, &caller, message).await?;
        traffic.count_sent(&answer);
        Ok(Response::new(answer))
    }

    fn handle_stream(
        &self,
        what: StreamMethod,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Frames>, Status> {
        let (caller, frames) = parts(request)?;
        let traffic = Traffic::with(caller.header.last_hop());
        let frames = traffic.count_stream(frames, Traffic::count_received);
        let answers = self.bidirectional(what, &caller, frames)?;
        Ok(Response::new(traffic.count_stream(answers, Traffic::count_sent)))
    }
}

#[tonic::async_trait]
impl Peer for Service {
    type AppendStreamStream = Frames;
    type ProposeStream = Frames;
    type ReadIndexStream = Frames;

    async fn hello(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Hello, request).await
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Frames>, Status> {
        self.handle_stream(StreamMethod::Append, request)
    }

    async fn vote(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::PreVote, request).await
    }

    async fn transfer_leader(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::TransferLeader, request).await
    }

    async fn held_files(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::HeldFiles, request).await
    }

    async fn install_snapshot(&self, request: Request<Streaming<Frame>>) -> UnaryResponse {
        let (caller, parts) = parts(request)?;
        let parts =
            Traffic::with(caller.header.last_hop()).count_stream(parts, Traffic::count_received);
        self.install(&caller, parts).await.map(Response::new)
    }

    async fn propose(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Frames>, Status> {
        self.handle_stream(StreamMethod::Propose, request)
    }

    async fn read_index(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Frames>, Status> {
        self.handle_stream(StreamMethod::ReadIndex, request)
    }

    async fn administer(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Administer, request).await
    }

    async fn lease(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Lease, request).await
    }

    async fn examine(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Examine, request).await
    }

    async fn ask(&self, request: Request<Frame>) -> UnaryResponse {
        self.handle_unary(Method::Ask, request).await
    }
}
