//! Endpoints of Services with a selector, for clients that do not use EndpointSlices; and
//! EndpointSlices for Endpoints that users create ([`mirror`]).
//!
//! Addresses with the same ports share a subset. Everything is sorted, so that the same pods always
//! result in the same object.

mod mirror;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::{
    api::{core::v1::Service, discovery::v1::EndpointPort},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::Object;
use kontiki_json::{Value, json};

pub(crate) use self::mirror::EndpointSliceMirroring;
use crate::{
    action::{Action, Context, Plan, Target},
    cluster_cache::{Change, ClusterCache, Endpoints, Key, Kind},
    controller::{Controller, Keys, Urgency},
    endpointslice::{
        HEADLESS, address_types, endpoint, is_headless, ports, selected, selector_of, unreachable,
        urgency, wake_by_pod,
    },
    pods,
};

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Maximum number of addresses in one object.
const ADDRESSES_MAX: usize = 1000;

pub(crate) struct EndpointsController;

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoints-controller"
    }

    fn workers(&self) -> usize {
        crate::controller::POD_CHURN_WORKERS
    }

    fn batch_period(&self, pause: Duration) -> Duration {
        pause
    }

    fn queue_name(&self) -> &'static str {
        "endpoint"
    }

    fn event_source(&self) -> &'static str {
        "endpoint-controller"
    }

    fn urgency(&self, cache: &ClusterCache, change: &Change<'_>, key: &Key) -> Urgency {
        urgency::of(cache, change, key)
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        unreachable::wake(cache, change, keys);
        match change {
            Change::Service(delta) => keys.extend(delta.latest().map(Key::from_object)),
            // Endpoints that users create before their Service are kept.
            Change::Endpoints(delta) => {
                let all = delta
                    .latest()
                    .map(|endpoints| (Key::from_object(endpoints), is_managed(endpoints)));
                let concerned =
                    all.filter(|(key, is_managed)| *is_managed || cache.services.contains(key));
                keys.extend(concerned.map(|(key, _)| key));
            }
            Change::Pod(delta) => wake_by_pod(cache, delta, keys),
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.services.keys().cloned());
        let endpoints = cache.endpoints.iter().filter(|endpoints| !is_leader_election(endpoints));
        keys.extend(endpoints.map(|endpoints| Key::from_object(&**endpoints)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        plan(cache, key)
    }
}

/// Updates the Endpoints of one Service.
pub(crate) fn plan(cache: &ClusterCache, key: &Key) -> Plan {
    if cache.unreadable.contains(Kind::Service, key) {
        return Plan::nothing("the Service cannot be decoded");
    }
    let known = cache.endpoints.get(key).filter(|known| !known.is_deleting());
    let Some(service) = cache.services.get(key) else {
        // The Endpoints are deleted with the Service even if a user created them, as in Kubernetes.
        let mut plan = Plan::nothing("the Service does not exist");
        plan.then(known.map(|known| Action::delete(Target::from_object(&**known))));
        return plan;
    };
    let namespace = cache.namespaces.get(&Key::new("", key.namespace.as_str()));
    if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        return Plan::nothing("its namespace is being deleted");
    }
    if service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("ExternalName") {
        return Plan::nothing("the Service has the type ExternalName");
    }
    let Some(pairs) = selector_of(service) else {
        return Plan::nothing("the Service has no selector");
    };
    let (subsets, truncated) = subsets(cache, service, pairs);
    let mut plan = Plan::default();
    let mut updated = known.map_or_else(|| new_endpoints(key), |known| (**known).clone());
    updated.metadata_mut().labels = Some(labels_for(service));
    let annotations = updated.metadata_mut().annotations.get_or_insert_default();
    if truncated {
        annotations.insert(OVER_CAPACITY.to_owned(), "truncated".to_owned());
    } else {
        annotations.remove(OVER_CAPACITY);
    }
    if annotations.is_empty() {
        updated.metadata_mut().annotations = None;
    }
    if subsets.as_array().is_none_or(Vec::is_empty) {
        updated.remove_field("subsets");
    } else {
        *updated.field_mut("subsets") = subsets;
    }
    match known {
        Some(known) => plan.then(Action::update(&**known, &updated)),
        None => plan.then([Action::create(&updated)]),
    }
    plan
}

fn new_endpoints(key: &Key) -> Endpoints {
    let metadata = ObjectMeta {
        name: Some(key.name.clone()),
        namespace: Some(key.namespace.clone()),
        ..ObjectMeta::default()
    };
    Endpoints::new(metadata, json!({}))
}

fn is_managed(endpoints: &Endpoints) -> bool {
    let labels = endpoints.metadata().labels.as_ref();
    labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|manager| manager == MANAGER)
}

/// Whether Endpoints are used for leader election. Those have no Service.
pub(super) fn is_leader_election(endpoints: &Endpoints) -> bool {
    endpoints.metadata().annotations.as_ref().is_some_and(|all| all.contains_key(LEADER))
}

fn labels_for(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    } else {
        labels.remove(HEADLESS);
    }
    labels
}

/// IP and uid of the pod.
type Address = (String, String);
/// Name, number, protocol and application protocol; `None` for a headless Service without ports.
type Port = Option<(String, i32, String, Option<String>)>;

/// The subsets, and whether they were truncated.
fn subsets(
    cache: &ClusterCache,
    service: &Service,
    pairs: &BTreeMap<String, String>,
) -> (Value, bool) {
    let mut addresses: BTreeMap<Address, Value> = BTreeMap::new();
    let mut by_port: BTreeMap<Port, BTreeMap<Address, bool>> = BTreeMap::new();
    let spec = service.spec.as_ref();
    let publish_not_ready = spec.and_then(|spec| spec.publish_not_ready_addresses).unwrap_or(false);
    let family = address_types(service)[0];
    let excluded = unreachable::excluded(cache, service, pairs, family);
    for pod in selected(cache, service, pairs) {
        let counts = !pods::is_terminal(pod) && (publish_not_ready || !pod.is_deleting());
        if !counts {
            continue;
        }
        let serving = pods::is_ready(pod) && !excluded.contains(pod.name());
        let Some(endpoint) = endpoint::from_pod(cache, service, pod, family, serving) else {
            continue;
        };
        let ip = endpoint.addresses[0].clone();
        let address = (ip.clone(), pod.uid().to_owned());
        let mut value = json!({
            "ip": ip,
            "targetRef": {
                "kind": "Pod", "namespace": pod.namespace(), "name": pod.name(), "uid": pod.uid(),
            },
        });
        if let Some(node) = endpoint.node_name {
            value["nodeName"] = node.into();
        }
        if let Some(hostname) = endpoint.hostname {
            value["hostname"] = hostname.into();
        }
        let ready = publish_not_ready || serving;
        for port in ports_of(service, ports::resolve(service, pod)) {
            let known = by_port.entry(port).or_default().entry(address.clone()).or_default();
            *known |= ready;
        }
        addresses.insert(address, value);
    }
    pack(&addresses, by_port)
}

fn ports_of(service: &Service, ports: Vec<EndpointPort>) -> Vec<Port> {
    let has_no_ports =
        service.spec.as_ref().is_none_or(|spec| spec.ports.as_ref().is_none_or(Vec::is_empty));
    if has_no_ports {
        return if is_headless(service) { vec![None] } else { Vec::new() };
    }
    let port = |port: EndpointPort| {
        let (name, protocol) = (port.name.unwrap_or_default(), port.protocol.unwrap_or_default());
        Some((name, port.port.unwrap_or_default(), protocol, port.app_protocol))
    };
    ports.into_iter().map(port).collect()
}

/// Groups ports with the same addresses into subsets. If there are too many addresses, ready ones
/// are kept.
fn pack(
    addresses: &BTreeMap<Address, Value>,
    by_port: BTreeMap<Port, BTreeMap<Address, bool>>,
) -> (Value, bool) {
    let mut groups: BTreeMap<BTreeMap<Address, bool>, BTreeSet<Port>> = BTreeMap::new();
    for (port, at) in by_port {
        groups.entry(at).or_default().insert(port);
    }
    let total: usize = groups.keys().map(BTreeMap::len).sum();
    let ready: usize = groups.keys().map(|at| at.values().filter(|ready| **ready).count()).sum();
    let mut capacity =
        [ready.min(ADDRESSES_MAX), (total - ready).min(ADDRESSES_MAX.saturating_sub(ready))];
    let mut by_ports: Vec<_> = groups.into_iter().map(|(at, ports)| (ports, at)).collect();
    by_ports.sort();
    let mut subsets = Vec::new();
    for (ports, at) in by_ports {
        let mut subset = json!({});
        for (index, (field, state)) in
            [("addresses", true), ("notReadyAddresses", false)].into_iter().enumerate()
        {
            let in_state = at.iter().filter(|(_, ready)| **ready == state);
            let found: Vec<Value> = in_state
                .filter_map(|(address, _)| addresses.get(address).cloned())
                .take(capacity[index])
                .collect();
            capacity[index] -= found.len();
            if !found.is_empty() {
                subset[field] = Value::Array(found);
            }
        }
        if subset.as_object().is_none_or(kontiki_json::Map::is_empty) {
            continue;
        }
        let ports: Vec<Value> = ports.into_iter().flatten().map(port_value).collect();
        if !ports.is_empty() {
            subset["ports"] = Value::Array(ports);
        }
        subsets.push(subset);
    }
    (Value::Array(subsets), total > ADDRESSES_MAX)
}

fn port_value((name, number, protocol, app): (String, i32, String, Option<String>)) -> Value {
    let mut port = json!({"port": number, "protocol": protocol});
    if !name.is_empty() {
        port["name"] = name.into();
    }
    if let Some(app) = app {
        port["appProtocol"] = app.into();
    }
    port
}

#[cfg(test)]
mod tests;
