//! Connections to kubelets, pods and endpoints of services: the one place that opens them.
//!
//! A connection is opened from this machine or through an agent ([`Tunnels`]); TLS is between this
//! server and the destination either way. Kubelets are called with mutual TLS under the cluster's
//! CA; certificates of pods are not verified, as upstream. Servers that users name are verified by
//! the CA bundle that comes with the name ([`NamedTls`]).

mod attempts;
mod trust;

use std::{iter, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use http::{HeaderMap, HeaderName, Request, Response, header};
use http_body_util::BodyExt;
use kontiki_api::generation;
use kontiki_base::{
    CancellationToken, http1, splice,
    tasks::{TaskKind, Tasks},
    tls,
};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use self::attempts::Failure;
pub use self::trust::{NamedTls, TlsConfigError, Trust, client_config, go_error};
pub use crate::tunnels::Location;
use crate::{
    metrics,
    response::{Body, BodyError},
    tunnels::{Route, Tunnel, Tunnels},
};

const CONNECTION: TaskKind = TaskKind::logged("outgoing connection");
/// Timeout for TCP and TLS.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// How a connection is secured.
#[derive(Clone, Debug)]
pub enum Security {
    Plain,
    /// TLS without verification of the certificate.
    Unverified,
    /// TLS under the cluster's CA, with the API server's own certificate.
    Kubelet,
    /// TLS towards a server with a name and authorities of its own.
    Named(NamedTls),
}

/// An address to connect to.
#[derive(Clone, Debug)]
pub struct DialTarget {
    pub address: SocketAddr,
    pub security: Security,
    pub location: Location,
    /// Other endpoints of the same Service, in case this one cannot be connected to.
    pub alternatives: Vec<(SocketAddr, Location)>,
}

impl DialTarget {
    /// A target without alternatives.
    pub fn new(address: SocketAddr, security: Security, location: Location) -> DialTarget {
        DialTarget { address, security, location, alternatives: Vec::new() }
    }

    /// Creates a target for the first endpoint, with the others as alternatives. Returns `None` if
    /// `endpoints` is empty.
    pub fn any_of(
        mut endpoints: Vec<(SocketAddr, Location)>,
        security: Security,
    ) -> Option<DialTarget> {
        if endpoints.is_empty() {
            return None;
        }
        let (address, location) = endpoints.remove(0);
        Some(DialTarget { address, security, location, alternatives: endpoints })
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if matches!(self.security, Security::Plain) { "http" } else { "https" }
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("dial tcp {address}: {reason}")]
    Connect {
        address: SocketAddr,
        /// The reason, worded as Go does.
        reason: String,
    },
    /// The TLS handshake failed.
    #[error("{}", go_error(.0))]
    Tls(std::io::Error),
    /// There was no valid response.
    #[error("{0}")]
    Http(#[from] hyper::Error),
    /// The request is invalid.
    #[error("{0}")]
    Request(#[from] http::Error),
    #[error("the server is shutting down")]
    ShutDown,
}

pub struct Dialer {
    kubelets: TlsConnector,
    pods: TlsConnector,
    tunnels: Arc<Tunnels>,
    tasks: Tasks,
    generation: Option<Box<dyn Fn() -> u64 + Send + Sync>>,
}

/// A stream of bytes in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}
pub type Stream = Box<dyn Connection>;

impl Dialer {
    /// A dialer with the API server's own identity.
    pub fn new(
        roots: &tls::Roots,
        identity: &tls::Credentials,
        tunnels: Arc<Tunnels>,
        tasks: &Tasks,
    ) -> Result<Dialer, tls::Error> {
        let kubelets = tls::renewable_client_config(roots, identity, &[b"http/1.1"])?;
        let mut pods = tls::insecure::client_config()?;
        pods.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Dialer {
            kubelets: TlsConnector::from(Arc::new(kubelets)),
            pods: TlsConnector::from(Arc::new(pods)),
            tunnels,
            tasks: tasks.child_on_this_runtime(),
            generation: None,
        })
    }

    /// Sends this [generation] with each request to a kubelet.
    pub fn with_generation(self, generation: impl Fn() -> u64 + Send + Sync + 'static) -> Dialer {
        Dialer { generation: Some(Box::new(generation)), ..self }
    }

    pub fn tunnels(&self) -> &Arc<Tunnels> {
        &self.tunnels
    }

    /// Whether a connection to a location is likely to succeed now.
    pub fn reaches(&self, location: &Location) -> bool {
        match location {
            Location::External => true,
            Location::Node(node) | Location::Pod { node } => self.tunnels.reaches(node),
        }
    }

    /// Opens a connection without TLS, whatever the target's security is, and returns it with its
    /// endpoint. The caller limits the time.
    pub async fn open(&self, target: &DialTarget) -> Result<(Stream, SocketAddr), Error> {
        let alternatives =
            target.alternatives.iter().map(|(address, location)| (*address, location));
        let endpoints = iter::once((target.address, &target.location)).chain(alternatives);
        let routes = endpoints.map(|(address, location)| (address, self.tunnels.routes(location)));
        attempts::first(attempts::in_order(routes), open_by).await
    }

    async fn connect(&self, target: &DialTarget) -> Result<Stream, Error> {
        let (stream, address) = self.open(target).await?;
        let by_address = || ServerName::from(address.ip());
        let (connector, name) = match &target.security {
            Security::Plain => return Ok(stream),
            Security::Unverified => (&self.pods, by_address()),
            Security::Kubelet => (&self.kubelets, by_address()),
            Security::Named(tls) => (&tls.connector, tls.name.clone()),
        };
        Ok(Box::new(connector.connect(name, stream).await.map_err(Error::Tls)?))
    }

    /// Runs a connection until it ends or the server stops. It runs on the threads of requests, also
    /// if a controller has opened it: others use it later, and must not wait for busy controllers.
    pub fn drive(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.shutdown();
        self.tasks.spawn_infallible(CONNECTION, async move {
            stop.run_until_cancelled(connection).await;
        });
    }

    /// Runs `connecting` where [`Dialer::drive`] does, because a socket is polled by the threads that
    /// have made it. Dropping the returned future ends the attempt.
    pub(crate) async fn open_shared<T: Send + 'static>(
        &self,
        connecting: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        let (mut sender, receiver) = oneshot::channel();
        self.drive(async move {
            tokio::select! { biased;
                () = sender.closed() => {}
                connection = connecting => drop(sender.send(connection)),
            }
        });
        receiver.await.map_err(|_| Error::ShutDown)
    }

    /// Sends a request over a new connection, and returns when the response headers arrive. The
    /// response body owns the connection, unless a protocol upgrade hands it to the caller.
    pub async fn send<B>(
        &self,
        target: &DialTarget,
        mut request: Request<B>,
    ) -> Result<Response<Body>, Error>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BodyError>,
    {
        if let (Security::Kubelet, Some(own)) = (&target.security, &self.generation) {
            request.headers_mut().insert(generation::HEADER, own().into());
        }
        let connected = timeout(CONNECT_MAX, self.connect(target)).await;
        let stream = connected.unwrap_or_else(|_| {
            Err(Error::Connect { address: target.address, reason: "i/o timeout".to_owned() })
        })?;
        let stop = self.tasks.shutdown();
        let response = stop.run_until_cancelled(http1::send_once(stream, request)).await;
        Ok(response.ok_or(Error::ShutDown)??.map(|body| until_shutdown(body, stop)))
    }
}

/// Aborts a response body at shutdown, because a followed log or a watch never ends and would keep
/// the server from stopping. The body fails instead of ending, so that the client does not consider
/// it complete.
fn until_shutdown(body: http1::ResponseBody, stop: CancellationToken) -> Body {
    Body::stream(stream::try_unfold(
        (body.into_data_stream(), stop),
        |(mut data, stop)| async move {
            let next = stop.run_until_cancelled(data.try_next()).await.ok_or(Error::ShutDown)??;
            Ok(next.map(|bytes| (bytes, (data, stop))))
        },
    ))
}

async fn open_by(address: SocketAddr, route: Route<Arc<Tunnel>>) -> Result<Stream, Failure> {
    let (name, opened) = match route {
        Route::Direct => ("direct", open_directly(address).await),
        Route::Agent(agent) => {
            let opened = agent.connect(address).await;
            let boxed = opened.map(|stream| Box::new(stream) as Stream);
            ("agent", boxed.map_err(|failure| Failure::from_agent(&failure)))
        }
    };
    let result = if opened.is_ok() { "connected" } else { "failed" };
    metrics::DIALS.with_label_values(&[name, result]).inc();
    opened
}

async fn open_directly(address: SocketAddr) -> Result<Stream, Failure> {
    let connected = timeout(CONNECT_MAX, TcpStream::connect(address)).await;
    let timed_out = |_| Failure { reason: "i/o timeout".to_owned(), is_final: false };
    let stream = connected.map_err(timed_out)?.map_err(|error| Failure::from_io(&error))?;
    let set_up = stream.set_nodelay(true).and_then(|()| splice::keep_alive(&stream));
    set_up.map_err(|error| Failure::from_io(&error))?;
    Ok(Box::new(stream))
}

/// Headers without credentials and impersonation.
pub fn without_credentials(headers: &HeaderMap) -> HeaderMap {
    let mut passed = headers.clone();
    passed.remove(header::AUTHORIZATION);
    // Kubelets rely on the removal of these headers, because a header with this prefix grants
    // access to their image archives.
    let impersonation: Vec<_> =
        passed.keys().filter(|name| name.as_str().starts_with("impersonate-")).cloned().collect();
    for name in impersonation {
        passed.remove(name);
    }
    passed
}

/// The hop-by-hop headers.
const HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Removes the headers that are for one connection only.
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named {
        headers.remove(name);
    }
    for name in HOP {
        headers.remove(name);
    }
}
