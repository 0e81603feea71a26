//! The current Services, EndpointSlices and Nodes, indexed for the proxy and for DNS.
//!
//! The informers add changes, the proxy takes the pending changes, and DNS reads the state for each
//! query.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use k8s_openapi::api::core::v1::{Node, Service};
use kontiki_client::ObjectKey;
use kontiki_feed::{EndpointSlice, SlicesByService};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::{sync::Notify, time::Instant};

use crate::{
    plan::{cluster_addresses, local_addresses},
    routes,
};

/// The label with the zone of a Node.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The observed state, shared between informers, proxy and DNS.
#[derive(Debug, Default)]
pub struct Observed {
    state: RwLock<State>,
    changed: Notify,
    is_synced: AtomicBool,
}

/// The current objects.
#[derive(Debug, Default)]
pub struct State {
    services: HashMap<ObjectKey, Arc<Service>>,
    slices: SlicesByService,
    nodes: BTreeMap<String, Arc<Node>>,
    /// An index with an entry for every endpoint in the cluster, so keys are shared to save memory.
    /// `None` is used only as a range bound.
    by_address: BTreeSet<(IpAddr, Option<Arc<ObjectKey>>)>,
    namespaces: BTreeMap<String, usize>,
    own_node: String,
    /// The addresses of endpoints on this node, with the number of slices that have each.
    local: BTreeMap<IpAddr, usize>,
    pending: PendingChanges,
    /// The highest resource version of all EndpointSlices so far.
    slice_revision: u64,
    /// When the first of the pending changes of endpoints arrived.
    endpoints_changed_at: Option<Instant>,
}

/// Changes since the proxy last took them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PendingChanges {
    /// Services with changes of the Service or its endpoints.
    pub services: BTreeSet<ObjectKey>,
    /// Number of changes of Service objects.
    pub service_changes: u64,
    /// Number of changes of EndpointSlice objects.
    pub endpoint_changes: u64,
    /// Whether addresses, pod ranges or readiness of a Node have changed.
    pub nodes: bool,
    /// Whether the host ports of this node's pods have changed.
    pub host_ports: bool,
}

impl Observed {
    /// The empty state, for a node.
    pub fn new(node: &str) -> Observed {
        let state = State { own_node: node.to_owned(), ..State::default() };
        Observed { state: RwLock::new(state), ..Observed::default() }
    }

    /// The current objects. The guard must not be held across an await.
    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    /// Records that all objects of the cluster are known.
    pub fn set_synced(&self) {
        self.is_synced.store(true, Ordering::Release);
    }

    /// Whether all objects of the cluster are known. Until then, a missing one may exist.
    pub fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    /// Waits for pending changes.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    pub fn take_pending(&self) -> PendingChanges {
        std::mem::take(&mut self.state.write().pending)
    }

    /// Takes the time at which the first of the pending changes of endpoints arrived.
    pub fn take_endpoints_changed_at(&self) -> Option<Instant> {
        self.state.write().endpoints_changed_at.take()
    }

    /// Marks all objects as changed.
    pub fn mark_all_changed(&self) {
        let mut state = self.state.write();
        state.pending.services = state.services.keys().cloned().collect();
        state.pending.nodes = true;
        self.changed.notify_one();
    }

    /// Records that the host ports of this node's pods have changed.
    pub fn mark_host_ports_changed(&self) {
        self.state.write().pending.host_ports = true;
        self.changed.notify_one();
    }

    /// Marks some services as changed.
    pub fn mark_changed<'a>(&self, services: impl IntoIterator<Item = &'a ObjectKey>) {
        self.state.write().pending.services.extend(services.into_iter().cloned());
        self.changed.notify_one();
    }

    /// Adds, updates or removes a Service.
    pub fn set_service(&self, key: &ObjectKey, new: Option<&Arc<Service>>) {
        let mut guard = self.state.write();
        let state = &mut *guard;
        let old = match new {
            Some(service) => state.services.insert(key.clone(), service.clone()),
            None => state.services.remove(key),
        };
        let addresses = |service: Option<&Arc<Service>>| -> Vec<IpAddr> {
            let spec = service.and_then(|service| service.spec.as_ref());
            spec.into_iter().flat_map(cluster_addresses).collect()
        };
        state.reindex(key, addresses(old.as_ref()), addresses(new));
        match (old.is_some(), new.is_some()) {
            (false, true) => *state.namespaces.entry(key.namespace.clone()).or_default() += 1,
            (true, false) => {
                if let Some(count) = state.namespaces.get_mut(&key.namespace) {
                    *count -= 1;
                }
                state.namespaces.retain(|_, count| *count > 0);
            }
            _ => {}
        }
        state.pending.services.insert(key.clone());
        state.pending.service_changes += 1;
        self.changed.notify_one();
    }

    /// Adds, updates or removes an EndpointSlice.
    pub fn set_slice(&self, old: Option<&EndpointSlice>, new: Option<&Arc<EndpointSlice>>) {
        let mut guard = self.state.write();
        let state = &mut *guard;
        state.slices.replace(old, new);
        state.replace_local(old, new.map(AsRef::as_ref));
        let revision = new.and_then(|new| new.metadata.resource_version.as_ref()?.parse().ok());
        state.slice_revision = state.slice_revision.max(revision.unwrap_or(0));
        if let Some((old, service)) = old.and_then(|old| Some((old, old.service()?))) {
            // Another slice of the service may contain the same address.
            let rest = state.slices(&service);
            state.reindex(
                &service,
                slice_addresses(old),
                rest.iter().flat_map(|slice| slice_addresses(slice)),
            );
            state.pending.services.insert(service);
        }
        if let Some((new, service)) = new.and_then(|new| Some((new, new.service()?))) {
            state.reindex(&service, [], slice_addresses(new));
            state.pending.services.insert(service);
        }
        state.pending.endpoint_changes += 1;
        state.endpoints_changed_at.get_or_insert_with(Instant::now);
        self.changed.notify_one();
    }

    /// Adds, updates or removes a Node.
    pub fn set_node(&self, name: &str, new: Option<Arc<Node>>) {
        let network_of = |node: &Node| {
            (routes::internal_addresses(node), routes::pod_ranges(node), is_ready(node))
        };
        let after = new.as_deref().map(network_of);
        let zone = new.as_deref().and_then(zone_of).map(str::to_owned);
        let mut guard = self.state.write();
        let state = &mut *guard;
        let before = match new {
            Some(node) => state.nodes.insert(name.to_owned(), node),
            None => state.nodes.remove(name),
        };
        // Nodes often report their status, but their addresses rarely change.
        if before.as_deref().map(network_of) != after {
            state.pending.nodes = true;
            self.changed.notify_one();
        }
        // Endpoints may be chosen by the node's zone.
        if name == state.own_node && before.as_deref().and_then(zone_of) != zone.as_deref() {
            state.pending.services = state.services.keys().cloned().collect();
            self.changed.notify_one();
        }
    }
}

impl State {
    pub fn service(&self, key: &ObjectKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    pub fn slices(&self, service: &ObjectKey) -> Vec<Arc<EndpointSlice>> {
        self.slices.get(service).to_vec()
    }

    /// Whether a Service or its endpoints have changed since the proxy last took the changes.
    pub(crate) fn is_pending(&self, service: &ObjectKey) -> bool {
        self.pending.services.contains(service)
    }

    pub(crate) fn slice_revision(&self) -> u64 {
        self.slice_revision
    }

    /// The addresses of endpoints on this node, each once.
    pub fn local_endpoints(&self) -> impl Iterator<Item = IpAddr> {
        self.local.keys().copied()
    }

    fn replace_local(&mut self, old: Option<&EndpointSlice>, new: Option<&EndpointSlice>) {
        let addresses = |slice: Option<&EndpointSlice>| -> Vec<IpAddr> {
            slice.into_iter().flat_map(|slice| local_addresses(slice, &self.own_node)).collect()
        };
        let (old, new) = (addresses(old), addresses(new));
        for address in new {
            *self.local.entry(address).or_default() += 1;
        }
        for address in old {
            match self.local.get_mut(&address) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.local.remove(&address)),
            }
        }
    }

    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(name)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The services that have `address`, as their own or as an endpoint's.
    pub fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &ObjectKey> {
        let found =
            self.by_address.range((address, None)..).take_while(move |(at, _)| *at == address);
        found.filter_map(|(_, key)| key.as_deref())
    }

    fn reindex(
        &mut self,
        service: &ObjectKey,
        old: impl IntoIterator<Item = IpAddr>,
        new: impl IntoIterator<Item = IpAddr>,
    ) {
        let key = Some(Arc::new(service.clone()));
        for address in old {
            self.by_address.remove(&(address, key.clone()));
        }
        self.by_address.extend(new.into_iter().map(|address| (address, key.clone())));
    }

    /// Whether a namespace has any service.
    pub fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.contains_key(name)
    }
}

pub fn zone_of(node: &Node) -> Option<&str> {
    node.metadata.labels.as_ref()?.get(ZONE_LABEL).map(String::as_str)
}

/// Returns whether a node reports that it is ready, and can be reached.
pub fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && !kontiki_api::taints::is_unreachable(node)
}

fn slice_addresses(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.iter().map(|endpoint| endpoint.address)
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;

    use super::*;

    fn node(address: &str, heartbeat: &str) -> Option<Arc<Node>> {
        let node = Node::from_value(kontiki_json::json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "spec": {"podCIDR": "10.42.0.0/24"},
            "status": {
                "addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [
                    {"type": "Ready", "status": "True", "lastHeartbeatTime": heartbeat},
                ],
            },
        }));
        Some(Arc::new(node.expect("a Node")))
    }

    #[test]
    fn node_heartbeats_are_not_changes() {
        let observed = Observed::default();
        let moves = |node: Option<Arc<Node>>| {
            observed.set_node("n1", node);
            observed.take_pending().nodes
        };
        assert!(moves(node("10.99.0.11", "2026-11-20T10:00:00Z")));
        assert!(!moves(node("10.99.0.11", "2026-11-20T10:00:10Z")), "a heartbeat");
        assert!(moves(node("10.99.0.12", "2026-11-20T10:00:20Z")), "a new address");
        assert!(moves(None));
        assert!(!moves(None));
    }

    #[test]
    fn local_endpoints_follow_all_slices() {
        let observed = Observed::new("n1");
        let slice = |name: &str, endpoints: &[&str]| {
            let endpoints = endpoints.iter().map(|text| {
                let (address, node) = text.split_once('@').expect("address@node");
                kontiki_json::json!({"addresses": [address], "nodeName": node})
            });
            let slice = EndpointSlice::from_value(kontiki_json::json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
                "metadata": {"namespace": "default", "name": name},
                "addressType": "IPv4", "endpoints": endpoints.collect::<Vec<_>>(),
            }));
            Arc::new(slice.expect("an EndpointSlice"))
        };
        let check =
            |old: Option<&Arc<EndpointSlice>>, new: Option<&Arc<EndpointSlice>>, expected| {
                observed.set_slice(old.map(AsRef::as_ref), new);
                let found: Vec<String> =
                    observed.read().local_endpoints().map(|address| address.to_string()).collect();
                assert_eq!(found.join(" "), expected);
            };
        let one = slice("one", &["10.42.1.2@n1", "10.42.2.2@n2", "10.42.1.3@n1"]);
        let two = slice("two", &["10.42.1.2@n1"]);
        let less = slice("one", &["10.42.2.2@n2", "10.42.1.3@n1"]);
        check(None, Some(&one), "10.42.1.2 10.42.1.3");
        check(None, Some(&two), "10.42.1.2 10.42.1.3");
        check(Some(&one), Some(&less), "10.42.1.2 10.42.1.3");
        check(Some(&two), None, "10.42.1.3");
        check(Some(&less), None, "");
    }
}
