//! Determines the addresses of a Gateway: those of the nodes that serve it, or those of its
//! LoadBalancer Service.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use k8s_openapi::{
    api::core::v1::{Node, Service},
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kontiki_api::{Object, ingress, pod_network};
use kontiki_gateway::{Addresses, types::Gateway};

/// The maximum number of addresses in a Gateway's status.
const ADDRESSES_MAX: usize = 16;
/// The maximum number of nodes that are endpoints of a Gateway's Service.
const HOSTS_MAX: usize = 100;
/// The condition type that reports why a LoadBalancer Service has no address.
const NO_ADDRESS: &str = "kontiki.dev/LoadBalancerAddress";

/// The fields of a node that are relevant to Gateways.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) internal: Vec<IpAddr>,
    external: Vec<IpAddr>,
    is_ready: bool,
    is_chosen: bool,
    knows_gateways: bool,
}

impl Host {
    pub(crate) fn new(node: &Node) -> Host {
        let addresses = |kind: &str| {
            let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            all.filter(|address| address.type_ == kind)
                .filter_map(|address| address.address.parse().ok())
                .collect()
        };
        let mut conditions =
            node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let labels = node.metadata.labels.as_ref();
        Host {
            name: node.name().to_owned(),
            internal: addresses("InternalIP"),
            external: addresses("ExternalIP"),
            is_ready: conditions
                .any(|condition| condition.type_ == "Ready" && condition.status == "True")
                && !kontiki_heartbeat::repels_traffic(node)
                && !node.is_deleting(),
            is_chosen: labels.is_some_and(|labels| labels.contains_key(ingress::NODE_LABEL)),
            knows_gateways: !pod_network::is_of_earlier_release(node),
        }
    }
}

/// Returns up to `HOSTS_MAX` ready nodes that serve Gateways. If none is ready, readiness is
/// ignored, because the control plane's view is then probably wrong.
pub(crate) fn hosts(nodes: &[Arc<Node>]) -> Vec<Host> {
    let mut hosts: Vec<Host> = nodes.iter().map(|node| Host::new(node)).collect();
    let any_chosen = hosts.iter().any(|host| host.is_chosen);
    hosts.retain(|host| host.knows_gateways && host.is_chosen == any_chosen);
    let any_ready = hosts.iter().any(|host| host.is_ready);
    hosts.retain(|host| host.is_ready == any_ready);
    hosts.truncate(HOSTS_MAX);
    hosts
}

/// Returns the node addresses at which a Gateway is reachable in a cluster without a load balancer
/// pool.
pub(crate) fn shared(gateway: &Gateway, hosts: &[Host]) -> Addresses {
    let all = hosts
        .iter()
        .flat_map(|host| if host.external.is_empty() { &host.internal } else { &host.external });
    let mut all = Vec::from_iter(all.copied());
    let wanted = requested(gateway);
    all.sort_by_key(|address| !wanted.contains(address));
    all.truncate(ADDRESSES_MAX);
    Addresses::Shared(all)
}

/// Returns the addresses that a Gateway's Service got from the load balancer pool, or why they are
/// unusable or missing.
pub(crate) fn own(gateway: &Gateway, service: &Service) -> Addresses {
    let mut given = assigned(service);
    let wanted = requested(gateway);
    let ipv4 = wanted.iter().filter(|address| address.is_ipv4()).count();
    match problem(service) {
        Some(problem) if wanted.is_empty() => Addresses::NotAssigned(problem.message.clone()),
        Some(problem) => Addresses::NotUsable(problem.message.clone()),
        None if ipv4 > 1 || wanted.len() - ipv4 > 1 => {
            Addresses::NotUsable("a Gateway can have one address of each family".to_owned())
        }
        None if given.is_empty() => {
            Addresses::NotAssigned(format!("Service {} has no address yet", service.name()))
        }
        None => {
            given.truncate(ADDRESSES_MAX);
            Addresses::Own(given)
        }
    }
}

pub(crate) fn requested(gateway: &Gateway) -> BTreeSet<IpAddr> {
    gateway.spec.addresses.iter().filter_map(|address| address.value.parse().ok()).collect()
}

fn assigned(service: &Service) -> Vec<IpAddr> {
    let balancer = service.status.iter().flat_map(|status| &status.load_balancer);
    let points = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
    points.filter_map(|point| point.ip.as_ref()?.parse().ok()).collect()
}

pub(crate) fn problem(service: &Service) -> Option<&Condition> {
    service
        .status
        .as_ref()?
        .conditions
        .as_ref()?
        .iter()
        .find(|condition| condition.type_ == NO_ADDRESS)
}
