//! Mutual TLS with fail-over between the servers of a cluster.
//!
//! Requests go to one server over one HTTP/2 connection until it fails, and then to another. The
//! connection is probed, because a server that lost power closes nothing: a dead connection is
//! detected within 1.5 s, even if it only has idle watches. [`timeouts`] has the limits. Nodes
//! leave a server that is only slow by [`steering`].
//!
//! A server has also failed if it answers 503, or 401: with a wrong clock it takes valid credentials
//! for expired ones.

mod connections;
mod connector;
mod overload;
mod probes;
mod route;
mod server_list;
mod steering;
mod timeouts;

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, Uri, uri::Scheme};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use kontiki_base::tls::{self, Identity, Roots};
pub use route::{Proxy, Route};
pub use server_list::{ServerList, Standing, Standings};
pub use steering::Steering;
use tokio_rustls::TlsConnector;

use self::{
    connections::Connections,
    connector::{Connector, Patience, Pool},
    timeouts::{AdaptiveTimeouts, LEVELS},
};
use crate::{Body, Client, client::NoRetries, failures::Failures, metrics::counted};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// How to connect to a cluster.
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    pub servers: ServerList,
    /// The CA of their certificates.
    pub roots: Roots,
    /// The client certificate.
    pub identity: Option<Identity>,
}

impl Client {
    /// A client over mutual TLS with fail-over.
    pub fn remote(options: ConnectOptions) -> Result<Client, tls::Error> {
        Client::remote_by(options, Route::default())
    }

    /// [`Client::remote`] with a given TLS configuration, for HTTP/2.
    pub fn remote_with(servers: ServerList, config: rustls::ClientConfig) -> Client {
        Client::new(FailOver::new(servers, config, Route::default()))
    }

    /// [`Client::remote`] over a route that may not support HTTP/2.
    pub fn remote_by(options: ConnectOptions, route: Route) -> Result<Client, tls::Error> {
        let protocols: &[&[u8]] = if route.is_direct() { &[b"h2"] } else { &[b"h2", b"http/1.1"] };
        let config = tls::client_config(&options.roots, options.identity.as_ref(), protocols)?;
        let config = route.configure(config);
        Ok(Client::new(FailOver::new(options.servers, config, route)))
    }

    /// [`Client::remote_with`] for a node that sends heartbeats. It waits for a server whose
    /// machine is alive, until the steering leaves that server. `recipients` get the first heartbeats.
    pub fn steered(
        servers: ServerList,
        recipients: Vec<String>,
        config: rustls::ClientConfig,
    ) -> (Client, Steering) {
        // The first watches are opened before the first heartbeat.
        let unheard = recipients.into_iter().map(|server| (server, Standing::Late));
        servers.set_standings(unheard.collect());
        let transport = FailOver::new(servers, config, Route::default());
        (Client::new(transport.clone()), Steering(transport))
    }
}

/// Sends each request to the current server, and to the others if it fails.
#[derive(Clone)]
struct FailOver {
    /// One connection pool per timeout level, because a pool's timeouts are fixed.
    pools: Arc<[Pool]>,
    /// The pool for servers that get this node's heartbeats.
    steered_pool: Arc<Pool>,
    connections: Arc<Connections>,
    timeouts: Arc<AdaptiveTimeouts>,
    servers: ServerList,
    route: Arc<Route>,
}

impl tower::Service<Request<Body>> for FailOver {
    type Response = Response<Incoming>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            if parts.extensions.get::<NoRetries>().is_some() {
                return this.send(&parts, &body).await;
            }
            overload::retry(parts.uri.path(), || this.send(&parts, &body)).await
        })
    }
}

impl FailOver {
    fn new(servers: ServerList, config: rustls::ClientConfig, route: Route) -> FailOver {
        let connector = Connector {
            tls: TlsConnector::from(Arc::new(config)),
            route: Arc::new(route),
            timeouts: Arc::new(AdaptiveTimeouts::new(servers.clone())),
            connections: Arc::default(),
            patience: Patience::Steered,
        };
        let pool =
            |level| Connector { patience: Patience::Level(level), ..connector.clone() }.pool();
        let pools = (0..LEVELS.len()).map(pool).collect();
        let steered_pool = Arc::new(connector.clone().pool());
        let Connector { route, timeouts, connections, .. } = connector;
        FailOver { pools, steered_pool, connections, timeouts, servers, route }
    }

    fn pool_for(&self, server: &str) -> &Pool {
        match self.servers.standing(server) {
            Some(_) => &self.steered_pool,
            None => &self.pools[self.timeouts.level()],
        }
    }

    async fn send(
        &self,
        parts: &http::request::Parts,
        body: &Bytes,
    ) -> Result<Response<Incoming>, BoxError> {
        let repeatable = matches!(parts.method, Method::GET | Method::HEAD);
        let mut failures = Failures::default();
        let mut unauthorized = None;
        let servers = self.servers.in_order();
        let last = servers.len().saturating_sub(1);
        for (attempt, server) in servers.into_iter().enumerate() {
            let pool = self.pool_for(&server);
            let request = addressed(parts, &server, &self.route, body.clone())?;
            match counted(&server, parts.method.clone(), pool.request(request)).await {
                Ok(response) if response.status() == StatusCode::UNAUTHORIZED => {
                    failures.add(&server, "unauthorized");
                    unauthorized = Some(response);
                }
                Ok(response) => {
                    if response.status() == StatusCode::SERVICE_UNAVAILABLE && attempt < last {
                        failures.add(&server, "not ready");
                        continue;
                    }
                    // A slow response of the first server must not undo a move.
                    if attempt > 0 {
                        self.servers.prefer(&server);
                    }
                    return Ok(response);
                }
                Err(error) => {
                    let never_sent = error.is_connect() || was_not_processed(&error);
                    failures.add_error(&server, &error);
                    if !never_sent && !repeatable {
                        // It may have been executed, so the caller decides. Later requests use the
                        // next server.
                        if attempt > 0 {
                            self.servers.prefer(&server);
                        }
                        self.servers.leave(&server);
                        return Err(failures.into());
                    }
                }
            }
        }
        unauthorized.ok_or_else(|| failures.into())
    }
}

/// Whether the error is a graceful HTTP/2 GOAWAY from the server, which means that the request was
/// not processed.
fn was_not_processed(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref::<h2::Error>()).is_some_and(|error| {
        error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
    })
}

fn addressed(
    parts: &http::request::Parts,
    server: &str,
    route: &Route,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, BoxError> {
    let mut uri = parts.uri.clone().into_parts();
    uri.scheme = Some(Scheme::HTTPS);
    uri.authority = Some(server.parse()?);
    let path = uri.path_and_query.as_ref().map_or("/", |path| path.as_str());
    if uri.path_and_query.is_none() || !route.path.is_empty() {
        uri.path_and_query = Some(format!("{}{path}", route.path).parse()?);
    }
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = Uri::from_parts(uri)?;
    *request.headers_mut() = parts.headers.clone();
    request.headers_mut().extend(route.headers.clone());
    Ok(request)
}
