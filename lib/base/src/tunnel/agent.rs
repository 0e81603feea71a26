//! The agent's side: keeps a tunnel open to every API server.
//!
//! A lost tunnel is opened again with a growing delay. Before the node's certificate expires the
//! next tunnel is opened with the renewed one; connections through the old one go on until they
//! end. The server notices a lost agent by its pings, the agent a lost server by TCP keep-alive.

use std::{
    collections::BTreeMap, convert::Infallible, net::SocketAddr, pin::pin, sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Empty;
use hyper::{body::Incoming, server::conn::http2, service::service_fn, upgrade::Upgraded};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::{ServerName, UnixTime};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use super::{
    ConnectError, Destinations, PATH, PROTOCOL, STREAM_WINDOW_BYTES, STREAMS_MAX,
    TUNNEL_WINDOW_BYTES,
};
use crate::{
    backoff::Backoff,
    errors::error_chain,
    http1::send_once,
    splice,
    tasks::{TaskKind, Tasks},
    tls::{self, Credentials, Roots, peer::Validity},
};

const SERVER: TaskKind = TaskKind::logged("tunnels to a server");
const TUNNEL: TaskKind = TaskKind::logged("tunnel");
const CONNECTION: TaskKind = TaskKind::logged("connection through a tunnel");

/// Servers that get a tunnel; clusters have at most seven.
const SERVERS_MAX: usize = 16;
/// Time limit of TCP, TLS and the upgrade.
const OPEN_MAX: Duration = Duration::from_secs(10);
/// Delays between attempts.
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Delay after a server of an earlier release, which has no tunnels, has answered.
const RETRY_UNSUPPORTED: Duration = Duration::from_secs(60);
/// Time limit of a connection to a pod: one lost packet is sent again after a second.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Idle time after which a connection is closed: the kubelet's limit of streams.
const IDLE_MAX: Duration = Duration::from_secs(4 * 3600);
/// How long a server may take to close a tunnel when the agent stops.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long before the certificate expires the next tunnel is opened.
const RENEW_BEFORE: Duration = Duration::from_secs(120);
/// Shortest time between two tunnels, should the certificate not have been renewed.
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
    destinations: Arc<Destinations>,
}

/// Why there is no tunnel.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("no answer within {OPEN_MAX:?}")]
    TimedOut,
    #[error("{0:?} is not HOST:PORT")]
    Address(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("the server answered {0}")]
    Refused(StatusCode),
}

impl Error {
    /// Whether the server has no tunnels at all.
    fn is_unsupported(&self) -> bool {
        match self {
            // Servers that are starting answer 503, full ones 429, those with a wrong clock 401.
            Error::Refused(StatusCode::TOO_MANY_REQUESTS | StatusCode::UNAUTHORIZED) => false,
            Error::Refused(status) => status.is_client_error(),
            _ => false,
        }
    }
}

impl Service {
    /// A service without tunnels yet.
    pub fn new(options: Options) -> Result<Service, tls::Error> {
        let config =
            tls::renewable_client_config(&options.roots, &options.credentials, &[b"http/1.1"])?;
        Ok(Service {
            tls: TlsConnector::from(Arc::new(config)),
            credentials: options.credentials,
            destinations: Arc::new(options.destinations),
        })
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
                    let keeping = this.clone().keep(server, stop.clone(), tasks.clone());
                    tasks.spawn_infallible(SERVER, keeping);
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
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        // The tunnel with the previous certificate, used until there is the next.
        let mut previous: Option<CancellationToken> = None;
        loop {
            let opening = timeout(OPEN_MAX, self.open(&server));
            let Some(opened) = stop.run_until_cancelled(opening).await else { return };
            let delay = match opened.unwrap_or(Err(Error::TimedOut)) {
                Ok(upgraded) => {
                    let retire = stop.child_token();
                    let serving = self.clone().serve(upgraded, retire.clone(), tasks.clone());
                    let tunnel = tasks.spawn_infallible(TUNNEL, serving);
                    if let Some(previous) = previous.take() {
                        previous.cancel();
                    }
                    backoff.reset();
                    tokio::select! { biased;
                        () = stop.cancelled() => return,
                        _ = tunnel => sleep(backoff.next_delay()),
                        () = sleep(self.renew_after(UnixTime::now())) => {
                            previous = Some(retire);
                            continue;
                        }
                    }
                }
                Err(error) if error.is_unsupported() => {
                    tracing::debug!(server, "no tunnel: {error}");
                    sleep(Backoff::new(RETRY_UNSUPPORTED, RETRY_UNSUPPORTED).next_delay())
                }
                Err(error) => {
                    backoff.failed(format!("open a tunnel to {server}"), error_chain(&error))
                }
            };
            if stop.run_until_cancelled(delay).await.is_none() {
                return;
            }
        }
    }

    /// When to open the next tunnel.
    fn renew_after(&self, now: UnixTime) -> Duration {
        let chain = tls::certificates(&self.credentials.identity().chain_pem).unwrap_or_default();
        let validity = chain.first().and_then(|leaf| Validity::from_certificate(leaf));
        let end = validity.map_or(0, |validity| validity.not_after.as_secs());
        let left = Duration::from_secs(end.saturating_sub(now.as_secs()));
        left.saturating_sub(RENEW_BEFORE).max(RENEW_MIN)
    }

    async fn open(&self, server: &str) -> Result<Upgraded, Error> {
        let (host, _) = server.rsplit_once(':').ok_or_else(|| Error::Address(server.to_owned()))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name =
            ServerName::try_from(host.to_owned()).map_err(|_| Error::Address(server.to_owned()))?;
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        splice::keep_alive(&stream)?;
        let stream = self.tls.connect(name, stream).await?;
        let request = Request::get(PATH)
            .header(header::HOST, server)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, PROTOCOL)
            .body(Empty::<Bytes>::new())
            .map_err(|_| Error::Address(server.to_owned()))?;
        let response = send_once(stream, request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(Error::Refused(response.status()));
        }
        Ok(hyper::upgrade::on(response).await?)
    }

    /// Serves the connections through a tunnel until it is lost or retired.
    async fn serve(self: Arc<Self>, tunnel: Upgraded, retire: CancellationToken, tasks: Tasks) {
        let shutdown = tasks.shutdown();
        let service = service_fn(move |request| {
            let (destinations, tasks) = (self.destinations.clone(), tasks.clone());
            async move { Ok::<_, Infallible>(connect(&destinations, request, &tasks).await) }
        });
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_without_tunnels_are_left_alone_for_long() {
        for (code, is_long) in [(401, false), (403, true), (404, true), (429, false), (503, false)]
        {
            let error = Error::Refused(StatusCode::from_u16(code).unwrap());
            assert_eq!(error.is_unsupported(), is_long, "{code}");
        }
    }
}
