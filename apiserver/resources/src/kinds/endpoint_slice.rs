//! EndpointSlices.

use std::{collections::BTreeSet, net::IpAddr};

use kontiki_api::{
    field::{Error, Errors, Path},
    k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
    names,
};
use kontiki_json::Value;

use super::{
    common_warnings,
    endpoints::validate_endpoint_ip,
    field::Field,
    validation::{self, Format, Validate},
    value,
};
use crate::strategy::{Context, Strategy};

const ADDRESS_TYPES: &[&str] = &["FQDN", "IPv4", "IPv6"];
const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
const ENDPOINTS_MAX: usize = 1000;
const PORTS_MAX: usize = 20_000;
const ADDRESSES_MAX: usize = 100;
const HINTS_MAX: usize = 8;

/// The strategy of `endpointslices`.
pub(super) struct EndpointSliceStrategy;

impl Strategy for EndpointSliceStrategy {
    fn set_defaults(&self, object: &mut Value) {
        for port in value::items_mut(object, "ports") {
            value::set_default(port, "name", "");
            value::set_default_if_absent(port, "protocol", "TCP");
        }
    }

    fn prepare_for_create(&self, object: &mut Value, _: &Context<'_>) {
        drop_topology(object, &Value::Null);
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        if object["endpoints"] != old["endpoints"] {
            drop_topology(object, old);
        }
    }

    fn validate(&self, object: &Value) -> Errors {
        validation::validate_typed(object, validate)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        validation::validate_typed_update(
            object,
            old,
            |new: &EndpointSlice, old: &EndpointSlice, errors| {
                validate(new, errors);
                errors.validate_immutable_value(
                    &Path::new("addressType"),
                    &new.address_type,
                    &old.address_type,
                );
            },
        )
    }

    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        const MANAGED: &str = "endpointslice.kubernetes.io/managed-by";
        const OURS: [&str; 2] =
            ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
        let mut warnings = Vec::new();
        if old.is_none() && object["addressType"] == "FQDN" {
            warnings.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
        }
        let by = object["metadata"]["labels"][MANAGED].as_str().unwrap_or_default();
        if !OURS.contains(&by) {
            let endpoints = Field::root(object).child("endpoints");
            let addresses = endpoints.items().flat_map(|item| item.child("addresses").items());
            warnings.extend(addresses.filter_map(|address| common_warnings::ip_warning(&address)));
        }
        warnings
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn generation_changes(&self, object: &Value, old: &Value) -> bool {
        let content = ["addressType", "endpoints", "ports"];
        content.iter().any(|field| object.get(field) != old.get(field))
            || object["metadata"]["labels"] != old["metadata"]["labels"]
    }
}

/// Replaces `deprecatedTopology` of former API versions by `nodeName`.
fn drop_topology(slice: &mut Value, old: &Value) {
    const HOSTNAME: &str = "kubernetes.io/hostname";
    let node = |endpoint: &Value| endpoint["deprecatedTopology"][HOSTNAME].clone();
    let known: Vec<Value> = old["endpoints"].as_array().into_iter().flatten().map(node).collect();
    for endpoint in value::items_mut(slice, "endpoints") {
        let name = node(endpoint);
        let is_name = name.as_str().is_some_and(|name| names::dns1123_subdomain(name).is_empty());
        if endpoint["nodeName"].is_null() && is_name && known.contains(&name) {
            value::set(endpoint, "nodeName", name);
        }
        value::remove(endpoint, "deprecatedTopology");
    }
}

fn validate(slice: &EndpointSlice, errors: &mut Errors) {
    let at = Path::new("addressType");
    if slice.address_type.is_empty() {
        errors.required(&at, "");
    } else {
        errors.validate_enum_text(&at, &slice.address_type, ADDRESS_TYPES);
    }
    validate_ports(errors, &Path::new("ports"), slice.ports.as_deref().unwrap_or_default());
    let at = Path::new("endpoints");
    let endpoints = slice.endpoints.as_deref().unwrap_or_default();
    if endpoints.len() > ENDPOINTS_MAX {
        errors.push(Error::too_many(&at, endpoints.len(), ENDPOINTS_MAX));
        return;
    }
    for (index, endpoint) in endpoints.iter().enumerate() {
        validate_endpoint(errors, &at.index(index), endpoint, &slice.address_type);
    }
}

fn validate_endpoint(errors: &mut Errors, at: &Path, endpoint: &Endpoint, address_type: &str) {
    let addresses = at.child("addresses");
    if endpoint.addresses.is_empty() {
        errors.required(&addresses, "must contain at least 1 address");
    } else if endpoint.addresses.len() > ADDRESSES_MAX {
        errors.push(Error::too_many(&addresses, endpoint.addresses.len(), ADDRESSES_MAX));
    }
    for (index, address) in endpoint.addresses.iter().enumerate() {
        validate_address(errors, &addresses, index, address, address_type);
    }
    let node = endpoint.node_name.as_deref();
    errors.validate_text_if_some(&at.child("nodeName"), node, names::dns1123_subdomain);
    errors.validate_text_if_some(
        &at.child("hostname"),
        endpoint.hostname.as_deref(),
        names::dns1123_label,
    );
    let Some(hints) = &endpoint.hints else { return };
    let zones: Vec<&str> =
        hints.for_zones.iter().flatten().map(|zone| zone.name.as_str()).collect();
    let nodes: Vec<&str> =
        hints.for_nodes.iter().flatten().map(|node| node.name.as_str()).collect();
    let at = at.child("hints");
    if validate_hints(errors, &at.child("forZones"), &zones, names::label_value) {
        validate_hints(errors, &at.child("forNodes"), &nodes, names::dns1123_subdomain);
    }
}

/// Validates the names of zones or nodes in `hints`. False if there are too many.
fn validate_hints(errors: &mut Errors, at: &Path, all: &[&str], rule: Format) -> bool {
    if all.len() > HINTS_MAX {
        errors.push(Error::too_many(at, all.len(), HINTS_MAX));
        return false;
    }
    for (index, name) in all.iter().enumerate() {
        let at = at.index(index).child("name");
        if all[..index].contains(name) {
            errors.push(Error::duplicate(&at, *name));
        }
        errors.invalid_each(&at, name, rule(name));
    }
    true
}

fn validate_address(
    errors: &mut Errors,
    all: &Path,
    index: usize,
    address: &str,
    address_type: &str,
) {
    let at = &all.index(index);
    let messages = match address_type {
        "IPv4" => names::ip_address(address),
        "IPv6" => match address.parse::<IpAddr>() {
            Ok(parsed) if parsed.to_string() != address => {
                vec![format!("must be in canonical form ({:?})", parsed.to_string())]
            }
            _ => names::ip_address(address),
        },
        "FQDN" => return validate_fqdn(errors, at, address),
        _ => return,
    };
    let well_formed = messages.is_empty();
    errors.invalid_each(at, address, messages);
    if let Ok(parsed) = address.parse::<IpAddr>()
        && well_formed
    {
        if parsed.is_ipv4() != (address_type == "IPv4") {
            let detail = format!("must be an {address_type} address");
            // Upstream's error names the list.
            errors.invalid(all, address, &detail);
        }
        validate_endpoint_ip(errors, at, address);
    }
}

/// A domain with at least two labels.
fn validate_fqdn(errors: &mut Errors, at: &Path, text: &str) {
    if text.is_empty() {
        return errors.required(at, "");
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let messages = names::dns1123_subdomain(name);
    if !messages.is_empty() {
        return errors.invalid(at, name, &messages.join(","));
    }
    if !name.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        return errors.invalid(at, name, detail);
    }
    for label in name.split('.') {
        let messages = names::dns1123_label(label);
        if !messages.is_empty() {
            return errors.invalid(at, label, &messages.join(","));
        }
    }
}

fn validate_ports(errors: &mut Errors, at: &Path, ports: &[EndpointPort]) {
    if ports.len() > PORTS_MAX {
        errors.push(Error::too_many(at, ports.len(), PORTS_MAX));
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let at = at.index(index);
        let name = port.name.as_deref().unwrap_or_default();
        errors.validate_optional_text(&at.child("name"), Some(name), names::dns1123_label);
        if !seen.insert(name) {
            errors.push(Error::duplicate(&at.child("name"), name));
        }
        errors.validate_enum_text(
            &at.child("protocol"),
            port.protocol.as_deref().unwrap_or_default(),
            PROTOCOLS,
        );
        let protocol = port.app_protocol.as_deref();
        errors.validate_text_if_some(&at.child("appProtocol"), protocol, names::qualified_name);
    }
}
