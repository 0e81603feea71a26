//! Hints: which clients should use an endpoint.
//!
//! With `trafficDistribution`, an endpoint serves the clients in its zone or on its node. With the
//! annotation `service.kubernetes.io/topology-mode: Auto`, zones get endpoints in proportion to
//! their nodes' CPUs, if there are enough endpoints.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone},
};
use kontiki_api::quantity::Quantity;

use super::{Group, endpoint::zone_of};
use crate::{action::EventNote, cluster_cache::ClusterCache, nodes};

const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// The former name, which takes precedence.
const TOPOLOGY_AWARE_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// The share by which an endpoint may get more traffic than others.
const OVERLOAD_MAX: f64 = 0.2;
/// Nodes with one of these labels do not count, unless it has the value that servers give
/// themselves. These run pods like any worker, and may be the only nodes.
const EXCLUDED: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// Each zone's fraction of the CPUs of all nodes.
type Shares = BTreeMap<String, f64>;

/// Adds hints to the ready endpoints of a Service. Returns Events about topology hints.
pub(super) fn add(
    cache: &ClusterCache,
    service: &Service,
    groups: &mut [(Group, Vec<Endpoint>)],
) -> Vec<EventNote> {
    if !is_by_capacity(service) {
        let spec = service.spec.as_ref();
        let distribution = spec.and_then(|spec| spec.traffic_distribution.as_deref());
        let all = groups.iter_mut().flat_map(|(_, endpoints)| endpoints);
        for endpoint in all.filter(|endpoint| is_ready(endpoint)) {
            endpoint.hints = distribution.and_then(|distribution| near(distribution, endpoint));
        }
        return Vec::new();
    }
    let shares = shares(cache.nodes.iter().map(|node| &**node));
    let mut notes = Vec::new();
    for family in super::address_types(service) {
        let of_family = groups.iter_mut().filter(|(group, _)| group.address_type == family);
        let all = of_family.flat_map(|(_, endpoints)| endpoints);
        let ready: Vec<&mut Endpoint> = all.filter(|endpoint| is_ready(endpoint)).collect();
        let zones: Vec<Option<&str>> = ready.iter().map(|one| one.zone.as_deref()).collect();
        let allocated = allocate(shares.as_ref(), &zones);
        let with_family = |text: &str| format!("{text}, addressType: {family}");
        notes.push(match allocated {
            Ok(zones) => {
                for (endpoint, zone) in ready.into_iter().zip(zones) {
                    let for_zones = for_zone(&zone);
                    endpoint.hints = Some(EndpointHints { for_zones, for_nodes: None });
                }
                let message = with_family("Topology Aware Hints has been enabled");
                EventNote::normal(service, "TopologyAwareHintsEnabled", message)
            }
            Err(reason) => {
                EventNote::warning(service, "TopologyAwareHintsDisabled", with_family(&reason))
            }
        });
    }
    notes
}

/// Whether a Service has the topology mode `Auto`, which allocates endpoints by zone capacity.
pub(super) fn is_by_capacity(service: &Service) -> bool {
    let annotations = service.metadata.annotations.as_ref();
    let value =
        annotations.and_then(|all| all.get(TOPOLOGY_AWARE_HINTS).or(all.get(TOPOLOGY_MODE)));
    value.is_some_and(|value| value == "Auto" || value == "auto")
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) == Some(true)
}

fn for_zone(zone: &str) -> Option<Vec<ForZone>> {
    Some(vec![ForZone { name: zone.to_owned() }])
}

/// The hints for clients near an endpoint.
fn near(distribution: &str, endpoint: &Endpoint) -> Option<EndpointHints> {
    let prefers_node = match distribution {
        "PreferClose" | "PreferSameZone" => false,
        "PreferSameNode" => true,
        _ => return None,
    };
    let for_zones = endpoint.zone.as_deref().and_then(for_zone);
    let node = endpoint.node_name.as_ref().filter(|_| prefers_node);
    let for_nodes = node.map(|node| vec![ForNode { name: node.clone() }]);
    let has_any = for_zones.is_some() || for_nodes.is_some();
    has_any.then_some(EndpointHints { for_zones, for_nodes })
}

/// Returns a node's zone and allocatable millicores; `None` if the node is not counted.
pub(super) fn capacity(node: &Node) -> Option<(Option<&str>, i64)> {
    let labels = node.metadata.labels.as_ref();
    let is_excluded =
        EXCLUDED.iter().filter_map(|name| labels?.get(*name)).any(|role| role != "true");
    if is_excluded || !nodes::takes_traffic(node) {
        return None;
    }
    let cpu = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get("cpu"));
    let cpu = cpu.and_then(|cpu| Quantity::parse(&cpu.0).ok()).map_or(0, |cpu| cpu.millis());
    Some((zone_of(node), cpu))
}

/// `None` if a node lacks a zone or CPUs, or if there are not several zones.
fn shares<'a>(nodes: impl Iterator<Item = &'a Node>) -> Option<Shares> {
    let mut zones: BTreeMap<String, i64> = BTreeMap::new();
    for (zone, cpu) in nodes.filter_map(capacity) {
        *zones.entry(zone.filter(|zone| !zone.is_empty() && cpu > 0)?.to_owned()).or_default() +=
            cpu;
    }
    #[expect(clippy::cast_precision_loss, reason = "no cluster has that many CPUs")]
    let as_float = |cpu: i64| cpu as f64;
    let total = as_float(zones.values().sum());
    let shares = zones.into_iter().map(|(zone, cpu)| (zone, as_float(cpu) / total));
    Some(shares.collect::<Shares>()).filter(|shares| shares.len() > 1)
}

/// The zone whose clients should use each endpoint, given the endpoints' own zones.
fn allocate(shares: Option<&Shares>, endpoints: &[Option<&str>]) -> Result<Vec<String>, String> {
    let Some(shares) = shares else {
        return Err(
            "Insufficient Node information: allocatable CPU or zone not specified on one or \
                    more nodes"
                .to_owned(),
        );
    };
    let numbers = format!("({} endpoints, {} zones)", endpoints.len(), shares.len());
    if shares.len() > endpoints.len() {
        return Err(format!("Insufficient number of endpoints {numbers}"));
    }
    let count = f64::from(u32::try_from(endpoints.len()).unwrap_or(u32::MAX));
    let least = |share: f64| (share * count / (1.0 + OVERLOAD_MAX)).ceil();
    if shares.values().map(|share| least(*share)).sum::<f64>() > count {
        return Err(format!(
            "Unable to allocate minimum required endpoints to each zone without exceeding overload \
             threshold {numbers}"
        ));
    }
    let zones: Option<Vec<&str>> =
        endpoints.iter().map(|zone| zone.filter(|z| !z.is_empty())).collect();
    let Some(mut zones) = zones else {
        return Err("One or more endpoints do not have a zone specified".to_owned());
    };
    // The number of endpoints that each zone lacks. A negative number is a surplus.
    let mut missing: BTreeMap<&str, f64> = shares
        .iter()
        .map(|(zone, share)| (zone.as_str(), least(*share).max(share * count)))
        .collect();
    for zone in &zones {
        missing.entry(*zone).and_modify(|missing| *missing -= 1.0);
    }
    loop {
        let by_number = |a: &(&&str, &f64), b: &(&&str, &f64)| a.1.total_cmp(b.1);
        let most = missing.iter().max_by(by_number).map(|(zone, number)| (*zone, *number));
        let least = missing.iter().min_by(by_number).map(|(zone, number)| (*zone, -*number));
        let (Some((receiver, lack)), Some((giver, surplus))) = (most, least) else { break };
        if lack < 0.5 || surplus < 0.5 || (lack < 1.0 && surplus < 1.0) {
            break;
        }
        let Some(given) = zones.iter_mut().find(|zone| **zone == giver) else { break };
        *given = receiver;
        missing.entry(receiver).and_modify(|missing| *missing -= 1.0);
        missing.entry(giver).and_modify(|missing| *missing += 1.0);
    }
    Ok(zones.into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_get_endpoints_by_their_share_of_cpus() {
        let shares = |zones: &[(&str, f64)]| -> Shares {
            zones.iter().map(|(zone, share)| ((*zone).to_owned(), *share)).collect()
        };
        let equal = shares(&[("a", 0.5), ("b", 0.5)]);
        let uneven = shares(&[("a", 0.75), ("b", 0.25)]);
        let thirds = shares(&[("a", 1.0 / 3.0), ("b", 1.0 / 3.0), ("c", 1.0 / 3.0)]);
        let rows = [
            (Some(&equal), "a b", "a b"),
            (Some(&equal), "a a a a", "b b a a"),
            (Some(&equal), "a a a b", "b a a b"),
            (Some(&uneven), "a b a b", "a a a b"),
            (Some(&uneven), "a a a b", "a a a b"),
            (Some(&thirds), "a a a b b c", "c a a b b c"),
            (Some(&thirds), "a b", "Insufficient number of endpoints (2 endpoints, 3 zones)"),
            (Some(&thirds), "a b c c", "Unable to allocate minimum required endpoints"),
            (Some(&equal), "a -", "One or more endpoints do not have a zone"),
            (None, "a b", "Insufficient Node information"),
        ];
        for (shares, endpoints, expected) in rows {
            let own: Vec<Option<&str>> =
                endpoints.split(' ').map(|zone| Some(zone).filter(|zone| *zone != "-")).collect();
            let found = allocate(shares, &own).map(|zones| zones.join(" "));
            let found = found.unwrap_or_else(|message| message);
            assert!(found.starts_with(expected), "{endpoints}: {found}");
        }
    }
}
