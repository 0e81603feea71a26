//! Authorizes the reads that nodes need to serve Gateway API: its objects, and the Secrets and
//! ConfigMaps that Gateways of our classes use. Nodes and this authorizer find those references
//! with the same function, which respects ReferenceGrants.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use k8s_openapi::api::core::v1::{Namespace, Service};
use kontiki_api::{
    Object,
    ingress::{GATEWAY_VERSIONS, GATEWAY_VERSIONS_NAMESPACE},
    load_balancer::FROM_POOL,
};
use kontiki_client::ObjectKey;
use kontiki_gateway::{
    Addresses, Cluster, GROUP, Gateways, Objects, Readable,
    types::{
        BackendTlsPolicy, Gateway, GatewayClass, GrpcRoute, HttpRoute, ListenerSet, ReferenceGrant,
    },
};

use super::ingress::decode_naming;
use crate::{
    ObjectReader,
    authz::attributes::Attributes,
    gateway_cache::{GatewayCache, ReadNamespaces, ResolvedGateways, Sources},
    object_reader::read,
};

/// Returns whether a request reads Gateway API objects, which all nodes may do.
pub(super) fn reads_rules(attributes: &Attributes<'_>) -> bool {
    attributes.group == GROUP
        && attributes.subresource.is_empty()
        && matches!(attributes.verb, "get" | "list" | "watch")
}

/// Returns whether a served Gateway, or an access rule of one of its routes, uses the requested
/// Secret or ConfigMap.
pub(super) fn needs(attributes: &Attributes<'_>, objects: &dyn ObjectReader) -> bool {
    let published = read(objects, "configmaps", GATEWAY_VERSIONS_NAMESPACE, GATEWAY_VERSIONS);
    if published.is_null() {
        return false;
    }
    let namespace = attributes.namespace;
    let name = attributes.name;
    let has_pool = published["data"]["addresses"] == FROM_POOL;
    let resolved = objects.gateway_cache().resolve(objects, has_pool);
    let gateways = &resolved.gateways;
    let view = View::new(objects, has_pool);
    let has_object = |readable: &Readable| {
        let is_secret = attributes.resource == "secrets";
        let keys = if is_secret { &readable.secrets } else { &readable.config_maps };
        keys.contains(&ObjectKey::new(namespace, name))
    };
    has_object(&resolved.readable)
        || decode_naming::<HttpRoute>(name, namespace, objects)
            .iter()
            .any(|route| has_object(&gateways.readable_for(&**route, &view)))
        || decode_naming::<GrpcRoute>(name, namespace, objects)
            .iter()
            .any(|route| has_object(&gateways.readable_for(&**route, &view)))
}

impl GatewayCache {
    pub(super) fn resolve(
        &self,
        objects: &dyn ObjectReader,
        has_pool: bool,
    ) -> Arc<ResolvedGateways> {
        let list = |resource| objects.list(GROUP, resource, "");
        let sources = Sources {
            classes: list(GatewayClass::RESOURCE),
            gateways: list(Gateway::RESOURCE),
            listener_sets: list(ListenerSet::RESOURCE),
            grants: list(ReferenceGrant::RESOURCE),
            policies: list(BackendTlsPolicy::RESOURCE),
            has_pool,
        };
        let cached = self.0.lock().clone();
        if let Some(cached) = cached
            && cached.sources == sources
            && cached
                .namespaces
                .iter()
                .all(|(name, json)| objects.get("namespaces", "", name) == *json)
        {
            return cached;
        }
        let decoded = Objects {
            classes: decode_all(&sources.classes),
            gateways: decode_all(&sources.gateways),
            listener_sets: decode_all(&sources.listener_sets),
            grants: decode_all(&sources.grants),
            policies: decode_all(&sources.policies),
        };
        let view = View::new(objects, has_pool);
        let gateways = Gateways::new(&decoded, &view);
        let resolved = Arc::new(ResolvedGateways {
            sources,
            namespaces: view.namespaces.into_inner(),
            readable: gateways.readable(),
            gateways,
        });
        *self.0.lock() = Some(resolved.clone());
        resolved
    }
}

fn decode_all<T: Object>(objects: &[Bytes]) -> Vec<Arc<T>> {
    objects.iter().filter_map(|json| T::decode(json).ok()).map(Arc::new).collect()
}

/// The cluster state that affects which objects a node may read: the labels of namespaces, and
/// whether Gateways get their addresses from a pool.
struct View<'a> {
    objects: &'a dyn ObjectReader,
    has_pool: bool,
    namespaces: RefCell<ReadNamespaces>,
}

impl View<'_> {
    fn new(objects: &dyn ObjectReader, has_pool: bool) -> View<'_> {
        View { objects, has_pool, namespaces: RefCell::default() }
    }
}

impl Cluster for View<'_> {
    fn namespace_labels(&self, name: &str) -> Option<BTreeMap<String, String>> {
        let mut namespaces = self.namespaces.borrow_mut();
        let entry = namespaces.entry(name.to_owned());
        let json = entry.or_insert_with(|| self.objects.get("namespaces", "", name));
        Namespace::decode(json.as_ref()?).ok()?.metadata.labels
    }

    fn service(&self, _: &ObjectKey) -> Option<Arc<Service>> {
        None
    }

    fn addresses(&self, _: &Gateway) -> Addresses {
        if self.has_pool { Addresses::Own(Vec::new()) } else { Addresses::Shared(Vec::new()) }
    }
}
