//! Assigns load balancer addresses from a pool. Each Service gets one address per family, which is
//! exclusive unless the Service opts into sharing.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use k8s_openapi::api::core::v1::Service;
use kontiki_api::Object;

use super::{addresses_of, families, ingress, is_managed, is_of_family, nodes, outcome::Outcome};
use crate::{
    AddressRange,
    cluster_cache::{ClusterCache, Key, Kind},
    endpointslice,
};

/// Annotations that request specific addresses, including the MetalLB and kube-vip annotations.
const WISHES: [&str; 4] = [
    "kontiki.dev/load-balancer-ips",
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
];

/// The annotations that hold a sharing key. Services with the same key may request the same
/// address.
const SHARING_KEYS: [&str; 2] =
    ["metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];

/// Who has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Holder {
    Service(Key),
    Node(String),
    Server,
    Gateway,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Service(key) => write!(f, "Service {key}"),
            Holder::Node(name) => write!(f, "node {name}"),
            Holder::Server => f.write_str("an API server"),
            Holder::Gateway => f.write_str("the servers' gateway"),
        }
    }
}

struct Pool<'a> {
    ranges: &'a [AddressRange],
    /// The first holder of each address.
    holders: BTreeMap<IpAddr, Holder>,
    /// All Services that have an address from the pool.
    users: BTreeMap<IpAddr, Vec<&'a Service>>,
}

/// What each Service gets, in order.
pub(super) fn assign<'a>(
    ranges: &[AddressRange],
    gateways: &[IpAddr],
    cache: &ClusterCache,
    services: &[&'a Arc<Service>],
) -> Vec<(&'a Service, Outcome)> {
    if services.is_empty() {
        return Vec::new();
    }
    let mut holders = foreign(cache);
    holders.extend(gateways.iter().map(|gateway| (*gateway, Holder::Gateway)));
    let mut pool = Pool { ranges, holders, users: BTreeMap::new() };
    for service in services {
        for address in current(service).filter(|address| pool.has(*address)).collect::<Vec<_>>() {
            if pool.obstacle(service, address).is_none() {
                pool.give(service, address);
            }
        }
    }
    // Serve requests for specific addresses first, so that other Services cannot take them.
    let mut services = services.to_vec();
    services.sort_by_key(|service| wishes(service).is_ok_and(|wishes| wishes.is_empty()));
    services.into_iter().map(|service| (&**service, pool.addresses(service))).collect()
}

/// Addresses that the pool must not allocate, because they are used by nodes, API servers without a
/// Node, Services that this controller does not manage, or undecodable objects.
fn foreign(cache: &ClusterCache) -> BTreeMap<IpAddr, Holder> {
    let of_nodes = cache.nodes.iter().flat_map(|node| {
        let all = ["InternalIP", "ExternalIP"].into_iter();
        let all = all.flat_map(|kind| addresses_of(node, kind).collect::<Vec<_>>());
        all.map(|address| (address, Holder::Node(node.name().to_owned())))
    });
    let services = cache.services.iter().flat_map(|service| {
        let external = service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten());
        let external = external.filter_map(|text| text.parse().ok());
        let balancer = current(service).filter(|_| !is_managed(service));
        let holder = Holder::Service(Key::from_object(&**service));
        external.chain(balancer).map(move |address| (address, holder.clone())).collect::<Vec<_>>()
    });
    let unreadable = cache.unreadable.by_kind(Kind::Service).flat_map(|(key, service)| {
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
        let addresses =
            ingress.into_iter().flatten().filter_map(|entry| entry["ip"].as_str()?.parse().ok());
        addresses.map(|address| (address, Holder::Service(key.clone()))).collect::<Vec<_>>()
    });
    let slices = cache.endpoint_slices.in_namespace("default");
    let slices = slices.filter(|slice| endpointslice::service_name(slice) == Some("kubernetes"));
    let servers = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    let servers = servers.filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
    let servers = servers.map(|address| (address, Holder::Server));
    servers.chain(of_nodes).chain(services).chain(unreadable).collect()
}

fn current(service: &Service) -> impl Iterator<Item = IpAddr> {
    ingress(service).iter().filter_map(|point| point.ip.as_ref()?.parse().ok())
}

/// The addresses that a Service asks for.
fn wishes(service: &Service) -> Result<Vec<IpAddr>, String> {
    let annotations = service.metadata.annotations.as_ref();
    let noted = WISHES.iter().find_map(|name| annotations?.get(*name));
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_ref());
    let text = noted.or(field).map_or("", String::as_str);
    let all = text.split(',').map(str::trim).filter(|text| !text.is_empty());
    all.map(|text| text.parse().map_err(|_| text.to_owned())).collect()
}

/// Returns whether two Services can share an address: they need the same sharing key and disjoint
/// ports. Services with the traffic policy `Local` never share, because each could need the address
/// on a different node.
fn can_share(left: &Service, right: &Service) -> bool {
    fn key(service: &Service) -> Option<&String> {
        let annotations = service.metadata.annotations.as_ref()?;
        let key = SHARING_KEYS.iter().find_map(|name| annotations.get(*name));
        key.filter(|key| !key.is_empty() && !nodes::is_local(service))
    }
    fn ports(service: &Service) -> impl Iterator<Item = (i32, &str)> {
        let all = service.spec.iter().flat_map(|spec| &spec.ports).flatten();
        all.map(|port| (port.port, port.protocol.as_deref().unwrap_or("TCP")))
    }
    key(left).is_some()
        && key(left) == key(right)
        && !ports(left).any(|port| ports(right).any(|own| own == port))
}

impl<'a> Pool<'a> {
    /// Returns the holder that prevents a Service from getting an address.
    fn obstacle(&self, service: &Service, address: IpAddr) -> Option<Holder> {
        let Some(users) = self.users.get(&address) else {
            let own = Holder::Service(Key::from_object(service));
            return self.holders.get(&address).filter(|holder| **holder != own).cloned();
        };
        let mut others = users.iter().filter(|other| !std::ptr::eq(**other, service));
        others
            .find(|other| !can_share(service, other))
            .map(|other| Holder::Service(Key::from_object(*other)))
    }

    fn give(&mut self, service: &'a Service, address: IpAddr) {
        self.holders.entry(address).or_insert_with(|| Holder::Service(Key::from_object(service)));
        self.users.entry(address).or_default().push(service);
    }

    /// Whether an address is in the pool. Always true if this leader has no pool configured.
    fn has(&self, address: IpAddr) -> bool {
        self.ranges.is_empty() || self.ranges.iter().any(|range| range.contains(address))
    }

    fn addresses(&mut self, service: &'a Service) -> Outcome {
        let kept: Vec<IpAddr> = current(service)
            .filter(|address| self.has(*address) && self.obstacle(service, *address).is_none())
            .collect();
        let wishes = match self.possible_wishes(service) {
            Ok(wishes) => wishes,
            // An invalid request, such as a typo, does not remove the current addresses.
            Err((reason, message)) => return Outcome::Problem { kept, reason, message },
        };
        let mut chosen = Vec::new();
        for family in families(service) {
            let of_family =
                |all: &[IpAddr]| all.iter().copied().find(|address| is_of_family(*address, family));
            let address = of_family(&wishes).or_else(|| of_family(&kept));
            let address = address.or_else(|| self.next_free(family));
            if let Some(address) = address {
                self.give(service, address);
                chosen.push(address);
            }
        }
        if chosen.is_empty() {
            let families = families(service).join(" and ");
            let message = format!("no {families} address is free in the pool {}", self.text());
            return Outcome::Problem { kept, reason: "PoolExhausted", message };
        }
        Outcome::Addresses(chosen)
    }

    /// The addresses that a Service asks for, or why it cannot have them.
    fn possible_wishes(&self, service: &Service) -> Result<Vec<IpAddr>, (&'static str, String)> {
        let wishes = wishes(service)
            .map_err(|text| ("InvalidAddress", format!("{text:?} is not an address")))?;
        for wish in &wishes {
            if !self.has(*wish) {
                let message = format!("{wish} is not in the pool {}", self.text());
                return Err(("AddressNotInPool", message));
            }
            if let Some(other) = self.obstacle(service, *wish) {
                return Err(("AddressInUse", format!("{wish} is used by {other}")));
            }
        }
        Ok(wishes)
    }

    fn next_free(&self, family: &str) -> Option<IpAddr> {
        let ranges = self.ranges.iter().filter(|range| range.is_ipv4() == (family == "IPv4"));
        // At most `holders.len()` addresses are taken, so checking one more than that is enough.
        let all = ranges.flat_map(|range| range.iter().take(self.holders.len() + 1));
        all.into_iter().find(|address| !self.holders.contains_key(address))
    }

    fn text(&self) -> String {
        self.ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}
