//! The agent's side: keeps a tunnel open to every API server.
//!
//! A tunnel is replaced when it is lost, before the node's certificate expires, and when its
//! [`Watchdog`] is not fed and packets get lost, because after a partition TCP's backoff can last
//! as long as the partition did. The old tunnel is used until the new tunnel is open, and its
//! connections continue until they end.

mod open;
mod socket;

use std::{
    collections::BTreeMap, convert::Infallible, net::SocketAddr, pin::pin, sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use http::{Method, Request, Response};
use http_body_util::Empty;
use hyper::{body::Incoming, server::conn::http2, service::service_fn, upgrade::Upgraded};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    splice,
    tasks::{TaskKind, Tasks},
    tls::{self, Credentials, Roots, peer::Validity},
};
use rustls::pki_types::UnixTime;
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use self::{open::Opened, socket::SendQueue};
use super::{
    Channel, Channels, ConnectError, Destinations, STREAM_WINDOW_BYTES, STREAMS_MAX,
    TUNNEL_WINDOW_BYTES,
    channel::{AUTHORITY_SUFFIX, Handler, Watchdog},
};

const SERVER: TaskKind = TaskKind::vital("tunnels to a server");
const TUNNEL: TaskKind = TaskKind::logged("tunnel");
const CHANNEL: TaskKind = TaskKind::logged("channel of a tunnel");
const CONNECTION: TaskKind = TaskKind::logged("connection through a tunnel");

/// Servers that get a tunnel; clusters have at most seven.
const SERVERS_MAX: usize = 16;
/// The lower bound of the interval between connection attempts. The interval is half the watchdog's
/// timeout if that is longer.
const PACE_MIN: Duration = Duration::from_millis(500);
/// How long a new tunnel may take to feed the watchdog.
const FIRST_FEED_MAX: Duration = Duration::from_secs(5);
/// For how many of the watchdog's timeouts a tunnel is kept while its packets are acknowledged. The
/// server is probably slow, and a handshake would slow it further; but a proxy may also have hung.
const ACKNOWLEDGED_STALLS_MAX: u32 = 20;
/// Time limit of a connection to a pod: one lost packet is sent again after a second.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Idle time after which a connection is closed: the kubelet's limit of streams.
const IDLE_MAX: Duration = Duration::from_secs(4 * 3600);
/// How long a server may take to close a tunnel when the agent stops.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long before the certificate expires the next tunnel is opened.
const RENEW_BEFORE: Duration = Duration::from_secs(120);
/// The shortest time until a tunnel is replaced, in case the certificate was not renewed.
const RENEW_MIN: Duration = Duration::from_secs(60);

/// Settings of the agent's side.
#[derive(Clone, Debug)]
pub struct Options {
    /// The CA of the servers' certificates.
    pub roots: Roots,
    /// The node's client certificate.
    pub credentials: Credentials,
    /// What to connect to.
    pub destinations: Destinations,
}

/// Keeps the tunnels of one node.
pub struct Service {
    tls: TlsConnector,
    credentials: Credentials,
    destinations: Destinations,
    channels: Channels,
}

/// The state that the channels of one tunnel share.
#[derive(Clone)]
struct Link {
    server: String,
    watchdog: Watchdog,
    retire: CancellationToken,
}

impl Service {
    /// A service without tunnels yet.
    pub fn new(options: Options) -> Result<Service, tls::Error> {
        let config =
            tls::renewable_client_config(&options.roots, &options.credentials, &[b"http/1.1"])?;
        Ok(Service {
            tls: TlsConnector::from(Arc::new(config)),
            credentials: options.credentials,
            destinations: options.destinations,
            channels: Channels::default(),
        })
    }

    /// Lets servers open these channels. Others are refused.
    pub fn with_channels(self, channels: Channels) -> Service {
        Service { channels, ..self }
    }

    /// Keeps a tunnel to each of the `host:port` in `servers`, which may change, until the tasks
    /// are stopped.
    pub async fn run(self, mut servers: watch::Receiver<Vec<String>>, tasks: Tasks) {
        let (this, tasks) = (Arc::new(self), tasks.child());
        let shutdown = tasks.shutdown();
        let mut kept: BTreeMap<String, CancellationToken> = BTreeMap::new();
        loop {
            let wanted: Vec<String> =
                servers.borrow_and_update().iter().take(SERVERS_MAX).cloned().collect();
            kept.retain(|server, stop| {
                let stays = wanted.contains(server);
                if !stays {
                    stop.cancel();
                }
                stays
            });
            for server in wanted {
                kept.entry(server.clone()).or_insert_with(|| {
                    let stop = shutdown.child_token();
                    let service = this.clone();
                    let retired = stop.clone();
                    // Tunnels do not belong to the attempt's tasks, because a retired tunnel still
                    // finishes its connections.
                    let owner = tasks.clone();
                    let keeping = tasks.run_permanent(SERVER.name, move |_| {
                        service.clone().keep(server.clone(), retired.clone(), owner.clone())
                    });
                    let keeping = stop.clone().run_until_cancelled_owned(keeping);
                    tasks.spawn_infallible(SERVER, keeping.map(drop));
                    stop
                });
            }
            let changed = shutdown.run_until_cancelled(servers.changed()).await;
            if !matches!(changed, Some(Ok(()))) {
                break;
            }
        }
        shutdown.cancelled().await;
        tasks.stop().await;
    }

    /// Keeps a tunnel to one server.
    async fn keep(self: Arc<Self>, server: String, stop: CancellationToken, tasks: Tasks) {
        let watchdog = Watchdog::default();
        let mut opened = self.open(&server, &watchdog).await;
        loop {
            let (upgraded, queue) = opened;
            let retire = stop.child_token();
            let _retired_when_replaced = retire.clone().drop_guard();
            let link = Link { server: server.clone(), watchdog: watchdog.clone(), retire };
            let serving = self.clone().serve(upgraded, link, tasks.clone());
            let tunnel = tasks.spawn_infallible(TUNNEL, serving);
            let next = tokio::select! { biased;
                next = self.open_when_stalled(&server, &watchdog, &queue) => Some(next),
                _ = tunnel => None,
                () = sleep(self.renew_after(UnixTime::now())) => None,
            };
            opened = match next {
                Some(next) => next,
                None => {
                    Backoff::new(open::RETRY_FIRST, open::RETRY_FIRST).wait().await;
                    self.open(&server, &watchdog).await
                }
            };
        }
    }

    /// Waits for the watchdog to expire, and then opens a replacement tunnel. Feeding the watchdog
    /// cancels the attempt and restarts the wait.
    async fn open_when_stalled(
        &self,
        server: &str,
        watchdog: &Watchdog,
        queue: &SendQueue,
    ) -> Opened {
        let mut fed = watchdog.0.subscribe();
        let mut limit = fed.borrow().map(|limit| limit.max(FIRST_FEED_MAX));
        loop {
            let replacing = async move {
                sleep(limit?).await;
                let stalled = Instant::now();
                while !queue.is_stuck() && stalled.elapsed() < limit? * ACKNOWLEDGED_STALLS_MAX {
                    sleep(PACE_MIN).await;
                }
                Some(self.open(server, watchdog).await)
            };
            tokio::select! { biased;
                _ = fed.changed() => {}
                Some(next) = replacing => return next,
            }
            limit = *fed.borrow_and_update();
        }
    }

    async fn open(&self, server: &str, watchdog: &Watchdog) -> Opened {
        // The watchdog's timeout grows with the cluster. Retries slow down with it, so that many
        // nodes do not overload a starting server.
        let pace = watchdog.0.borrow().map_or(PACE_MIN, |limit| PACE_MIN.max(limit / 2));
        open::until_open(&self.tls, server, pace).await
    }

    /// When to open the next tunnel.
    fn renew_after(&self, now: UnixTime) -> Duration {
        let chain = tls::certificates(&self.credentials.identity().chain_pem).unwrap_or_default();
        let validity = chain.first().and_then(|leaf| Validity::from_certificate(leaf));
        let end = validity.map_or(0, |validity| validity.not_after.as_secs());
        let left = Duration::from_secs(end.saturating_sub(now.as_secs()));
        left.saturating_sub(RENEW_BEFORE).max(RENEW_MIN)
    }

    /// Returns the handler of the channel that a request opens.
    fn handler(&self, request: &Request<Incoming>) -> Option<Handler> {
        let name = request.uri().authority()?.as_str().strip_suffix(AUTHORITY_SUFFIX)?;
        self.channels.0.get(name).cloned()
    }

    /// Serves the connections through a tunnel until it is lost or retired.
    async fn serve(self: Arc<Self>, tunnel: Upgraded, link: Link, tasks: Tasks) {
        let shutdown = tasks.shutdown();
        let retire = link.retire.clone();
        let _ends_channels = retire.clone().drop_guard();
        let service = service_fn(move |request: Request<Incoming>| {
            let this = self.clone();
            let link = link.clone();
            let tasks = tasks.clone();
            async move {
                let Some(handler) = this.handler(&request) else {
                    return Ok(connect(&this.destinations, request, &tasks).await);
                };
                tasks.spawn_infallible(CHANNEL, serve_channel(request, handler, link));
                Ok::<_, Infallible>(Response::new(Empty::new()))
            }
        });
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            // Streams that were cancelled during a pause must not end the tunnel.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(TUNNEL_WINDOW_BYTES)
            .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
            .serve_connection(tunnel, service);
        let mut connection = pin!(connection);
        let outcome = tokio::select! { biased;
            outcome = connection.as_mut() => outcome,
            () = retire.cancelled() => {
                // The server opens no more streams, and open ones go on.
                connection.as_mut().graceful_shutdown();
                let abandoned = async {
                    shutdown.cancelled().await;
                    sleep(DRAIN_MAX).await;
                };
                tokio::select! { biased;
                    outcome = connection => outcome,
                    () = abandoned => Ok(()),
                }
            }
        };
        if let Err(error) = outcome {
            tracing::debug!("tunnel ended: {}", error_chain(&error));
        }
    }
}

async fn serve_channel(request: Request<Incoming>, handler: Handler, link: Link) {
    let Link { server, watchdog, retire } = link;
    let serving = async {
        if let Ok(upgraded) = hyper::upgrade::on(request).await {
            handler(Channel::new(&server, TokioIo::new(upgraded), watchdog)).await;
        }
    };
    retire.run_until_cancelled(serving).await;
}

/// Answers a `CONNECT` request.
async fn connect(
    destinations: &Destinations,
    request: Request<Incoming>,
    tasks: &Tasks,
) -> Response<Empty<Bytes>> {
    let mut response = Response::new(Empty::new());
    match open_destination(destinations, &request).await {
        Ok(stream) => {
            let stop = tasks.shutdown();
            tasks.spawn_infallible(CONNECTION, async move {
                // The upgrade completes once the response is sent.
                let copying = async {
                    if let Ok(upgraded) = hyper::upgrade::on(request).await {
                        splice::splice(TokioIo::new(upgraded), stream, IDLE_MAX).await;
                    }
                };
                stop.run_until_cancelled(copying).await;
            });
        }
        Err(refusal) => *response.status_mut() = refusal.status(),
    }
    response
}

async fn open_destination(
    destinations: &Destinations,
    request: &Request<Incoming>,
) -> Result<TcpStream, ConnectError> {
    let authority = request.uri().authority().filter(|_| request.method() == Method::CONNECT);
    let address: SocketAddr =
        authority.and_then(|text| text.as_str().parse().ok()).ok_or(ConnectError::NotAllowed)?;
    if !destinations.allow(address.ip()) {
        return Err(ConnectError::NotAllowed);
    }
    let connected = timeout(CONNECT_MAX, TcpStream::connect(address)).await;
    let stream = connected
        .map_err(|_| ConnectError::TimedOut)?
        .and_then(|stream| {
            stream.set_nodelay(true)?;
            splice::keep_alive(&stream)?;
            Ok(stream)
        })
        .map_err(|error| ConnectError::from_io(&error))?;
    Ok(stream)
}
