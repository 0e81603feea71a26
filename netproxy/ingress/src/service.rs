//! Watches the objects and keeps what is served up to date.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use ipnet::IpNet;
use k8s_openapi::api::{
    core::v1::Node,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::ingress;
use kontiki_base::{backoff::Backoff, errors::error_chain, tasks::Tasks};
use kontiki_client::{Client, EventRecorder, Informer, ListOptions, Store};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

pub use crate::access_log::Destination;
use crate::{
    access_log::AccessLog,
    certificates::Certificates,
    current::Current,
    handover::Handover,
    observed::{Changes, Objects},
    ports::{self, PortNumbers},
    proxy::Proxy,
    secrets::Secrets,
    usage::Usage,
};

/// How often idle connections to pods are looked through.
const IDLE_CHECK: Duration = Duration::from_secs(5);
/// How often an API server of an older release is asked again.
const OLD_SERVER_RETRY: Duration = Duration::from_secs(60);

/// Options of a node's Ingress.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's name, as its Node object has it.
    pub node_name: String,
    /// The port for HTTP; `None` disables it.
    pub http_port: Option<u16>,
    /// The port for HTTPS; `None` disables it.
    pub https_port: Option<u16>,
    /// Where requests are logged; `None` disables it.
    pub access_log: Option<Destination>,
    /// Proxies in front whose `X-Forwarded` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// Keeps the ports open while the node restarts.
    pub handover: Handover,
}

/// The Ingress of a node.
pub struct Service {
    options: Options,
    client: Client,
    objects: Objects,
    usage: Arc<Usage>,
}

fn is_labelled(node: Option<&Arc<Node>>) -> Option<bool> {
    let labels = node?.metadata.labels.as_ref();
    Some(labels.is_some_and(|labels| labels.contains_key(ingress::NODE_LABEL)))
}

impl Service {
    /// The Ingress of a node, which watches through `client`.
    pub fn new(options: Options, client: Client, objects: Objects) -> Service {
        Service { options, client, objects, usage: Arc::default() }
    }

    /// It records in `usage` which endpoints have requests.
    pub fn recording(self, usage: Arc<Usage>) -> Service {
        Service { usage, ..self }
    }

    /// Runs until the tasks are stopped.
    pub async fn run(self, tasks: &Tasks) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let Options { http_port, https_port, .. } = self.options;
        if http_port.is_none() && https_port.is_none() {
            return Ok(());
        }
        let certificates = Arc::new(Certificates::new()?);
        let log = self.options.access_log.clone();
        let proxy = Arc::new(Proxy {
            routes: ArcSwap::default(),
            trusted: self.options.trusted_proxies.clone(),
            https_port,
            log: log.map(|destination| AccessLog::start(destination, tasks)),
            tasks: tasks.clone(),
        });
        let open = watch::Sender::new(Vec::new());
        let numbers = PortNumbers { http: http_port, https: https_port };
        ports::serve(
            numbers,
            &proxy,
            &certificates,
            &open.subscribe(),
            &self.options.handover,
            tasks,
        )?;
        let follow = self.follow(proxy, certificates, open, tasks);
        tasks.shutdown().run_until_cancelled(follow).await;
        Ok(())
    }

    async fn follow(
        self,
        proxy: Arc<Proxy>,
        certificates: Arc<Certificates>,
        open: watch::Sender<Vec<u16>>,
        tasks: &Tasks,
    ) {
        allowed(&self.client).await;
        let all = ListOptions::default;
        let ingresses = Informer::start::<Ingress>(self.client.clone(), all(), tasks);
        let classes = Informer::start::<IngressClass>(self.client.clone(), all(), tasks);
        let changes = Arc::new(Changes::default());
        self.subscribe(&changes, &ingresses, &classes);
        ingresses.synced().await;
        classes.synced().await;
        self.objects.services.synced().await;
        self.objects.slices.synced().await;
        self.objects.nodes.synced().await;
        let wake = changes.clone();
        let secrets = Secrets::new(self.client.clone(), tasks.clone(), move || wake.plan());
        let ports = self.options.http_port.into_iter().chain(self.options.https_port).collect();
        let node = self.options.node_name;
        let events = EventRecorder::start(self.client, "ingress", &node, tasks);
        self.usage.advance(0);
        let mut current = Current {
            node,
            objects: self.objects,
            ingresses,
            classes,
            changes: changes.clone(),
            secrets,
            events,
            read: BTreeMap::new(),
            named: BTreeSet::new(),
            backends: HashMap::new(),
            usage: self.usage,
            metrics: HashMap::new(),
            proxy,
            certificates,
            ports,
            open,
            handover: self.options.handover,
        };
        changes.plan();
        let mut idle_check = interval(IDLE_CHECK);
        idle_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! { biased;
                () = changes.changed.notified() => {
                    let pending = std::mem::take(&mut *changes.pending.lock());
                    current.update(&pending);
                    current.usage.advance(pending.revision);
                }
                _ = idle_check.tick() => {
                    current.close_idle();
                }
            }
        }
    }

    fn subscribe(
        &self,
        changes: &Arc<Changes>,
        ingresses: &Store<Ingress>,
        classes: &Store<IngressClass>,
    ) {
        let wake = changes.clone();
        ingresses.on_change(move |_| wake.plan());
        let wake = changes.clone();
        classes.on_change(move |_| wake.plan());
        let wake = changes.clone();
        self.objects.services.on_change(move |change| {
            wake.pending.lock().services.insert(change.key.clone());
            wake.changed.notify_one();
        });
        let wake = changes.clone();
        self.objects.slices.on_change(move |change| {
            wake.set_slice(&change.key, change.old.as_deref(), change.new.as_ref());
        });
        let wake = changes.clone();
        self.objects.nodes.on_change(move |change| {
            // Nodes often report their status, but their labels rarely change.
            if is_labelled(change.old.as_ref()) != is_labelled(change.new.as_ref()) {
                wake.plan();
            }
        });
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
