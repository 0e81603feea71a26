//! Without a pool: every Service has the addresses of the nodes, and a port belongs to one Service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
};
use kontiki_api::{
    Object,
    load_balancer::{PORTS_IN_USE_ANNOTATION, parse_ports, port_name},
};

use super::{addresses_of, differs, families, ingress, is_of_family, outcome::Outcome};
use crate::{
    cluster_cache::{ClusterCache, Delta, Key},
    nodes,
};

/// Most nodes whose addresses a Service lists. All others forward its packets too.
const NODES_MAX: usize = 100;

/// Upstream's label of nodes that load balancers do not use.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The taint of nodes that the cluster autoscaler is about to remove.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// Whether a change of a node may change addresses of Services.
pub(super) fn matters(delta: &Delta<'_, Node>) -> bool {
    differs(delta, is_usable)
        || differs(delta, all_addresses)
        || differs(delta, |node| annotation(node).to_owned())
}

/// Whether only nodes with endpoints of the Service serve it.
pub(super) fn is_local(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

pub(super) fn all_addresses(node: &Node) -> Vec<IpAddr> {
    ["ExternalIP", "InternalIP"].into_iter().flat_map(|kind| addresses_of(node, kind)).collect()
}

fn annotation(node: &Node) -> &str {
    let annotations = node.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(PORTS_IN_USE_ANNOTATION)).map_or("", String::as_str)
}

fn is_usable(node: &Node) -> bool {
    let label = node.metadata.labels.as_ref().and_then(|labels| labels.get(EXCLUDED));
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    nodes::takes_traffic(node)
        && !node.is_deleting()
        && label.is_none_or(|value| matches!(value.as_str(), "false" | "False" | "FALSE" | "0"))
        && !taints.into_iter().flatten().any(|taint| taint.key == TO_BE_DELETED)
}

/// Assigns addresses to the Services in order. The first Service to use a port gets that port.
pub(super) fn assign<'a>(
    cache: &ClusterCache,
    services: &[&'a Arc<Service>],
) -> Vec<(&'a Service, Outcome)> {
    let usable: Vec<&Arc<Node>> = cache.nodes.iter().filter(|node| is_usable(node)).collect();
    let mut holders: BTreeMap<String, Key> = BTreeMap::new();
    let mut assigned = Vec::new();
    for service in services {
        let ports = ports(service);
        let taken = ports.iter().find_map(|port| Some((port, holders.get(port)?)));
        let outcome = match taken {
            Some((port, holder)) => problem(
                "PortInUse",
                format!("port {port} of the nodes is used by Service {holder}"),
            ),
            None => addresses(cache, service, &usable, &ports),
        };
        if !matches!(outcome, Outcome::Problem { .. }) {
            let key = Key::from_object(&***service);
            holders.extend(ports.into_iter().map(|port| (port, key.clone())));
        }
        assigned.push((&***service, outcome));
    }
    assigned
}

/// No address: the nodes forward no packets to the Service.
fn problem(reason: &'static str, message: String) -> Outcome {
    Outcome::Problem { kept: Vec::new(), reason, message }
}

fn ports(service: &Service) -> BTreeSet<String> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| port_name(port.port, port.protocol.as_deref())).collect()
}

fn addresses(
    cache: &ClusterCache,
    service: &Service,
    usable: &[&Arc<Node>],
    ports: &BTreeSet<String>,
) -> Outcome {
    let has_address = !ingress(service).is_empty();
    if usable.is_empty() {
        // Keep existing addresses: if all nodes seem down, the observer is more likely at fault.
        return if has_address {
            Outcome::Unchanged("no node is ready")
        } else {
            problem("NoNodes", "there are no available nodes".to_owned())
        };
    }
    let serving = is_local(service).then(|| nodes_with_endpoints(cache, service));
    let serves = |node: &Node| serving.as_ref().is_none_or(|names| names.contains(node.name()));
    let serving: Vec<&&Arc<Node>> = usable.iter().filter(|node| serves(node)).collect();
    if serving.is_empty() {
        return Outcome::Unchanged("no node has a ready endpoint");
    }
    let is_free =
        |node: &Node| !parse_ports(annotation(node)).iter().any(|port| ports.contains(*port));
    let free: Vec<&&Arc<Node>> = serving.iter().copied().filter(|node| is_free(node)).collect();
    if free.is_empty() {
        let used = serving.iter().flat_map(|node| parse_ports(annotation(node)));
        let used: BTreeSet<&str> = used.filter(|port| ports.contains(*port)).collect();
        let used = used.into_iter().collect::<Vec<_>>().join(", ");
        let message = format!("processes of the nodes themselves listen on port {used}");
        return problem("PortInUse", message);
    }
    let families = families(service);
    let of_node = |node: &&&Arc<Node>| {
        let one = |family: &&str| {
            let mut all = all_addresses(node).into_iter();
            all.find(|address| is_of_family(*address, family))
        };
        families.iter().filter_map(one).collect::<Vec<_>>()
    };
    Outcome::Addresses(free.iter().take(NODES_MAX).flat_map(of_node).collect())
}

fn nodes_with_endpoints(cache: &ClusterCache, service: &Service) -> BTreeSet<String> {
    let slices = cache.owned::<EndpointSlice>(service.uid());
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints.filter(|endpoint| {
        endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
    });
    ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()
}
