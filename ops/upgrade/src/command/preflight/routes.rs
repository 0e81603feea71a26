//! The routes that the built-in proxy serves, and the backends that it connects to for them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use anyhow::Result;
use k8s_openapi::api::{
    core::v1::{ConfigMap, Namespace, Service},
    networking::v1::{Ingress, IngressClass},
};
use kontiki_annotations::{Sources, foreign};
use kontiki_api::{
    Object,
    ingress::{self, GATEWAY_VERSIONS, GATEWAY_VERSIONS_NAMESPACE},
    load_balancer::FROM_NODES,
};
use kontiki_client::{Client, ObjectKey};
use kontiki_gateway::{
    Accepted, Addresses, Cluster, GROUP, Gateways, Objects,
    types::{Gateway, GatewayClass, GrpcRoute, HttpRoute, Route, TcpRoute, TlsRoute, UdpRoute},
};
use kontiki_routing::{
    BackendKey, Host, Source,
    access::Url,
    action::{Action, Destination, Filter, MirrorTarget},
};

use super::objects;

#[derive(Default)]
pub(super) struct Routes {
    /// The IngressClasses that nodes serve.
    pub(super) classes: Vec<Arc<IngressClass>>,
    /// The Ingresses of these classes.
    pub(super) ingresses: Vec<Ingress>,
    pub(super) gateway_classes: Vec<Arc<GatewayClass>>,
    pub(super) gateways: Vec<Accepted>,
    /// Whether Gateways have the ports of the nodes, because there is no pool.
    pub(super) shares_ports: bool,
    /// The routes of these Gateways.
    pub(super) attached: Vec<Arc<dyn Route>>,
    pub(super) services: HashMap<ObjectKey, Service>,
    pub(super) backends: BTreeSet<Backend>,
    namespaces: Vec<Namespace>,
}

/// A port of a Service that a route leads to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backend {
    /// The route's name in findings.
    pub(super) route: String,
    pub(super) service: ObjectKey,
    /// The name of the port.
    pub(super) port: String,
    /// Whether the route names it by a URL or an `ExternalName`.
    pub(super) is_by_url: bool,
}

impl Routes {
    pub(super) async fn read(client: &Client) -> Result<Routes> {
        let mut routes = Routes::default();
        let services = objects::all::<Service>(client).await?.into_iter();
        routes.services =
            services.map(|service| (ObjectKey::from_object(&service), service)).collect();
        routes.add_ingresses(client).await?;
        routes.add_gateways(client).await?;
        Ok(routes)
    }

    async fn add_ingresses(&mut self, client: &Client) -> Result<()> {
        let classes = objects::matching(client, ingress::is_ours).await?;
        let is_served = |object: &Ingress| {
            classes.iter().any(|class| ingress::class(object) == Some(class.name()))
        };
        self.ingresses = objects::matching(client, is_served).await?;
        self.classes = classes.into_iter().map(Arc::new).collect();
        let mut by_host = HashMap::<Host, Vec<Arc<Ingress>>>::new();
        for object in self.ingresses.iter().map(unrestricted) {
            for host in kontiki_annotations::hosts(&object) {
                by_host.entry(host).or_default().push(object.clone());
            }
        }
        for host in by_host.keys() {
            let sources = Sources {
                ingresses: &|host| by_host.get(host).cloned().unwrap_or_default(),
                service: &|key| self.service(key),
                classes: &self.classes,
                certifies: &|_, _| false,
                external_names: true,
            };
            for route in kontiki_annotations::site(host, &sources).routes {
                route.rules.iter().for_each(|rule| self.add_action(&route.source, &rule.action));
            }
        }
        Ok(())
    }

    async fn add_gateways(&mut self, client: &Client) -> Result<()> {
        let published = client.find::<ConfigMap>(GATEWAY_VERSIONS_NAMESPACE, GATEWAY_VERSIONS);
        let Some(published) = published.await? else { return Ok(()) };
        let api = GatewayApi { client, versions: published.data.unwrap_or_default() };
        self.shares_ports =
            api.versions.get("addresses").is_some_and(|source| source == FROM_NODES);
        self.namespaces = objects::all(client).await?;
        let objects = Objects {
            classes: api.list().await?,
            gateways: api.list().await?,
            listener_sets: api.list().await?,
            grants: api.list().await?,
            policies: api.list().await?,
        };
        let gateways = Gateways::new(&objects, self);
        self.gateways = gateways.accepted();
        self.gateway_classes = objects.classes;
        let all = [
            api.routes::<HttpRoute>().await?,
            api.routes::<GrpcRoute>().await?,
            api.routes::<TlsRoute>().await?,
            api.routes::<TcpRoute>().await?,
            api.routes::<UdpRoute>().await?,
        ];
        for (route, open) in all.into_iter().flatten() {
            let translated = gateways.translate(&*open, self);
            if !translated.routes.is_empty() || !translated.streams.is_empty() {
                self.attached.push(route);
            }
            for route in &translated.routes {
                route.rules.iter().for_each(|rule| self.add_action(&route.source, &rule.action));
            }
            for stream in &translated.streams {
                for (destination, _) in &stream.backends {
                    if let Destination::Backend(key) = destination {
                        self.add_key(&stream.source, key);
                    }
                }
            }
        }
        Ok(())
    }

    fn add_action(&mut self, source: &Source, action: &Action) {
        action.backend_keys().for_each(|key| self.add_key(source, key));
        let mirrors = action.filters.iter().filter_map(|filter| match filter {
            Filter::Mirror(mirror) => match &mirror.target {
                MirrorTarget::Url(url) => Some(url),
                MirrorTarget::Backend(_) => None,
            },
            _ => None,
        });
        let authentication = action.access.iter().flat_map(|access| &access.external);
        let urls = mirrors.chain(authentication.map(|external| &external.url));
        for url in urls.filter_map(|url| Url::parse(url.start())) {
            self.add_host(source, &url.host, url.port);
        }
    }

    fn add_key(&mut self, source: &Source, key: &BackendKey) {
        self.add(source, key.service.clone(), key.port.clone(), false);
        if let Some((host, port)) = key.external.as_deref() {
            self.add_host(source, host, *port);
        }
    }

    /// Adds the Service that has a DNS name or an address, if one has it.
    fn add_host(&mut self, source: &Source, host: &str, number: u16) -> Option<()> {
        let labels: Vec<&str> = host.split('.').take(3).collect();
        let service = match labels[..] {
            [name, namespace, "svc"] => self.services.get(&ObjectKey::new(namespace, name))?,
            _ => self.services.values().find(|service| {
                let mut own = service.spec.iter().flat_map(|spec| &spec.cluster_ips).flatten();
                own.any(|address| address == host)
            })?,
        };
        let mut ports = service.spec.iter().flat_map(|spec| &spec.ports).flatten();
        let port = ports.find(|port| port.port == i32::from(number))?.name.clone();
        self.add(source, ObjectKey::from_object(service), port.unwrap_or_default(), true);
        Some(())
    }

    fn add(&mut self, source: &Source, service: ObjectKey, port: String, is_by_url: bool) {
        let Source { kind, key } = source;
        let route = objects::name(&format!("{kind:?}"), &key.namespace, &key.name);
        self.backends.insert(Backend { route, service, port, is_by_url });
    }
}

impl Cluster for Routes {
    fn namespace_labels(&self, name: &str) -> Option<BTreeMap<String, String>> {
        self.namespaces.iter().find(|namespace| namespace.name() == name)?.metadata.labels.clone()
    }

    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>> {
        self.services.get(key).map(unrestricted)
    }

    fn addresses(&self, _: &Gateway) -> Addresses {
        if self.shares_ports { Addresses::Shared(Vec::new()) } else { Addresses::Own(Vec::new()) }
    }
}

/// Returns an object without its restrictions for other controllers. With them its route would have no
/// backends, and the user would learn of a second problem only after correcting the first.
fn unrestricted<T: Object>(object: &T) -> Arc<T> {
    let mut copy = object.clone();
    if let Some(annotations) = &mut copy.metadata_mut().annotations {
        annotations.retain(|key, _| !foreign::may_restrict(key));
    }
    Arc::new(copy)
}

/// The kinds of Gateway API that the cluster has.
struct GatewayApi<'a> {
    client: &'a Client,
    versions: BTreeMap<String, String>,
}

/// A route as it is, and [`unrestricted`].
type RoutePair = (Arc<dyn Route>, Arc<dyn Route>);

impl GatewayApi<'_> {
    async fn list<T: Object>(&self) -> Result<Vec<Arc<T>>> {
        let Some(version) = self.versions.get(T::RESOURCE) else { return Ok(Vec::new()) };
        let path = format!("/apis/{GROUP}/{version}/{}", T::RESOURCE);
        // Nodes leave out what they cannot read, too.
        let all = objects::custom(self.client, &path).await?;
        Ok(all.iter().filter_map(|object| T::read(object).ok()).map(Arc::new).collect())
    }

    async fn routes<T: Object + Route>(&self) -> Result<Vec<RoutePair>> {
        let pair = |route: Arc<T>| -> RoutePair {
            let open = unrestricted(&*route);
            (route, open)
        };
        Ok(self.list().await?.into_iter().map(pair).collect())
    }
}
