//! What a node serves now: routes, endpoints and certificates, from the observed objects.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::Secret,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::ingress;
use kontiki_client::{EventRecorder, EventType, ObjectKey, Regarding, Store};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use crate::{
    backend::Backend,
    certificates::{self, Certificates},
    endpoints,
    handover::Handover,
    live_target::LiveTarget,
    metrics::{self, Labels, Requests},
    observed::{Changes, Objects, Pending},
    plan::{self, BackendKey, Plan},
    ports::holders,
    proxy::Proxy,
    secrets::Secrets,
    usage::Usage,
};

/// A Secret with what was read from it.
pub(crate) struct ReadSecret {
    secret: Arc<Secret>,
    certificate: Option<Arc<CertifiedKey>>,
}

/// What is served now.
pub(crate) struct Current {
    pub(crate) node: String,
    pub(crate) objects: Objects,
    pub(crate) ingresses: Store<Ingress>,
    pub(crate) classes: Store<IngressClass>,
    pub(crate) changes: Arc<Changes>,
    pub(crate) secrets: Secrets,
    pub(crate) events: EventRecorder,
    pub(crate) read: BTreeMap<ObjectKey, ReadSecret>,
    /// Services that rules name, whether they exist or not, and those that hold a port.
    pub(crate) named: BTreeSet<ObjectKey>,
    pub(crate) backends: HashMap<BackendKey, Arc<Backend>>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) metrics: HashMap<Labels, Arc<Requests>>,
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) certificates: Arc<Certificates>,
    /// The ports of the options, and those of them that are served.
    pub(crate) ports: Vec<u16>,
    pub(crate) open: watch::Sender<Vec<u16>>,
    pub(crate) handover: Handover,
}

impl Current {
    /// Follows changes.
    pub(crate) fn update(&mut self, pending: &Pending) {
        let matters = |key| {
            let may_hold = || {
                self.objects.services.get(key).is_some_and(|one| holders::has_node_addresses(&one))
            };
            self.named.contains(key) || !self.named.is_empty() && may_hold()
        };
        if pending.plan || pending.services.iter().any(matters) {
            return self.update_all();
        }
        let changed =
            self.backends.iter().filter(|(key, _)| pending.endpoints.contains(&key.service));
        for (key, backend) in changed {
            self.update_backend(key, backend);
        }
    }

    fn update_backend(&self, key: &BackendKey, backend: &Backend) {
        let addresses = endpoints::addresses(&self.changes.slices(&key.service), &key.port);
        self.usage.add(&backend.update(&addresses));
    }

    /// Closes connections to pods that are not needed any more.
    pub(crate) fn close_idle(&self) {
        self.backends.values().for_each(|backend| backend.close_idle());
        self.usage.forget_unused();
    }

    fn update_all(&mut self) {
        let nodes = self.objects.nodes.list();
        let serving = ingress::serving_nodes(nodes.iter().map(|node| &**node));
        let plan = if serving.contains(self.node.as_str()) {
            plan::plan(self.ingresses.list(), &self.classes.list(), |key| {
                self.objects.services.get(key)
            })
        } else {
            Plan::default()
        };
        self.secrets.watch(&plan.secrets());
        // One node reports for all.
        let reports = serving.first().is_some_and(|first| *first == self.node);
        self.update_certificates(&plan, reports);
        let names = plan.routes.targets().map(|target| {
            ObjectKey::new(target.ingress.namespace.as_str(), target.service.as_str())
        });
        self.named = names.collect();
        let free = self.free_ports(&plan, reports);
        let old = std::mem::take(&mut self.backends);
        let routes = plan.routes.map(|target| {
            let backend = target.backend.as_ref().map(|key| {
                let new = || {
                    old.get(key).cloned().unwrap_or_else(|| Arc::new(Backend::new(key.protocol)))
                };
                self.backends.entry(key.clone()).or_insert_with(new).clone()
            });
            let labels = Labels::for_target(&target);
            let known = self.metrics.entry(labels.clone());
            let metrics = known.or_insert_with(|| Arc::new(Requests::new(labels))).clone();
            Arc::new(LiveTarget { target, backend, metrics })
        });
        for (key, backend) in &self.backends {
            self.update_backend(key, backend);
        }
        self.proxy.routes.store(Arc::new(routes));
        self.metrics.retain(|_, metrics| Arc::strong_count(metrics) > 1);
        self.handover.retain(&free);
        // Clients that come before the certificates would get a self-signed one.
        if !self.open.borrow().is_empty() || self.secrets.are_answered() {
            self.open.send_if_modified(|known| std::mem::replace(known, free.clone()) != free);
        }
    }

    /// The ports to serve: none without routes, and none that a Service holds.
    fn free_ports(&mut self, plan: &Plan, reports: bool) -> Vec<u16> {
        if plan.routes.is_empty() {
            return Vec::new();
        }
        let (services, mut free) = (self.objects.services.list(), Vec::new());
        for &port in &self.ports {
            let Some(holder) = services.iter().find(|one| holders::holds(one, port, plan.since))
            else {
                free.push(port);
                continue;
            };
            let holder = ObjectKey::from_object(&**holder);
            let message = format!(
                "port {port} of the nodes belongs to Service {holder}; set the ingressClassName of the \
                 controller behind it, or give the nodes other Ingress ports"
            );
            let served: BTreeSet<&ObjectKey> =
                plan.routes.targets().map(|target| &target.ingress).collect();
            for ingress in
                served.into_iter().filter(|_| reports).filter_map(|key| self.ingresses.get(key))
            {
                let about = Regarding::object(&*ingress);
                self.events.record(about, EventType::Warning, "PortInUse", &message);
            }
            self.named.insert(holder);
        }
        free
    }

    /// Reads the Secrets that have changed.
    fn update_certificates(&mut self, plan: &Plan, reports: bool) {
        let mut old = std::mem::take(&mut self.read);
        for key in plan.secrets() {
            let Some(secret) = self.secrets.get(&key) else { continue };
            let read = match old.remove(&key) {
                Some(known) if Arc::ptr_eq(&known.secret, &secret) => known,
                known => {
                    let mut read = self.read_secret(&key, secret, reports);
                    // A mistake in a new version does not end the service.
                    let former = known.and_then(|known| known.certificate);
                    read.certificate = read.certificate.or(former);
                    read
                }
            };
            self.read.insert(key, read);
        }
        for key in old.keys().filter(|key| !self.read.contains_key(key)) {
            metrics::certificate_expiry(&key.namespace, &key.name, None);
        }
        let usable = plan.certificates.iter().filter_map(|(host, secret)| {
            Some((host.clone(), self.read.get(secret)?.certificate.clone()?))
        });
        self.certificates.replace(usable);
    }

    fn read_secret(&self, key: &ObjectKey, secret: Arc<Secret>, reports: bool) -> ReadSecret {
        let certificate = match certificates::read(&secret) {
            Ok((certificate, expiry)) => {
                metrics::certificate_expiry(&key.namespace, &key.name, expiry);
                Some(certificate)
            }
            Err(error) => {
                metrics::certificate_expiry(&key.namespace, &key.name, None);
                if reports {
                    self.report_invalid(key, &error.to_string());
                }
                None
            }
        };
        ReadSecret { secret, certificate }
    }

    /// Tells the Ingresses that name a Secret why it cannot be used.
    fn report_invalid(&self, secret: &ObjectKey, reason: &str) {
        let message = format!(
            "Secret {:?} cannot be used: {reason}; its hosts get its last valid certificate, or a \
             self-signed one",
            secret.name
        );
        for ingress in self.ingresses.namespace(&secret.namespace) {
            if ingress::secrets(&ingress).any(|name| name == secret.name) {
                let about = Regarding::object(&*ingress);
                self.events.record(about, EventType::Warning, "InvalidCertificate", &message);
            }
        }
    }
}
