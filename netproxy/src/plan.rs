//! Computes the routes of services on this node. Pure.
//!
//! A [`Route`] is an address and port with the endpoints behind it. Traffic policies, endpoint
//! conditions and address families are resolved here, so that the ruleset only translates routes.

mod balancer;
mod endpoints;
mod slots;
mod types;

use std::{net::IpAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use kontiki_api::{dns_service::PROXY_NAME_LABEL, load_balancer};
use kontiki_feed::EndpointSlice;

pub use self::{
    balancer::{pool_addresses, ports_in_use, uses_node_addresses},
    endpoints::{Candidate, Hint, candidates, count_ready_local, local_addresses},
    slots::{Slots, SlotsPolicy},
    types::{
        Backend, ClientScope, Endpoint, Family, Frontend, LocalNode, Masquerade, Port, Protocol,
        Route,
    },
};

/// The default of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const AFFINITY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10_800);

/// The routes of one service on a node.
pub fn routes(service: &Service, slices: &[Arc<EndpointSlice>], here: LocalNode<'_>) -> Vec<Route> {
    let Some(spec) = proxied_spec(service) else { return Vec::new() };
    let mut routes = Vec::new();
    let balancer = balancer::addresses(service, here);
    for port in spec.ports.iter().flatten() {
        for family in Family::ALL {
            let candidates = candidates(slices, port.name.as_deref(), family, here);
            port_routes(&mut routes, &balancer, spec, port, family, &candidates);
        }
    }
    let in_use = ports_in_use(service, slices, here);
    routes.retain(|route| !balancer::is_at_port_in_use(route.frontend, &in_use, here));
    routes.retain(|route| !balancer::is_gateway_port(route.frontend, spec, slices, here));
    if uses_node_addresses(service) {
        balancer::prefer_local(&mut routes, &balancer);
    }
    let ranges = load_balancer::source_ranges(service);
    for route in &mut routes {
        if let Frontend::Address { address, .. } = route.frontend
            && balancer.contains(&address)
        {
            match &ranges {
                Ok(ranges) => route.sources = source_ranges(ranges, address, here),
                Err(_) => route.backend = Backend::Drop,
            }
        }
    }
    routes
}

/// The port at which load balancers check whether this node has endpoints of a service.
pub fn health_check_port(service: &Service) -> Option<u16> {
    let spec = proxied_spec(service)?;
    let has_health_check = spec.type_.as_deref() == Some("LoadBalancer")
        && spec.external_traffic_policy.as_deref() == Some("Local");
    let port = spec.health_check_node_port.filter(|_| has_health_check)?;
    u16::try_from(port).ok().filter(|port| *port > 0)
}

/// The spec of a service that has a cluster address and no other proxy.
fn proxied_spec(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref()?;
    let has_other_proxy =
        service.metadata.labels.iter().flatten().any(|(k, _)| k == PROXY_NAME_LABEL);
    let is_name = spec.type_.as_deref() == Some("ExternalName");
    (!has_other_proxy && !is_name && cluster_addresses(spec).next().is_some()).then_some(spec)
}

/// The cluster addresses of a service; none if it is headless.
pub fn cluster_addresses(spec: &ServiceSpec) -> impl Iterator<Item = IpAddr> {
    let many = spec.cluster_ips.iter().flatten();
    let one =
        spec.cluster_ip.iter().filter(|_| spec.cluster_ips.as_ref().is_none_or(Vec::is_empty));
    many.chain(one).filter_map(|address| address.parse().ok())
}

fn port_routes(
    routes: &mut Vec<Route>,
    balancer: &[IpAddr],
    spec: &ServiceSpec,
    port: &ServicePort,
    family: Family,
    candidates: &[Candidate],
) {
    let protocol = Protocol::parse(port.protocol.as_deref());
    let (Some(protocol), Ok(number)) = (protocol, u16::try_from(port.port)) else { return };
    let affinity = affinity(spec);
    let everywhere = endpoints::select(candidates);
    let here = endpoints::select_local(candidates);
    let is_local = |policy: &Option<String>| policy.as_deref() == Some("Local");
    let serving =
        if protocol == Protocol::Udp { endpoints::serving(candidates) } else { Vec::new() };
    let address_route = |address, scope, backend| Route {
        frontend: Frontend::Address { address, protocol, port: number },
        scope,
        backend,
        sources: Vec::new(),
        serving: serving.clone(),
    };

    let internal = if is_local(&spec.internal_traffic_policy) { &here } else { &everywhere };
    let any_at_all = !everywhere.is_empty();
    let internal_backend = backend(internal, any_at_all, Masquerade::OutsideCluster, affinity);
    for address in
        cluster_addresses(spec).filter(|address| Family::from_address(*address) == family)
    {
        routes.push(address_route(address, ClientScope::All, internal_backend.clone()));
    }

    // The external traffic policy does not apply to clients inside the cluster.
    let is_external_local = is_local(&spec.external_traffic_policy);
    let external_backend = if is_external_local {
        backend(&here, any_at_all, Masquerade::Never, affinity)
    } else {
        backend(&everywhere, any_at_all, Masquerade::Always, affinity)
    };
    let cluster_backend = backend(&everywhere, any_at_all, Masquerade::Never, affinity);
    let mut external = |frontend: Frontend| {
        let route = |scope, backend: &Backend| Route {
            frontend,
            scope,
            backend: backend.clone(),
            sources: Vec::new(),
            serving: serving.clone(),
        };
        routes.push(route(ClientScope::All, &external_backend));
        if is_external_local {
            routes.push(route(ClientScope::Cluster, &cluster_backend));
        }
    };
    for address in
        external_addresses(balancer, spec).filter(|ip| Family::from_address(*ip) == family)
    {
        external(Frontend::Address { address, protocol, port: number });
    }
    let node_port =
        port.node_port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
    let has_family = cluster_addresses(spec).any(|address| Family::from_address(address) == family);
    if let Some(port) = node_port.filter(|_| has_family) {
        external(Frontend::NodePort { family, protocol, port });
    }
}

/// External addresses: `externalIPs`, and those of the load balancer.
fn external_addresses<'a>(
    balancer: &'a [IpAddr],
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = IpAddr> {
    let own = spec.external_ips.iter().flatten().filter_map(|text| text.parse().ok());
    own.chain(balancer.iter().copied())
}

/// The client ranges of a load balancer's address; empty if all clients are allowed.
fn source_ranges(ranges: &[IpNet], address: IpAddr, here: LocalNode<'_>) -> Vec<IpNet> {
    let same_family =
        |range: &IpNet| Family::from_address(range.addr()) == Family::from_address(address);
    let mut ranges: Vec<IpNet> = ranges.iter().copied().filter(same_family).collect();
    if ranges.iter().any(|range| range.prefix_len() == 0) {
        return Vec::new();
    }
    // If the address is assigned to the node, the node's packets to it have it as their source.
    if here.addresses.iter().any(|own| ranges.iter().any(|range| range.contains(own))) {
        ranges.push(address.into());
    }
    IpNet::aggregate(&ranges)
}

fn affinity(spec: &ServiceSpec) -> Option<Duration> {
    if spec.session_affinity.as_deref() != Some("ClientIP") {
        return None;
    }
    let client = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
    let seconds = client.and_then(|client| client.timeout_seconds);
    let timeout = seconds.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
    Some(timeout.unwrap_or(AFFINITY_TIMEOUT_DEFAULT))
}

/// The backend for a list of endpoints. Without endpoints in the whole cluster, clients are
/// rejected immediately. Without local ones, packets are dropped, so that a load balancer can
/// choose another node.
fn backend(
    endpoints: &[Endpoint],
    has_endpoints: bool,
    masquerade: Masquerade,
    affinity: Option<Duration>,
) -> Backend {
    match (endpoints.is_empty(), has_endpoints) {
        (false, _) => Backend::Endpoints { endpoints: endpoints.to_vec(), masquerade, affinity },
        (true, true) => Backend::Drop,
        (true, false) => Backend::Reject,
    }
}

#[cfg(test)]
mod tests;
