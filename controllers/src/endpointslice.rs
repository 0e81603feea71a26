//! EndpointSlices of Services with a selector.
//!
//! A plan computes the endpoints ([`endpoint`], [`ports`], [`hints`]) and distributes them over slices
//! ([`pack`]). An endpoint stays in its slice, so that few slices are written.

pub(crate) mod endpoint;
mod hints;
pub(crate) mod pack;
pub(crate) mod ports;
pub(crate) mod unreachable;
pub(crate) mod urgency;

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::{
        core::v1::{Node, Service},
        discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::{Object, selector::labels};

use crate::{
    action::{Action, Context, Plan, Target, controller_reference},
    cluster_cache::{CachedPod, Change, ClusterCache, Delta, Key, Kind},
    controller::{Controller, Keys, Urgency},
    pods,
};

pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";
/// Maximum number of endpoints in one slice.
const ENDPOINTS_MAX: usize = 100;

pub(crate) struct EndpointSliceController;

impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn workers(&self) -> usize {
        crate::controller::POD_CHURN_WORKERS
    }

    fn batch_period(&self, pause: Duration) -> Duration {
        pause / 8
    }

    fn event_source(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn queue_name(&self) -> &'static str {
        "endpoint_slice"
    }

    fn urgency(&self, cache: &ClusterCache, change: &Change<'_>, key: &Key) -> Urgency {
        urgency::of(cache, change, key)
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        unreachable::wake(cache, change, keys);
        match change {
            Change::Service(delta) => keys.extend(delta.sides().map(Key::from_object)),
            Change::EndpointSlice(delta) => {
                for slice in delta.sides().filter(|slice| is_managed(slice)) {
                    let service = service_name(slice).unwrap_or_default();
                    keys.insert(Key::new(slice.namespace(), service));
                }
            }
            Change::Pod(delta) => wake_by_pod(cache, delta, keys),
            Change::Node(delta) => {
                let has_moved =
                    delta.old.and_then(endpoint::zone_of) != delta.new.and_then(endpoint::zone_of);
                if has_moved {
                    wake_by_node(cache, delta, keys);
                }
                if has_moved
                    || delta.old.and_then(hints::capacity) != delta.new.and_then(hints::capacity)
                {
                    let services =
                        cache.services.iter().filter(|service| hints::is_by_capacity(service));
                    keys.extend(services.map(|service| Key::from_object(&**service)));
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.services.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context)
    }
}

/// Adds the Services that select a pod whose endpoint changed.
pub(crate) fn wake_by_pod(cache: &ClusterCache, delta: &Delta<'_, CachedPod>, keys: &mut Keys) {
    if let (Some(old), Some(new)) = (delta.old, delta.new)
        && !endpoint::differs(old, new)
    {
        return;
    }
    // A pod without an address is not an endpoint.
    for pod in
        delta.sides().filter(|pod| pod.status.pod_ip.is_some() || pod.status.pod_ips.is_some())
    {
        for service in cache.services.in_namespace(pod.namespace()) {
            let pairs = selector_of(service);
            if pairs.is_some_and(|pairs| labels::contain(&*pod.labels, pairs)) {
                keys.insert(Key::from_object(&**service));
            }
        }
    }
}

/// Adds the Services that select pods of a node.
fn wake_by_node(cache: &ClusterCache, delta: &Delta<'_, Node>, keys: &mut Keys) {
    for pod in cache.pod_index.on_node(delta.latest().map_or("", Object::name)) {
        wake_by_pod(cache, &Delta { old: None, new: Some(pod) }, keys);
    }
}

pub(crate) fn selected<'a>(
    cache: &'a ClusterCache,
    service: &Service,
    pairs: &BTreeMap<String, String>,
) -> Vec<&'a CachedPod> {
    cache.pod_index.selected(service.namespace(), |all| labels::contain(all, pairs))
}

/// The selector of a Service; `None` if it is empty.
pub(crate) fn selector_of(service: &Service) -> Option<&BTreeMap<String, String>> {
    service.spec.as_ref()?.selector.as_ref().filter(|pairs| !pairs.is_empty())
}

fn label<'a>(slice: &'a EndpointSlice, name: &str) -> Option<&'a str> {
    slice.metadata.labels.as_ref()?.get(name).map(String::as_str)
}

fn is_managed(slice: &EndpointSlice) -> bool {
    label(slice, MANAGED_BY) == Some(MANAGER)
}

pub(crate) fn service_name(slice: &EndpointSlice) -> Option<&str> {
    label(slice, SERVICE_NAME)
}

/// Endpoints with the same address family and ports share slices.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Group {
    pub(crate) address_type: &'static str,
    pub(crate) ports: Vec<EndpointPort>,
}

/// Updates the slices of one Service.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, _context: Context<'_>) -> Plan {
    let existing: Vec<&EndpointSlice> = cache
        .endpoint_slices
        .in_namespace(&key.namespace)
        .map(|slice| &**slice)
        .filter(|slice| is_managed(slice) && service_name(slice) == Some(key.name.as_str()))
        .filter(|slice| !slice.is_deleting())
        .collect();
    if cache.unreadable.contains(Kind::Service, key) {
        return Plan::nothing("the Service cannot be decoded");
    }
    let service = cache.services.get(key).filter(|service| !service.is_deleting());
    let Some(service) = service else {
        let mut plan = Plan::nothing("the Service does not exist");
        plan.then(existing.into_iter().map(|slice| Action::delete(Target::from_object(slice))));
        return plan;
    };
    let namespace = cache.namespaces.get(&Key::new("", key.namespace.as_str()));
    if namespace.is_some_and(|namespace| namespace.is_deleting()) {
        return Plan::nothing("its namespace is being deleted");
    }
    let Some(pairs) = selector_of(service) else {
        return Plan::nothing("the Service has no selector");
    };
    if service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("ExternalName") {
        return Plan::nothing("the Service has the type ExternalName");
    }
    let mut groups = groups(cache, service, pairs);
    let notes = hints::add(cache, service, &mut groups);
    let mut plan = Plan { lasting: notes, ..Plan::default() };
    plan.then(pack::plan(&metadata(service), &existing, groups));
    plan
}

/// The metadata of the slices of a Service.
fn metadata(service: &Service) -> ObjectMeta {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    } else {
        labels.remove(HEADLESS);
    }
    labels.insert(SERVICE_NAME.to_owned(), service.name().to_owned());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    ObjectMeta {
        generate_name: Some(format!("{}-", service.name())),
        namespace: Some(service.namespace().to_owned()),
        labels: Some(labels),
        owner_references: Some(vec![controller_reference(service)]),
        ..ObjectMeta::default()
    }
}

/// Whether a Service has no cluster IP.
pub(crate) fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}

/// The endpoints of a Service by group.
fn groups(
    cache: &ClusterCache,
    service: &Service,
    pairs: &BTreeMap<String, String>,
) -> Vec<(Group, Vec<Endpoint>)> {
    let mut groups: Vec<(Group, Vec<Endpoint>)> = Vec::new();
    let families = address_types(service);
    let excluded: Vec<_> = families
        .iter()
        .map(|family| unreachable::excluded(cache, service, pairs, family))
        .collect();
    for pod in selected(cache, service, pairs) {
        if pods::is_terminal(pod) {
            continue;
        }
        for (address_type, excluded) in families.iter().zip(&excluded) {
            let serving = pods::is_ready(pod) && !excluded.contains(pod.name());
            let Some(endpoint) = endpoint::from_pod(cache, service, pod, address_type, serving)
            else {
                continue;
            };
            let group = Group { address_type, ports: ports::resolve(service, pod) };
            match groups.iter_mut().find(|(known, _)| *known == group) {
                Some((_, endpoints)) => endpoints.push(endpoint),
                None => groups.push((group, vec![endpoint])),
            }
        }
    }
    // A Service without endpoints still has one slice for each family, so that clients can tell
    // this from a slice that is not written yet.
    for address_type in families {
        if !groups.iter().any(|(group, _)| group.address_type == address_type) {
            groups.push((Group { address_type, ports: Vec::new() }, Vec::new()));
        }
    }
    groups
}

/// The address families of a Service, the primary first.
pub(crate) fn address_types(service: &Service) -> Vec<&'static str> {
    let spec = service.spec.as_ref();
    let families: Vec<&'static str> = spec
        .and_then(|spec| spec.ip_families.as_ref())
        .into_iter()
        .flatten()
        .map(|family| if family == "IPv6" { "IPv6" } else { "IPv4" })
        .collect();
    if families.is_empty() { vec!["IPv4"] } else { families }
}

#[cfg(test)]
mod tests;
