//! Allocation and release of cluster IPs and node ports.

use std::{net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use kontiki_api::field::{Error, Errors, Path};
use kontiki_json::{Value, json};

use super::pool::{free_address, offset, pick_free};
use crate::{
    kinds::value::{child_mut, is_unset, items_mut, set, set_default_if_absent, text},
    strategy::Allocator,
};

/// The reservation key of a cluster IP.
pub(in crate::kinds) fn cluster_ip_key(address: IpAddr) -> String {
    format!("clusterips/{address}")
}

/// The reservation key of a node port.
pub(super) fn node_port_key(port: u64) -> String {
    format!("nodeports/{port}")
}

/// The cluster IPs of a Service.
pub(super) fn cluster_ips(spec: &Value) -> Vec<IpAddr> {
    if text(spec, "type") == "ExternalName" {
        return Vec::new();
    }
    let listed = spec["clusterIPs"].as_array().into_iter().flatten();
    listed.filter_map(|address| address.as_str()?.parse().ok()).collect()
}

pub(super) fn needs_cluster_ip(spec: &Value) -> bool {
    matches!(text(spec, "type"), "ClusterIP" | "NodePort" | "LoadBalancer")
}

fn needs_node_ports(spec: &Value) -> bool {
    match text(spec, "type") {
        "NodePort" => true,
        "LoadBalancer" => spec["allocateLoadBalancerNodePorts"] != false,
        _ => false,
    }
}

/// Whether clients outside the cluster can reach the Service, so that `externalTrafficPolicy`
/// applies.
pub(super) fn is_externally_accessible(spec: &Value) -> bool {
    let named = || spec["externalIPs"].as_array().is_some_and(|list| !list.is_empty());
    allows_node_ports(spec) || (text(spec, "type") == "ClusterIP" && named())
}

/// Whether the Service needs a `healthCheckNodePort`.
pub(super) fn needs_health_check_node_port(spec: &Value) -> bool {
    text(spec, "type") == "LoadBalancer" && text(spec, "externalTrafficPolicy") == "Local"
}

/// The port for health checks, if it is set.
pub(super) fn health_check_node_port(spec: &Value) -> Option<u64> {
    spec["healthCheckNodePort"].as_u64().filter(|port| *port != 0)
}

pub(super) fn allows_node_ports(spec: &Value) -> bool {
    matches!(text(spec, "type"), "NodePort" | "LoadBalancer")
}

/// Allocates cluster IPs and ports that the Service does not name.
pub(super) fn allocate(
    object: &mut Value,
    old: Option<&Value>,
    allocator: &dyn Allocator,
) -> Result<(), Errors> {
    let held = old.map(|old| cluster_ips(&old["spec"])).unwrap_or_default();
    let held_ports: Vec<u64> = old.map(|old| node_ports(&old["spec"])).unwrap_or_default();
    let Some(spec) = child_mut(object, "spec") else { return Ok(()) };
    if needs_cluster_ip(spec) {
        default_ip_families(spec, allocator.default_service_cidrs())?;
        // Invalid addresses and "None" are left to validation.
        let listed = spec["clusterIPs"].as_array().map_or(0, Vec::len);
        let twice = spec["ipFamilies"][0] == spec["ipFamilies"][1];
        let mut asked_for = spec["ipFamilies"].as_array().into_iter().flatten();
        let known = asked_for.all(|family| family == "IPv4" || family == "IPv6");
        if listed == cluster_ips(spec).len() && known && !twice {
            allocate_cluster_ips(spec, &held, allocator)?;
        }
    }
    if allows_node_ports(spec) {
        allocate_node_ports(spec, &held_ports, allocator)?;
    }
    if needs_health_check_node_port(spec) {
        allocate_health_check_node_port(spec, &held_ports, allocator)?;
    }
    Ok(())
}

/// All node ports of a Service, `healthCheckNodePort` included.
fn node_ports(spec: &Value) -> Vec<u64> {
    let ports = spec["ports"].as_array().into_iter().flatten();
    let named = ports.filter_map(|port| port["nodePort"].as_u64());
    named.chain(health_check_node_port(spec)).collect()
}

fn out_of_range_message(range: &RangeInclusive<u16>) -> String {
    let (first, last) = (range.start(), range.end());
    format!("provided port is not in the valid range. The range of valid ports is {first}-{last}")
}

fn allocate_health_check_node_port(
    spec: &mut Value,
    held: &[u64],
    allocator: &dyn Allocator,
) -> Result<(), Errors> {
    let range = allocator.node_port_range();
    let at = Path::new("spec").child("healthCheckNodePort");
    let served: Vec<u64> = node_ports(&json!({ "ports": spec["ports"] }));
    let taken = |port: u64| served.contains(&port) || allocator.is_reserved(&node_port_key(port));
    match health_check_node_port(spec) {
        Some(port) if !range.contains(&u16::try_from(port).unwrap_or(0)) => {
            Err(Error::invalid(&at, port, out_of_range_message(&range)).into())
        }
        Some(port) if !held.contains(&port) && taken(port) => {
            Err(Error::invalid(&at, port, "provided port is already allocated").into())
        }
        Some(_) => Ok(()),
        None => {
            let free = |port: u64| (!taken(port)).then_some(port);
            let (first, last) = (u64::from(*range.start()), u64::from(*range.end()));
            let port = pick_free(first, last, allocator, free).ok_or_else(|| {
                internal_error(&at, "failed to allocate a HealthCheck NodePort: range is full")
            })?;
            set(spec, "healthCheckNodePort", port);
            Ok(())
        }
    }
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn has_no_selector(spec: &Value) -> bool {
    spec["selector"].as_object().is_none_or(kontiki_json::Map::is_empty)
}

/// A headless Service without selector has endpoints of any IP family, even in a single-stack
/// cluster.
fn default_headless_families(spec: &mut Value, cidrs: &[IpNet]) {
    set_default_if_absent(spec, "ipFamilyPolicy", "RequireDualStack");
    let mut families = spec["ipFamilies"].as_array().cloned().unwrap_or_default();
    if families.is_empty() {
        families.extend(cidrs.first().map(|cidr| Value::from(family(cidr.addr()))));
    }
    if let [only] = families.as_slice()
        && text(spec, "ipFamilyPolicy") != "SingleStack"
    {
        let other = if only == "IPv4" { "IPv6" } else { "IPv4" };
        families.push(other.into());
    }
    set(spec, "ipFamilies", families);
}

/// Chooses the IP families: the requested ones, those of the given addresses, or the cluster's
/// primary.
fn default_ip_families(spec: &mut Value, cidrs: &[IpNet]) -> Result<(), Errors> {
    if text(spec, "clusterIP") == "None" && has_no_selector(spec) {
        default_headless_families(spec, cidrs);
        return Ok(());
    }
    set_default_if_absent(spec, "ipFamilyPolicy", "SingleStack");
    if text(spec, "ipFamilyPolicy") == "RequireDualStack" && cidrs.len() < 2 {
        let at = Path::new("spec").child("ipFamilyPolicy");
        let detail = "this cluster is not configured for dual-stack services";
        return Err(Error::invalid(&at, "RequireDualStack", detail).into());
    }
    let mut families: Vec<String> = spec["ipFamilies"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|family| family.as_str().map(str::to_owned))
        .collect();
    if families.is_empty() {
        families = cluster_ips(spec).into_iter().map(|ip| family(ip).to_owned()).collect();
    }
    let count = if text(spec, "ipFamilyPolicy") == "SingleStack" { 1 } else { cidrs.len() };
    for cidr in cidrs {
        let name = family(cidr.addr());
        if families.len() < count && !families.iter().any(|known| known == name) {
            families.push(name.to_owned());
        }
    }
    set(spec, "ipFamilies", families);
    Ok(())
}

fn allocate_cluster_ips(
    spec: &mut Value,
    held: &[IpAddr],
    allocator: &dyn Allocator,
) -> Result<(), Errors> {
    let families: Vec<String> = spec["ipFamilies"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|family| family.as_str().map(str::to_owned))
        .collect();
    let mut given = cluster_ips(spec);
    let at = Path::new("spec").child("clusterIPs");
    for address in given.iter().filter(|address| !held.contains(address)) {
        if let Some(refused) = requested_ip_error(*address, allocator) {
            let detail = format!("failed to allocate IP {address}: {refused}");
            return Err(Error::invalid(&at, spec["clusterIPs"].clone(), detail).into());
        }
    }
    for name in families.iter().skip(given.len()) {
        let mut ranges = allocator.all_service_cidrs();
        ranges.retain(|range| family(range.addr()) == *name);
        if ranges.is_empty() {
            let at = Path::new("spec").child("ipFamilies");
            let detail = "not configured on this cluster";
            return Err(Error::invalid(&at, families.clone(), detail).into());
        }
        let mut free = ranges.into_iter().filter_map(|range| free_address(range, allocator));
        let Some(address) = free.next() else {
            return Err(internal_error(&at, "failed to allocate a serviceIP: range is full"));
        };
        given.push(address);
    }
    if let Some(first) = given.first() {
        set(spec, "clusterIP", first.to_string());
        set(spec, "clusterIPs", given.iter().map(IpAddr::to_string).collect::<Vec<_>>());
    }
    Ok(())
}

fn internal_error(at: &Path, detail: &str) -> Errors {
    Error {
        kind: kontiki_api::field::ErrorType::Internal,
        field: at.clone(),
        value: Value::Null,
        detail: detail.to_owned(),
    }
    .into()
}

/// Why a requested address cannot be allocated.
fn requested_ip_error(address: IpAddr, allocator: &dyn Allocator) -> Option<String> {
    let ranges = allocator.all_service_cidrs();
    let fits = |range: &IpNet| range.contains(&address) && offset(*range, address) > 0;
    if !ranges.iter().any(fits) {
        let all: Vec<String> = ranges.iter().map(IpNet::to_string).collect();
        return Some(format!(
            "the provided IP ({address}) is not in the valid range. The range of valid IPs is {}",
            all.join(", ")
        ));
    }
    let taken = allocator.is_reserved(&cluster_ip_key(address));
    taken.then(|| "provided IP is already allocated".to_owned())
}

fn allocate_node_ports(
    spec: &mut Value,
    held: &[u64],
    allocator: &dyn Allocator,
) -> Result<(), Errors> {
    let range = allocator.node_port_range();
    let (first, last) = (u64::from(*range.start()), u64::from(*range.end()));
    let needs_ports = needs_node_ports(spec);
    let mut own: Vec<(u64, Value)> = Vec::new();
    let at = Path::new("spec").child("ports");
    for (index, port) in items_mut(spec, "ports").enumerate() {
        let at = at.index(index).child("nodePort");
        if let Some(number) = port["nodePort"].as_i64().filter(|number| *number < 0) {
            return Err(Error::invalid(&at, number, out_of_range_message(&range)).into());
        }
        if let Some(number) = port["nodePort"].as_u64().filter(|number| *number != 0) {
            let fits = (first..=last).contains(&number);
            if !fits {
                return Err(Error::invalid(&at, number, out_of_range_message(&range)).into());
            }
            let mine = held.contains(&number) || own.iter().any(|(known, _)| *known == number);
            if !mine && allocator.is_reserved(&node_port_key(number)) {
                let detail = "provided port is already allocated";
                return Err(Error::invalid(&at, number, detail).into());
            }
            own.push((number, port["port"].clone()));
        }
    }
    if !needs_ports {
        return Ok(());
    }
    for port in items_mut(spec, "ports") {
        if !is_unset(port, "nodePort") {
            continue;
        }
        // TCP and UDP of the same port share a node port.
        let shared = own.iter().find(|(_, known)| *known == port["port"]);
        let number = match shared {
            Some((number, _)) => *number,
            None => {
                let free = |number: u64| {
                    let taken = allocator.is_reserved(&node_port_key(number))
                        || own.iter().any(|(known, _)| *known == number);
                    (!taken).then_some(number)
                };
                pick_free(first, last, allocator, free).ok_or_else(|| {
                    internal_error(&at, "failed to allocate a nodePort: range is full")
                })?
            }
        };
        own.push((number, port["port"].clone()));
        set(port, "nodePort", number);
    }
    Ok(())
}
