//! Watches the objects and keeps what is served up to date.

use std::{error::Error, path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, EventRecorder, ListOptions};
use parking_lot::Mutex;

pub use crate::access_log::{Destination, LogFormat};
use crate::{
    access_log::AccessLog,
    acme::Challenges,
    body::Spool,
    budget::Budget,
    current::{Current, Exposure, Sources},
    drain::{Drain, ProxyTasks},
    handover::Handover,
    listeners::Listeners,
    named::{self, Names},
    observed::Objects,
    ports::{self, Ports},
    proxy::Proxy,
    referenced::LastCertificates,
    resolver::Resolver,
    usage::Usage,
};

/// How often an API server of an older release is asked again.
const OLD_SERVER_RETRY: Duration = Duration::from_secs(60);

/// Options of a node's Ingress.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The node's name, as its Node object has it.
    pub node_name: String,
    /// The port for HTTP; `None` disables it.
    pub http_port: Option<u16>,
    /// The port for HTTPS; `None` disables it.
    pub https_port: Option<u16>,
    /// Where requests are logged; `None` disables it.
    pub access_log: Option<Destination>,
    pub access_log_format: LogFormat,
    /// The bytes that all clients together may use; by default a quarter of the machine's memory.
    pub memory: Option<u64>,
    /// The directory for large request bodies that must be buffered before they are forwarded.
    pub spool_dir: Option<PathBuf>,
    /// Proxies in front whose `X-Forwarded` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// Load balancers whose connections begin with a PROXY protocol header.
    pub proxy_protocol_from: Vec<IpNet>,
    /// Whether Services of type ExternalName may be backends.
    pub external_names: bool,
    /// The DNS domain of Services.
    pub cluster_domain: String,
    /// Kontiki's non-default ports. User-supplied addresses may never reach these ports.
    pub own_ports: Vec<u16>,
    /// Keeps the ports open while the node restarts.
    pub handover: Handover,
    /// Keeps the connections open while the node restarts.
    pub drain: Drain,
}

/// The Ingress of a node.
pub struct Service {
    options: Options,
    client: Client,
    objects: Objects,
    usage: Arc<Usage>,
    certificates: LastCertificates,
}

impl Service {
    /// The Ingress of a node, which watches through `client`.
    pub fn new(options: Options, client: Client, objects: Objects) -> Service {
        Service {
            options,
            client,
            objects,
            usage: Arc::default(),
            certificates: LastCertificates::default(),
        }
    }

    /// Makes the service record in `usage` which endpoints have requests.
    pub fn recording(self, usage: Arc<Usage>) -> Service {
        Service { usage, ..self }
    }

    /// Starts the watches of a hollow agent, which serves nothing.
    pub async fn start_hollow(client: &Client, tasks: &Tasks) {
        let objects = Objects::default();
        objects.services.advance(1);
        objects.slices.advance(1);
        objects.nodes.advance(1);
        allowed(client).await;
        let sources = Sources::start(client, &objects, false, tasks).await;
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(TaskKind::logged("ingress"), async move {
            shutdown.cancelled().await;
            drop(sources);
        });
    }

    /// Runs until the tasks are stopped.
    pub async fn run(self, tasks: &Tasks) -> Result<(), Box<dyn Error + Send + Sync>> {
        let Options { http_port, https_port, .. } = self.options;
        if http_port.is_none() && https_port.is_none() {
            return Ok(());
        }
        // The proxy and its ports survive a restart of the watch loop, so the last routes are
        // served meanwhile.
        let (proxy, ports) = self.start_proxy(self.names(), tasks)?;
        let attempts = tasks.run_permanent("ingress", |attempt| {
            let watching = Box::pin(self.watch(proxy.clone(), ports.clone(), attempt));
            async move { Current::follow(&Mutex::new(watching.await)).await }
        });
        attempts.await;
        Ok(())
    }

    pub(crate) fn names(&self) -> Names {
        let Options { cluster_domain, own_ports, http_port, https_port, .. } = self.options.clone();
        let options = named::Options { cluster_domain, own_ports, http_port, https_port };
        Names::new(options, self.objects.clone(), self.usage.clone())
    }

    /// Starts a proxy that has no routes and no open port yet.
    pub(crate) fn start_proxy(
        &self,
        names: Names,
        tasks: &Tasks,
    ) -> Result<(Arc<Proxy>, Ports), Box<dyn Error + Send + Sync>> {
        let options = self.options.clone();
        let client = &self.client;
        let budget = Budget::new(options.memory);
        let proxy_tasks = ProxyTasks::new(options.drain, budget.clone(), tasks);
        let start_log =
            |destination| AccessLog::start(destination, options.access_log_format, &proxy_tasks);
        let spool_dir = options.spool_dir.and_then(|path| {
            let warn = |error: &_| {
                let path = path.display();
                tracing::warn!(
                    "large uploads without a length get 503: cannot open {path}: {error}"
                );
            };
            Spool::open_directory(&path).inspect_err(warn).ok()
        });
        let proxy = Arc::new(Proxy {
            routes: ArcSwap::default(),
            listeners: Listeners::new()?,
            names: Arc::new(names),
            challenges: Challenges::new(client.clone()),
            trusted: options.trusted_proxies,
            https_port: options.https_port,
            log: options.access_log.map(start_log).transpose()?,
            budget,
            spool: Spool::new(spool_dir),
            tasks: proxy_tasks.others.clone(),
        });
        let ports = ports::Options {
            http: options.http_port,
            https: options.https_port,
            proxy_protocol_from: options.proxy_protocol_from,
            handover: options.handover,
        };
        let ports = Ports::start(ports, &proxy, proxy_tasks, tasks);
        Ok((proxy, ports))
    }

    /// Starts the watches, and waits for the first lists.
    pub(crate) async fn watch(&self, proxy: Arc<Proxy>, ports: Ports, tasks: Tasks) -> Current {
        let tasks = &tasks;
        let Service { options, client, .. } = self;
        let objects = Objects {
            services: self.objects.services.scoped(tasks),
            slices: self.objects.slices.scoped(tasks),
            nodes: self.objects.nodes.scoped(tasks),
        };
        allowed(client).await;
        let sources = Sources::start(client, &objects, options.external_names, tasks).await;
        let changes = &sources.changes;
        let resolver = Resolver::new(
            client,
            changes,
            objects.slices.clone(),
            self.usage.clone(),
            self.certificates.clone(),
            tasks,
        );
        let events = EventRecorder::start(client.clone(), "ingress", &options.node_name, tasks);
        let exposure = Exposure::new(options.node_name.clone(), &objects, ports, events, changes);
        Current::new(sources, resolver, exposure, proxy, self.usage.clone())
    }
}

/// Waits until the API server lets nodes read Ingresses. Those of older releases do not.
async fn allowed(client: &Client) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let one = ListOptions { limit: Some(1), ..ListOptions::default() };
    let mut reported = false;
    loop {
        match client.list::<Ingress>(&one).await {
            Ok(_) => return,
            Err(error) if error.is_forbidden() => {
                if !reported {
                    tracing::info!("no Ingress is served until the API servers are updated");
                }
                reported = true;
                tokio::time::sleep(OLD_SERVER_RETRY).await;
            }
            Err(error) => backoff.failed("list Ingresses", error_chain(&error)).await,
        }
    }
}
