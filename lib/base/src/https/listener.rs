//! Accepts connections: limits and the TLS handshake.

use std::{fmt::Display, future::Future, io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::BufReader,
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::Stream;
use crate::{
    splice,
    tasks::{TaskKind, Tasks, run_with_grace},
    throttle::RareWarning,
    tls::Acceptor,
};

/// Pause after `accept` has failed: most likely the process has too many open files, and other tasks
/// need time to close some.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a handshake may go on after the listener has stopped. A client finishes before the server
/// and sends its request at once. After a cut, it could not know whether that has taken effect.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(1);

/// Limits of a listener. [`Limits::new`] has defaults.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The task of each connection; its name is in log lines.
    pub connection: TaskKind,
    /// Concurrent connections. Further ones wait to be accepted.
    pub connections_max: usize,
    /// Concurrent TLS handshakes.
    pub handshakes_max: usize,
    /// Timeout of a TLS handshake.
    pub handshake_max: Duration,
    /// Size of the read buffer of a connection. Zero leaves reading to the TLS library and saves the
    /// memory.
    pub read_bytes: usize,
}

impl Limits {
    /// Limits for `connections_max` connections.
    pub const fn new(connection: TaskKind, connections_max: usize) -> Limits {
        Limits {
            connection,
            connections_max,
            handshakes_max: 1_024,
            handshake_max: Duration::from_secs(10),
            read_bytes: 0,
        }
    }
}

/// Handles the connections of a listener.
pub trait Handler: Send + Sync + 'static {
    /// Serves a connection until it is closed or `shutdown` is cancelled.
    fn serve(
        &self,
        stream: Stream,
        peer: SocketAddr,
        shutdown: CancellationToken,
    ) -> impl Future<Output = ()> + Send;

    /// Called when a TLS handshake fails, unless the client has just left.
    fn refused(&self, peer: SocketAddr, reason: &dyn Display) {
        tracing::debug!("no TLS handshake with {peer}: {reason}");
    }
}

/// A port that speaks TLS.
pub struct Listener {
    listener: TcpListener,
    tls: Acceptor,
    limits: Limits,
    connection_permits: Arc<Semaphore>,
    handshakes: Arc<Semaphore>,
}

/// A connection before its handshake, with its permits.
struct Accepted {
    stream: TcpStream,
    peer: SocketAddr,
    permit: OwnedSemaphorePermit,
    handshake: OwnedSemaphorePermit,
}

impl Listener {
    /// A listener with a TLS configuration and limits.
    pub fn new(listener: TcpListener, tls: Acceptor, limits: Limits) -> Listener {
        Listener {
            listener,
            tls,
            connection_permits: Arc::new(Semaphore::new(limits.connections_max)),
            handshakes: Arc::new(Semaphore::new(limits.handshakes_max)),
            limits,
        }
    }

    /// Accepts connections until the tasks are stopped; returns once all have ended.
    pub async fn run<H: Handler>(self, handler: H, tasks: &Tasks) {
        let (handler, shutdown, connections) = (Arc::new(handler), tasks.shutdown(), tasks.child());
        let full = RareWarning::default();
        let failing = RareWarning::default();
        while let Some(accepted) = shutdown.run_until_cancelled(self.accept(&full)).await {
            match accepted {
                Ok(accepted) => {
                    let connection = connect(
                        accepted,
                        self.tls.clone(),
                        self.limits.clone(),
                        handler.clone(),
                        connections.shutdown(),
                    );
                    connections.spawn_infallible(self.limits.connection, connection);
                }
                Err(error) if is_client_error(&error) => {}
                Err(error) => {
                    if failing.is_due() {
                        let what = self.limits.connection.name;
                        tracing::warn!("cannot accept a connection ({what}): {error}");
                    }
                    shutdown.run_until_cancelled(sleep(ACCEPT_PAUSE)).await;
                }
            }
        }
        drop(self.listener);
        connections.stop().await;
    }

    async fn accept(&self, full: &RareWarning) -> io::Result<Accepted> {
        if self.connection_permits.available_permits() == 0 && full.is_due() {
            let (what, number) = (self.limits.connection.name, self.limits.connections_max);
            tracing::warn!("all {number} connections ({what}) are in use: other clients wait");
        }
        let permit =
            self.connection_permits.clone().acquire_owned().await.map_err(io::Error::other)?;
        let handshake = self.handshakes.clone().acquire_owned().await.map_err(io::Error::other)?;
        let (stream, peer) = self.listener.accept().await?;
        // A port of both families has IPv4 clients as `::ffff:10.0.0.1`.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Ok(Accepted { stream, peer, permit, handshake })
    }
}

/// Whether `accept` failed because the client has gone.
fn is_client_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// One connection, from its handshake to its end.
async fn connect<H: Handler>(
    accepted: Accepted,
    tls: Acceptor,
    limits: Limits,
    handler: Arc<H>,
    shutdown: CancellationToken,
) {
    let Accepted { stream, peer, permit, handshake } = accepted;
    let _ = stream.set_nodelay(true);
    // A failure is ignored: without keep-alive, a dead peer is merely noticed later.
    let _ = splice::keep_alive(&stream);
    let stream = BufReader::with_capacity(limits.read_bytes.max(1), stream);
    let secured = timeout(limits.handshake_max, tls.accept(stream));
    let stream = match run_with_grace(&shutdown, HANDSHAKE_GRACE, secured).await {
        Some(Ok(Ok(stream))) => Stream::new(stream, permit),
        // Clients give up on a server that is paused. One that refuses a certificate sends an alert.
        Some(Ok(Err(error))) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return tracing::debug!("{peer} has left during the TLS handshake");
        }
        Some(Ok(Err(error))) => return handler.refused(peer, &error),
        Some(Err(_)) => return handler.refused(peer, &"timeout"),
        None => return,
    };
    drop(handshake);
    handler.serve(stream, peer, shutdown).await;
}
