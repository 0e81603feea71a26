//! The watch caches: all objects of all resources as JSON, fed by one watch on the store.
//!
//! ```text
//!   store watch ──> feed ──> ResourceCache (index + window of changes) ──> lists, gets, watches
//!                    └─────> revision: every cache has passed it
//! ```
//!
//! One reflector feeds all caches in the order of the store, so one revision says how far they are.
//! A read that needs everything up to a revision waits for it with [`Caches::wait_for`].

pub mod contents;
mod converted;
mod custom;
pub mod dropped;
pub mod event;
pub mod index;
pub mod interest;
pub mod object;
pub mod reflector;
pub mod watch_cache;
mod window;

use std::{
    collections::{BTreeSet, HashMap},
    ops::Deref,
    sync::Arc,
};

use bytes::Bytes;
pub use converted::ConvertedVersions;
use custom::CustomResources;
use kontiki_access::{GatewayCache, ObjectReader};
use kontiki_api::{
    Catalogue, catalogue,
    schema::{Schema, TypeId},
};
use kontiki_base::CancellationToken;
use kontiki_features::Switches;
use kontiki_raft::types::Revision;
use kontiki_resources::{
    custom::CustomKind,
    kinds,
    printers::{self, TableConvertor},
    strategy::Strategy,
};
use object::Object;
use parking_lot::RwLock;
use tokio::sync::watch;
use watch_cache::WatchCache;

use crate::storage::{Keys, Storage, backend::BackendError, object_key};

/// A resource with its strategy, its key prefix in the store and its cache.
pub struct Resource {
    /// Names, scope and subresources.
    pub row: Arc<catalogue::ApiResource>,
    /// The behaviour that differs by kind.
    pub strategy: ResourceStrategy,
    /// Prefix of its keys in the store.
    pub prefix: String,
    /// The cache of its objects. Versions that a webhook converts share one.
    pub cache: Arc<WatchCache>,
    /// All versions, if a webhook converts them.
    pub converted: Option<Arc<ConvertedVersions>>,
}

pub enum ResourceStrategy {
    /// Of a built-in kind.
    Builtin(&'static dyn Strategy),
    /// Of a custom resource.
    Custom(Arc<CustomKind>),
}

impl Deref for ResourceStrategy {
    type Target = dyn Strategy;

    fn deref(&self) -> &Self::Target {
        match self {
            ResourceStrategy::Builtin(strategy) => *strategy,
            ResourceStrategy::Custom(kind) => &**kind,
        }
    }
}

impl Resource {
    /// The columns of its tables.
    pub fn table_convertor(&self) -> Arc<dyn TableConvertor> {
        match &self.strategy {
            ResourceStrategy::Builtin(_) => {
                Arc::new(printers::printer(&self.row.group, &self.row.resource))
            }
            ResourceStrategy::Custom(kind) => kind.clone(),
        }
    }

    /// The types of its fields; `None` for kinds without a schema.
    pub fn types(&self) -> Option<(&Schema, TypeId)> {
        match &self.strategy {
            ResourceStrategy::Builtin(_) => {
                let schema = Schema::builtin();
                Some((schema, schema.kind(&self.row.group, &self.row.version, &self.row.kind)?))
            }
            ResourceStrategy::Custom(kind) => kind.types(),
        }
    }

    /// The key of an object in the store.
    pub fn key(&self, namespace: &str, name: &str) -> Bytes {
        format!("{}{}", self.prefix, object_key(namespace, name)).into()
    }

    /// The namespace, or empty if the resource is cluster-scoped.
    pub fn scope<'a>(&self, namespace: &'a str) -> &'a str {
        if self.row.namespaced() { namespace } else { "" }
    }
}

/// An object by its resource, namespace and name; it may not exist.
#[derive(Clone, Copy)]
pub struct ObjectRef<'a> {
    pub resource: &'a Resource,
    /// Its namespace; empty if the resource is cluster-scoped.
    pub namespace: &'a str,
    pub name: &'a str,
}

/// The caches of all resources.
pub struct Caches {
    resources: Vec<Arc<Resource>>,
    /// The resources by plural name. A few names exist in more than one group.
    by_name: HashMap<catalogue::Name, Vec<Arc<Resource>>>,
    /// The resources ordered by key prefix.
    by_prefix: Vec<Arc<Resource>>,
    /// Resources that definitions add.
    custom: CustomResources,
    gateways: GatewayCache,
    keys: Keys,
    reservations_prefix: String,
    reservations: RwLock<BTreeSet<String>>,
    servers_prefix: String,
    /// Changes when an API server starts or stops.
    servers: watch::Sender<u64>,
    current: watch::Sender<Revision>,
    /// Cancelled when the reflector has ended.
    ended: CancellationToken,
    /// See [`Caches::stale`]. Replaced when the quorum is back.
    stale: RwLock<CancellationToken>,
}

impl Caches {
    /// Empty caches for all resources of a catalogue.
    pub fn new(catalogue: &Catalogue, keys: &Keys, switches: &Switches) -> Caches {
        let resource = |row: &Arc<catalogue::ApiResource>| {
            let strategy = kinds::switched_strategy(&row.group, &row.resource, switches);
            Arc::new(Resource {
                row: row.clone(),
                strategy: ResourceStrategy::Builtin(strategy),
                prefix: keys.resource(row),
                cache: Arc::default(),
                converted: None,
            })
        };
        let resources: Vec<Arc<Resource>> = catalogue.resources().iter().map(resource).collect();
        let mut by_name: HashMap<catalogue::Name, Vec<Arc<Resource>>> = HashMap::new();
        for resource in &resources {
            by_name.entry(resource.row.resource.clone()).or_default().push(resource.clone());
        }
        let mut by_prefix = resources.clone();
        by_prefix.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        let ended = CancellationToken::new();
        Caches {
            resources,
            by_name,
            by_prefix,
            custom: CustomResources::default(),
            gateways: GatewayCache::default(),
            keys: keys.clone(),
            reservations_prefix: keys.reservations(),
            reservations: RwLock::default(),
            servers_prefix: keys.servers(),
            servers: watch::Sender::new(0),
            current: watch::Sender::new(Revision(0)),
            stale: RwLock::new(ended.child_token()),
            ended,
        }
    }

    pub fn resources(&self) -> &[Arc<Resource>] {
        &self.resources
    }

    fn named(&self, resource: &str) -> impl Iterator<Item = &Arc<Resource>> {
        self.by_name.get(resource).into_iter().flatten()
    }

    /// The resource of `/apis/GROUP/VERSION/RESOURCE`.
    pub fn find(&self, group: &str, version: &str, resource: &str) -> Option<Arc<Resource>> {
        let builtin = self
            .named(resource)
            .find(|served| served.row.group == group && served.row.version == version);
        builtin.cloned().or_else(|| self.custom.find(group, version, resource))
    }

    /// The served versions of a custom resource.
    pub fn custom(&self, group: &str, resource: &str) -> Vec<Arc<Resource>> {
        self.custom.versions(group, resource)
    }

    /// Returns whether the resource's CRD is being deleted.
    pub fn is_terminating(&self, row: &catalogue::ApiResource) -> bool {
        self.custom.is_terminating(&row.group, &row.resource)
    }

    /// The names of definitions that have had objects since this server started.
    pub fn used_definitions(&self) -> watch::Receiver<BTreeSet<String>> {
        self.custom.used()
    }

    /// The resources that serve the same objects as this one, which is among them.
    pub fn equivalents(&self, resource: &Resource) -> Vec<Arc<Resource>> {
        if let ResourceStrategy::Custom(_) = resource.strategy {
            return self.custom(&resource.row.group, &resource.row.resource);
        }
        let start = self.by_prefix.partition_point(|other| other.prefix < resource.prefix);
        let same = self.by_prefix[start..].iter();
        same.take_while(|other| other.prefix == resource.prefix).cloned().collect()
    }

    /// The resource of a kind, built in or of a definition.
    pub fn for_kind(&self, api_version: &str, kind: &str) -> Option<Arc<Resource>> {
        let catalogue = self.catalogue();
        let row = catalogue.for_type_meta(api_version, kind)?;
        self.find(&row.group, &row.version, &row.resource)
    }

    /// Looks up a resource again, since its definition may have changed during the request. Returns
    /// `None` if it is no longer served.
    pub fn renewed(&self, resource: &Arc<Resource>) -> Option<Arc<Resource>> {
        let row = &resource.row;
        match &resource.strategy {
            ResourceStrategy::Builtin(_) => Some(resource.clone()),
            ResourceStrategy::Custom(_) => {
                self.custom.find(&row.group, &row.version, &row.resource)
            }
        }
    }

    /// The built-in resources and those of definitions.
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.custom.catalogue(&self.resources)
    }

    pub fn builtin(&self, group: &str, resource: &str) -> &Arc<Resource> {
        let found = self
            .named(resource)
            .find(|served| served.row.group == group && served.row.storage_version.is_none());
        found.expect("the resource is built in")
    }

    /// A resource in any version, if it is served.
    pub fn served(&self, group: &str, resource: &str) -> Option<&Arc<Resource>> {
        self.named(resource).find(|served| served.row.group == group)
    }

    /// An object of a built-in resource. The cache may be a moment behind the store.
    pub fn get(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Option<Arc<Object>> {
        self.builtin(group, resource).cache.get(&object_key(namespace, name))
    }

    /// Like `get`, but returns `None` if the resource is not served.
    pub fn get_if_served(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Option<Arc<Object>> {
        self.served(group, resource)?.cache.get(&object_key(namespace, name))
    }

    /// The objects of a resource in a namespace, or in all if it is empty. None if the resource is
    /// not served.
    pub fn in_namespace(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        let resource = self.served(group, resource);
        resource.map_or_else(Vec::new, |resource| self.objects_of(resource, namespace))
    }

    /// The objects of any resource in a namespace, or in all if it is empty.
    pub fn objects_of(&self, resource: &Resource, namespace: &str) -> Vec<Arc<Object>> {
        if resource.cache.is_empty() {
            return Vec::new();
        }
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        resource.cache.snapshot(self.revision()).index.walk(&prefix, "").collect()
    }

    /// Waits until the caches show everything that was acknowledged before the call.
    pub async fn catch_up(&self, storage: &Storage) -> Result<Revision, BackendError> {
        let index = storage.backend().read_index().await?;
        self.wait_for(index).await?;
        Ok(index)
    }

    /// The revision that all caches have reached.
    pub fn revision(&self) -> Revision {
        *self.current.borrow()
    }

    /// Changes whenever the caches reach a new revision.
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.current.subscribe()
    }

    /// Waits until all caches have reached `revision`. Fails if the reflector has ended, because
    /// the server stops or its member may not serve.
    pub async fn wait_for(&self, revision: Revision) -> Result<(), BackendError> {
        let mut passed = self.current.subscribe();
        tokio::select! { biased;
            // The sender lives as long as `self`, so the wait cannot fail.
            _ = passed.wait_for(|now| *now >= revision) => Ok(()),
            () = self.ended.cancelled() => {
                Err(BackendError::Unavailable("API server is stopping or out of service".to_owned()))
            }
        }
    }

    /// Cancelled when the reflector has ended and the caches get no more changes.
    pub fn stopped(&self) -> &CancellationToken {
        &self.ended
    }

    /// Cancelled when the caches have stopped, or when the member is cut off from a quorum.
    pub fn stale(&self) -> CancellationToken {
        self.stale.read().clone()
    }

    /// Changes when an API server starts or stops.
    pub fn subscribe_servers(&self) -> watch::Receiver<u64> {
        self.servers.subscribe()
    }

    /// Whether an address or port is reserved, as far as this server has seen.
    pub fn is_reserved(&self, claim: &str) -> bool {
        self.reservations.read().contains(claim)
    }

    /// The resources of a key: one for each version that the object is served in.
    fn by_key<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Arc<Resource>> {
        // No prefix starts with a different prefix, so the matching resources sort directly before
        // the key.
        let behind = self.by_prefix.partition_point(|served| served.prefix.as_str() <= key);
        let found = self.by_prefix[..behind].iter().rev();
        found.take_while(move |served| key.starts_with(&served.prefix))
    }
}

impl ObjectReader for Caches {
    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<Bytes> {
        let object = self.builtin("", resource).cache.get(&object_key(namespace, name))?;
        Some(object.json())
    }

    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Bytes> {
        let objects = match self.custom(group, resource).first() {
            Some(custom) if self.served(group, resource).is_none() => {
                self.objects_of(custom, namespace)
            }
            _ => self.in_namespace(group, resource, namespace),
        };
        objects.iter().map(|object| object.json()).collect()
    }

    fn nodes_with_label(&self, label: &str) -> Vec<String> {
        let nodes = self.in_namespace("", "nodes", "").into_iter();
        let labelled = nodes.filter(|node| node.labels.iter().any(|(key, _)| key == label));
        labelled.map(|node| node.name().to_owned()).collect()
    }

    fn pods_on_node(&self, namespace: &str, node: &str) -> Vec<Bytes> {
        let pods = self.builtin("", "pods").cache.snapshot_of_node(node, self.revision());
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        let pods = pods.index.walk(&prefix, "");
        pods.filter(|pod| pod.field("spec.nodeName") == Some(node)).map(|pod| pod.json()).collect()
    }

    fn gateway_cache(&self) -> &GatewayCache {
        &self.gateways
    }

    fn node_of_attachment(&self, name: &str) -> Option<String> {
        self.node_name("storage.k8s.io", "volumeattachments", name)
    }

    fn node_of_resource_slice(&self, name: &str) -> Option<String> {
        self.node_name("resource.k8s.io", "resourceslices", name)
    }
}

impl Caches {
    /// `spec.nodeName` of a cluster-wide object.
    fn node_name(&self, group: &str, resource: &str, name: &str) -> Option<String> {
        let object = self.builtin(group, resource).cache.get(&object_key("", name))?.value();
        object["spec"]["nodeName"].as_str().map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caches() -> Caches {
        Caches::new(&Catalogue::builtin(), &Keys::new("/registry"), &Switches::default())
    }

    #[test]
    fn key_finds_all_versions_of_its_resource() {
        let caches = caches();
        for served in caches.resources() {
            let key = served.key("default", "x");
            let key = std::str::from_utf8(&key).unwrap();
            let mut found: Vec<&str> =
                caches.by_key(key).map(|found| found.row.version.as_ref()).collect();
            let sharing = |other: &&Arc<Resource>| key.starts_with(&other.prefix);
            let mut expected: Vec<&str> = caches
                .resources()
                .iter()
                .filter(sharing)
                .map(|other| other.row.version.as_ref())
                .collect();
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "{key}");
            assert!(found.contains(&served.row.version.as_ref()), "{key}");
        }
        assert_eq!(caches.by_key("/registry/nothing/default/x").count(), 0);
        assert_eq!(caches.by_key("").count(), 0);
    }

    #[tokio::test]
    async fn wait_fails_after_reflector_has_ended() {
        let caches = caches();
        caches.current.send_replace(Revision(5));
        caches.ended.cancel();
        assert!(caches.wait_for(Revision(5)).await.is_ok());
        assert!(caches.wait_for(Revision(6)).await.is_err());
    }
}
