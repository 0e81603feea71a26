//! The API server: opened on a store, serving sockets and callers in this process.

mod port;

use std::{
    collections::BTreeSet,
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{Request, Response};
use jiff::Timestamp;
use kontiki_access::{
    audit,
    authn::{self, Authenticator, KeyError, service_account::TokenKeys},
    authz::{Authorizer, Mode},
    flowcontrol::FlowControl,
};
use kontiki_api::{Catalogue, user::UserInfo};
use kontiki_base::{
    https::{self, Limits},
    open_files,
    tasks::{TaskKind, Tasks},
    tls::{self, Trust},
    ttl_cache::TtlCache,
};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
};

pub use self::port::{Caller, Gateway, GatewayBody};
use self::port::{Port, handle};
use crate::{
    admission, aggregation, bootstrap,
    cache::{Caches, reflector},
    compaction,
    conversion_webhooks::Converters,
    dial::Dialer,
    extension::DynExtension,
    metrics::parts::Part,
    node_usage::NodeUsages,
    options::Options,
    overload::Overload,
    quota::Quotas,
    request_context::Source,
    response::{Body, BodyError},
    server_state::ServerState,
    storage::{Storage, backend::Backend},
    streams::Streams,
    sync,
    tunnels::Tunnels,
    webhook_client::Network,
};

const ACCEPT: TaskKind = TaskKind::vital("API listener");
const CONNECTION: TaskKind = TaskKind::logged("API connection");
const FEED: TaskKind = TaskKind::vital("watch cache");
const BOOTSTRAP: TaskKind = TaskKind::vital("API bootstrap");

/// The maximum number of connections. The limit is lowered if necessary, to leave a third of the
/// file descriptors for the store, other ports and connections to kubelets.
const CONNECTIONS_MAX: usize = 100_000;
/// The maximum number of connections to a component's metrics port.
const SCRAPERS_MAX: usize = 64;
/// The number of callers whose last mode of impersonation is remembered.
const IMPERSONATORS_MAX: usize = 10_000;

/// An error while the API server starts.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The service account key is not usable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The authentication config file contradicts other settings.
    #[error("--authentication-config: {0}")]
    Authentication(String),
    /// The admission plugin flags are invalid.
    #[error(transparent)]
    Admission(#[from] admission::PluginError),
    /// The audit log cannot be written.
    #[error("cannot open the audit log")]
    Audit(#[source] std::io::Error),
    /// The identity for kubelets is not usable.
    #[error("cannot set up the TLS client for kubelets")]
    Kubelets(#[from] tls::Error),
}

/// An API server. Cheap to clone.
#[derive(Clone)]
pub struct ApiServer {
    state: Arc<ServerState>,
    /// CA of client certificates.
    client_roots: Trust,
    gateway: Arc<OnceLock<Box<dyn Gateway>>>,
}

impl ApiServer {
    /// Opens an API server on a store. `/livez` is served at once, everything else when the caches
    /// are filled.
    pub fn new(
        options: Options,
        store: kontiki_raft::Store,
        tasks: &Tasks,
    ) -> Result<ApiServer, Error> {
        ApiServer::on_backend(options, Arc::new(store), tasks)
    }

    /// Opens an API server on any [`Backend`].
    pub fn on_backend(
        options: Options,
        backend: Arc<dyn Backend>,
        tasks: &Tasks,
    ) -> Result<ApiServer, Error> {
        let storage = Arc::new(Storage::new(backend.clone(), &options.prefix));
        let catalogue = Arc::new(Catalogue::builtin());
        let caches = Arc::new(Caches::new(&catalogue, storage.keys(), &options.switches));
        let (enable, disable) =
            (&options.enable_admission_plugins, &options.disable_admission_plugins);
        let admission = admission::Chain::select(enable, disable, &options.admission)?;
        let log = options.audit.clone().map(|options| audit::Log::open(options, tasks));
        let client_roots = options.kubelet_client.trust(&options.cluster_roots)?;
        let tunnels = Arc::new(Tunnels::new(options.is_worker, caches.clone(), tasks));
        let dialer = Dialer::new(&options.cluster_roots, &options.kubelet_client, tunnels, tasks)?;
        let dialer = dialer.with_generation(move || backend.generation());
        let network = Network { caches: caches.clone(), dialer: Arc::new(dialer) };
        let state = Arc::new(ServerState {
            started: Timestamp::now(),
            audit: log.transpose().map_err(Error::Audit)?.map(Arc::new),
            quotas: Quotas::new(admission.charges_quotas(), caches.clone(), storage.clone()),
            admission,
            authenticator: Authenticator::new(authentication(&options))?,
            authorizer: Authorizer::new(options.authorization_modes.clone()),
            aggregated: aggregation::Servers::default(),
            dialer: network.dialer.clone(),
            converters: Arc::new(Converters::new(network)),
            node_usages: NodeUsages::default(),
            streams: Streams::new(tasks),
            extensions: parking_lot::RwLock::default(),
            ready: watch::Sender::new(false),
            policy_compiler: parking_lot::Mutex::default(),
            policy_compiled: watch::Sender::new(0),
            flow_control: options
                .priority_and_fairness
                .then(|| FlowControl::new(options.max_mutating_inflight + options.max_inflight)),
            overload: Arc::new(Overload::new()),
            impersonation_verbs: TtlCache::new(IMPERSONATORS_MAX),
            mutating_inflight: inflight_limit(options.max_mutating_inflight),
            inflight: inflight_limit(options.max_inflight),
            shutdown: tasks.shutdown(),
            catalogue,
            storage,
            caches,
            options,
        });
        state.authenticator.start(tasks).map_err(|why| Error::Authentication(why.to_string()))?;
        let (caches, storage) = (state.caches.clone(), state.storage.clone());
        tasks.spawn_infallible(FEED, reflector::run(caches, storage, tasks.shutdown()));
        compaction::start(&state, tasks);
        if let Some(file) = state.options.authorization_file.clone() {
            state.authorizer.follow(file, tasks);
        }
        sync::start(&state, tasks);
        tasks.spawn_infallible(BOOTSTRAP, bootstrap::run(state.clone(), tasks.shutdown()));
        Ok(ApiServer { state, client_roots, gateway: Arc::default() })
    }

    /// Makes this server slow its clients down also when only the leader is overloaded, and not for
    /// a disk or a machine that is merely slow.
    pub fn start_judging_overload(&self, store: &kontiki_raft::Store, tasks: &Tasks) {
        self.state.overload.start(store, tasks);
    }

    /// Makes this server slow its clients down also while many Jobs `wait` for their controller.
    pub fn count_job_wait(&self, wait: impl Fn() -> std::time::Duration + Send + Sync + 'static) {
        self.state.overload.count_job_wait(Box::new(wait));
    }

    /// The keys of service account tokens.
    pub fn token_keys(&self) -> TokenKeys {
        self.state.authenticator.tokens.clone()
    }

    /// Returns the watch caches, so that other server components can read objects without their own
    /// informers.
    pub fn caches(&self) -> Arc<Caches> {
        self.state.caches.clone()
    }

    /// Returns the server's state, for work that calls kubelets outside of a request.
    pub fn state(&self) -> Arc<ServerState> {
        self.state.clone()
    }

    /// Number of upgraded connections, such as `exec`.
    pub fn open_streams(&self) -> usize {
        self.state.streams.count()
    }

    /// Returns a function that gives the names of the Nodes in the cache.
    pub fn node_names(&self) -> impl Fn() -> BTreeSet<String> + Send + use<> {
        let caches = self.state.caches.clone();
        move || {
            caches.in_namespace("", "nodes", "").iter().map(|node| node.name().to_owned()).collect()
        }
    }

    /// Returns the agents that have a tunnel to this server.
    pub fn agents(&self) -> &kontiki_tunnel::server::Agents {
        self.state.dialer.tunnels().agents()
    }

    /// Number of tunnels that agents keep open to this server.
    pub fn tunnels(&self) -> watch::Receiver<usize> {
        self.state.dialer.tunnels().count()
    }

    /// Adds endpoints below a path prefix such as `/kontiki/v1/`. The longest prefix that matches
    /// is used.
    pub fn extend(&self, prefix: &str, extension: Arc<dyn DynExtension>) {
        let mut extensions = self.state.extensions.write();
        let at = extensions.partition_point(|(other, _)| other.len() >= prefix.len());
        extensions.insert(at, (prefix.to_owned(), extension));
    }

    /// Serves another protocol on the API's port. There is at most one.
    pub fn set_gateway(&self, gateway: Box<dyn Gateway>) {
        assert!(self.gateway.set(gateway).is_ok(), "the API server has a gateway already");
    }

    /// True once everything is served.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.state.ready.subscribe()
    }

    /// Changes when the access policy has been compiled from the RBAC objects.
    pub fn policy_compiled(&self) -> watch::Receiver<u64> {
        self.state.policy_compiled.subscribe()
    }

    /// The names of CustomResourceDefinitions that have had objects since this server started.
    pub fn used_definitions(&self) -> watch::Receiver<BTreeSet<String>> {
        self.state.caches.used_definitions()
    }

    /// The server as a `tower::Service` for callers in this process, which act as `user`.
    pub fn in_process(&self, user: UserInfo) -> InProcess {
        InProcess { state: self.state.clone(), user: Arc::new(user) }
    }

    /// Returns an in-process connection for a component of the server, which must not depend on
    /// authorization webhooks.
    pub fn for_component(&self, user: UserInfo) -> InProcess {
        InProcess { state: self.state.clone(), user: self.state.authorizer.component(user) }
    }

    /// Serves a listener until the tasks are stopped.
    pub fn serve(&self, listener: TcpListener, config: tls::Acceptor, tasks: &Tasks) {
        // Connections may use two thirds of the file descriptors, because each node has two
        // connections.
        let limits = Limits::new(CONNECTION, 2 * open_files::share(3, CONNECTIONS_MAX / 2));
        self.listen(None, limits, listener, config, tasks);
    }

    /// Serves a component's own port. It has only the health checks and `/metrics`, which returns
    /// the same as `/metrics/PART` on the API port.
    pub fn serve_metrics(
        &self,
        part: &'static str,
        listener: TcpListener,
        config: tls::Acceptor,
        tasks: &Tasks,
    ) {
        let limits = Limits::new(CONNECTION, SCRAPERS_MAX);
        self.listen(Some(Part(part)), limits, listener, config, tasks);
    }

    fn listen(
        &self,
        part: Option<Part>,
        limits: Limits,
        listener: TcpListener,
        config: tls::Acceptor,
        tasks: &Tasks,
    ) {
        let port = Port {
            part,
            state: self.state.clone(),
            client_roots: self.client_roots.clone(),
            gateway: self.gateway.clone(),
        };
        let service = https::Service::new(https::Options::new(limits), Arc::new(port));
        let service = service.closing_untrusted(self.client_roots.clone());
        tasks.spawn_infallible(ACCEPT, service.run(listener, config, tasks.clone()));
    }
}

/// A limit of concurrent requests; 0 is unlimited, as upstream.
fn inflight_limit(number: usize) -> Option<Arc<Semaphore>> {
    (number > 0).then(|| Arc::new(Semaphore::new(number)))
}

/// The API server for callers in this process: the whole pipeline except authentication.
#[derive(Clone)]
pub struct InProcess {
    state: Arc<ServerState>,
    user: Arc<UserInfo>,
}

impl<B> tower::Service<Request<B>> for InProcess
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let source = Source::InProcess { user: self.user.clone() };
        let state = self.state.clone();
        Box::pin(async move { Ok(handle(state, source, request).await) })
    }
}

fn authentication(options: &Options) -> authn::Settings<'_> {
    authn::Settings {
        service_account_key: &options.service_account_key,
        service_account_issuer: &options.service_account_issuer,
        service_accounts: options.service_accounts.clone(),
        static_tokens: options.static_tokens.clone(),
        oidc: options.oidc.clone(),
        config: options.authentication_config.clone(),
        webhook: options.token_webhook.clone(),
        // With AlwaysAllow an anonymous user could do everything, so anonymous requests are off, as
        // upstream.
        anonymous: options.anonymous_auth
            && !options.authorization_modes.contains(&Mode::AlwaysAllow),
        client_roots: options.kubelet_client.trust(&options.cluster_roots).ok(),
    }
}
