//! Validation of Services.

use std::{collections::BTreeSet, net::IpAddr};

use kontiki_api::{
    field::{Error, Errors, Path},
    k8s_openapi::{
        api::core::v1::{Service, ServicePort, ServiceSpec},
        apimachinery::pkg::util::intstr::IntOrString,
    },
    names,
};
use kontiki_json::json;

use crate::kinds::{
    endpoints::validate_endpoint_ip,
    network_policy::validate_cidr,
    validation::{self, Validate},
};

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

pub(super) fn validate_service(service: &Service, errors: &mut Errors) {
    let at = Path::new("spec");
    let spec = validation::or_default(service.spec.as_ref());
    let kind = spec.type_.as_deref().unwrap_or_default();
    let listed = spec.ports.as_deref().unwrap_or_default();
    if listed.is_empty() && !is_headless(&spec) && kind != "ExternalName" {
        errors.required(&at.child("ports"), "");
    }
    match kind {
        "LoadBalancer" | "NodePort" if is_headless(&spec) => {
            let detail = format!("may not be set to 'None' for {kind} services");
            errors.invalid(&at.child("clusterIPs").index(0), "None", &detail);
        }
        "ExternalName" => validate_external_name(errors, &at, &spec),
        _ => {}
    }
    validate_ports(errors, &at.child("ports"), listed);
    errors.validate_label_map(&at.child("selector"), spec.selector.as_ref());
    validate_session_affinity(errors, &at, &spec);
    if kind != "ExternalName" {
        validate_cluster_ips(errors, &at, &spec);
    }
    for (index, address) in spec.external_ips.iter().flatten().enumerate() {
        let at = at.child("externalIPs").index(index);
        let wrong = names::ip_address(address);
        if wrong.is_empty() {
            validate_endpoint_ip(errors, &at, address);
        }
        errors.invalid_each(&at, address, wrong);
    }
    if kind.is_empty() {
        errors.required(&at.child("type"), "");
    } else {
        errors.validate_enum_text(&at.child("type"), kind, TYPES);
    }
    validate_unique_ports(errors, &at.child("ports"), listed, kind);
    validate_load_balancer(errors, &at, &spec, kind == "LoadBalancer");
    validate_traffic_policies(errors, &at, &spec, kind);
    if let Some(preference) = spec.traffic_distribution.as_deref() {
        let known = &["PreferClose", "PreferSameZone", "PreferSameNode"];
        errors.validate_enum_text(&at.child("trafficDistribution"), preference, known);
    }
}

/// Whether `clusterIP` is "None".
fn is_headless(spec: &ServiceSpec) -> bool {
    spec.cluster_ips.as_ref().is_some_and(|addresses| *addresses == ["None"])
}

/// Validates fields that only load balancers have.
fn validate_load_balancer(errors: &mut Errors, at: &Path, spec: &ServiceSpec, is_one: bool) {
    let detail = "may only be used when `type` is 'LoadBalancer'";
    // The path in upstream's errors.
    let ranges = at.child("LoadBalancerSourceRanges");
    for (index, range) in spec.load_balancer_source_ranges.iter().flatten().enumerate() {
        if index == 0 && !is_one {
            errors.forbidden(&ranges, detail);
        }
        validate_cidr(errors, &ranges.index(index), range.trim());
    }
    match (is_one, spec.allocate_load_balancer_node_ports) {
        // The path in upstream's error.
        (true, None) => errors.required(&Path::new("allocateLoadBalancerNodePorts"), ""),
        (false, Some(_)) => errors.forbidden(&at.child("allocateLoadBalancerNodePorts"), detail),
        _ => {}
    }
    if let Some(class) = spec.load_balancer_class.as_deref() {
        let at = at.child("loadBalancerClass");
        if is_one {
            errors.invalid_each(&at, class, names::qualified_name(class));
        } else {
            errors.forbidden(&at, detail);
        }
    }
}

fn validate_external_name(errors: &mut Errors, at: &Path, spec: &ServiceSpec) {
    let detail = "may not be set for ExternalName services";
    let given = [
        ("clusterIPs", spec.cluster_ips.as_ref().is_some_and(|addresses| !addresses.is_empty())),
        ("ipFamilies", spec.ip_families.as_ref().is_some_and(|families| !families.is_empty())),
        ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ];
    for (field, _) in given.iter().filter(|(_, given)| *given) {
        errors.forbidden(&at.child(field), detail);
    }
    let name = spec.external_name.as_deref().unwrap_or_default();
    // A trailing dot is valid in DNS.
    let name = name.strip_suffix('.').unwrap_or(name);
    let at = at.child("externalName");
    if name.is_empty() {
        errors.required(&at, "");
    }
    errors.validate_optional_text(&at, Some(name), names::dns1123_subdomain);
}

fn validate_ports(errors: &mut Errors, at: &Path, ports: &[ServicePort]) {
    let mut seen = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let at = at.index(index);
        let name = port.name.as_deref().unwrap_or_default();
        let at_name = at.child("name");
        if name.is_empty() && ports.len() > 1 {
            errors.required(&at_name, "");
        }
        errors.validate_optional_text(&at_name, Some(name), names::dns1123_label);
        if !name.is_empty() && !seen.insert(name) {
            errors.push(Error::duplicate(&at_name, name));
        }
        validate_port(errors, &at, port);
    }
}

/// Node ports, and ports, must be unique by protocol.
fn validate_unique_ports(errors: &mut Errors, at: &Path, ports: &[ServicePort], kind: &str) {
    let protocol = |port: &'_ ServicePort| port.protocol.clone().unwrap_or_default();
    let node_ports = || {
        let all = ports.iter().enumerate();
        all.filter_map(|(index, port)| {
            let number = port.node_port.filter(|number| *number != 0)?;
            Some((at.index(index).child("nodePort"), number, protocol(port)))
        })
    };
    if kind == "ClusterIP" {
        for (at, ..) in node_ports() {
            errors.forbidden(&at, "may not be used when `type` is 'ClusterIP'");
        }
    }
    let mut seen = BTreeSet::new();
    for (at, number, protocol) in node_ports() {
        if !seen.insert((protocol, number)) {
            errors.push(Error::duplicate(&at, number));
        }
    }
    seen.clear();
    for (index, port) in ports.iter().enumerate() {
        if !seen.insert((protocol(port), port.port)) {
            let value = json!({
                "Name": "", "Protocol": protocol(port), "AppProtocol": null, "Port": port.port,
                "TargetPort": 0, "NodePort": 0,
            });
            errors.push(Error::duplicate(&at.index(index), value));
        }
    }
}

fn validate_port(errors: &mut Errors, at: &Path, port: &ServicePort) {
    errors.validate_port_number(&at.child("port"), port.port);
    let protocol = port.protocol.as_deref().unwrap_or_default();
    if protocol.is_empty() {
        errors.required(&at.child("protocol"), "");
    } else {
        errors.validate_enum_text(&at.child("protocol"), protocol, PROTOCOLS);
    }
    let target_at = at.child("targetPort");
    match &port.target_port {
        Some(IntOrString::Int(number)) => {
            errors.validate_port_number(&target_at, *number);
        }
        Some(IntOrString::String(name)) => {
            errors.invalid_each(&target_at, name, names::port_name(name));
        }
        None => {}
    }
    let protocol = port.app_protocol.as_deref();
    errors.validate_text_if_some(&at.child("appProtocol"), protocol, names::qualified_name);
}

fn validate_session_affinity(errors: &mut Errors, at: &Path, spec: &ServiceSpec) {
    let affinity = spec.session_affinity.as_deref().unwrap_or_default();
    if affinity.is_empty() {
        errors.required(&at.child("sessionAffinity"), "");
    } else {
        errors.validate_enum_text(&at.child("sessionAffinity"), affinity, &["ClientIP", "None"]);
    }
    let config = spec.session_affinity_config.clone().unwrap_or_default();
    let seconds = config.client_ip.and_then(|client| client.timeout_seconds);
    if let Some(seconds) = seconds.filter(|seconds| !(1..=86_400).contains(seconds)) {
        let at = at.child("sessionAffinityConfig").child("clientIP").child("timeoutSeconds");
        let detail = "must be greater than 0 and less than 86400";
        errors.invalid(&at, seconds, detail);
    }
}

fn validate_cluster_ips(errors: &mut Errors, at: &Path, spec: &ServiceSpec) {
    let all = spec.cluster_ips.as_deref().unwrap_or_default();
    let first = spec.cluster_ip.as_deref().unwrap_or_default();
    let at_all = at.child("clusterIPs");
    match (first, all.first()) {
        ("", None) => {}
        (_, None) => errors.required(&at_all, ""),
        ("", Some(_)) => {
            errors.invalid(
                &at_all,
                all.to_vec(),
                "must be empty when `clusterIP` is not specified",
            );
        }
        (first, Some(listed)) if listed != first => {
            errors.invalid(&at_all, all.to_vec(), "first value must match `clusterIP`");
        }
        _ => {}
    }
    validate_ip_families(errors, at, spec);
    let mut wrong = false;
    for (index, address) in all.iter().enumerate() {
        if index == 0 && address == "None" {
            if all.len() > 1 {
                wrong = true;
                errors.invalid(&at_all, all.to_vec(), "'None' must be the first and only value");
            }
            continue;
        }
        let messages = names::ip_address(address);
        wrong |= !messages.is_empty();
        errors.invalid_each(&at_all.index(index), address, messages);
    }
    if all.len() > 2 {
        errors.invalid(&at_all, all.to_vec(), "may only hold up to 2 values");
    }
    if !wrong {
        validate_ips_match_families(errors, &at_all, spec, all);
    }
}

fn validate_ip_families(errors: &mut Errors, at: &Path, spec: &ServiceSpec) {
    let at_families = at.child("ipFamilies");
    let mut seen = BTreeSet::new();
    for (index, family) in spec.ip_families.iter().flatten().enumerate() {
        errors.validate_enum_text(&at_families.index(index), family, &["IPv4", "IPv6"]);
        if !seen.insert(family) {
            errors.push(Error::duplicate(&at_families.index(index), family.as_str()));
        }
    }
    if let Some(policy) = spec.ip_family_policy.as_deref() {
        let known = &["PreferDualStack", "RequireDualStack", "SingleStack"];
        errors.validate_enum_text(&at.child("ipFamilyPolicy"), policy, known);
    }
}

/// Valid addresses must have different IP families and match `ipFamilies`.
fn validate_ips_match_families(errors: &mut Errors, at: &Path, spec: &ServiceSpec, all: &[String]) {
    let parsed: Vec<IpAddr> = all.iter().filter_map(|address| address.parse().ok()).collect();
    if let [one, other, ..] = parsed[..]
        && (parsed.len() > 2 || one.is_ipv4() == other.is_ipv4())
    {
        let detail = "may specify no more than one IP for each IP family";
        errors.invalid(at, all.to_vec(), detail);
    }
    let families = spec.ip_families.iter().flatten();
    for (index, (address, family)) in parsed.iter().zip(families).enumerate() {
        if (family == "IPv4" && address.is_ipv6()) || (family == "IPv6" && address.is_ipv4()) {
            let detail =
                format!("expected an {family} value as indicated by `ipFamilies[{index}]`");
            errors.invalid(&at.index(index), all[index].as_str(), &detail);
        }
    }
}

fn validate_traffic_policies(errors: &mut Errors, at: &Path, spec: &ServiceSpec, kind: &str) {
    let external = spec.external_traffic_policy.as_deref().unwrap_or_default();
    let at_external = at.child("externalTrafficPolicy");
    let outside = matches!(kind, "NodePort" | "LoadBalancer")
        || (kind == "ClusterIP" && spec.external_ips.iter().flatten().next().is_some());
    match (outside, external.is_empty()) {
        (true, true) => errors.required(&at_external, ""),
        (true, false) => errors.validate_enum_text(&at_external, external, &["Cluster", "Local"]),
        (false, false) => {
            let detail = "may only be set for externally-accessible services";
            errors.invalid(&at_external, external, detail);
        }
        (false, true) => {}
    }
    let health = spec.health_check_node_port.unwrap_or_default();
    let at_health = at.child("healthCheckNodePort");
    match (needs_health_check_node_port(spec), health) {
        (false, 0) => {}
        (false, port) => {
            let detail = "may only be set when `type` is 'LoadBalancer' and \
                          `externalTrafficPolicy` is 'Local'";
            errors.invalid(&at_health, port, detail);
        }
        (true, 0) => errors.required(&at_health, ""),
        (true, port) => {
            errors.validate_port_number(&at_health, port);
        }
    }
    let at = at.child("internalTrafficPolicy");
    match spec.internal_traffic_policy.as_deref() {
        Some(internal) => errors.validate_enum_text(&at, internal, &["Cluster", "Local"]),
        None if matches!(kind, "ClusterIP" | "LoadBalancer" | "NodePort") => {
            errors.required(&at, "");
        }
        None => {}
    }
}

pub(super) fn needs_health_check_node_port(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("LoadBalancer")
        && spec.external_traffic_policy.as_deref() == Some("Local")
}
