//! Endpoints, which EndpointSlices replaced.

use std::net::IpAddr;

use kontiki_api::{
    field::{Errors, Path},
    names,
};
use kontiki_json::Value;

use super::{
    common_warnings,
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

/// The strategy of `endpoints`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    validate,
    allow_create_on_update: true,
    warnings: |object, _| warnings(object),
    ..DEFAULT_HOOKS
};

/// Warnings about IP addresses in unusual forms, except in objects of the endpoints controller.
fn warnings(endpoints: &Field<'_>) -> Vec<String> {
    const MANAGED: &str = "endpoints.kubernetes.io/managed-by";
    let by = endpoints.child("metadata").child("labels").child(MANAGED);
    if by.text() == "endpoint-controller" {
        return Vec::new();
    }
    let of_subset = |subset: Field<'_>| {
        let (ready, unready) = (subset.child("addresses"), subset.child("notReadyAddresses"));
        ready
            .items()
            .chain(unready.items())
            .filter_map(|item| common_warnings::ip_warning(&item.child("ip")))
            .collect::<Vec<_>>()
    };
    endpoints.child("subsets").items().flat_map(of_subset).collect()
}

fn set_defaults(object: &mut Value) {
    for subset in value::items_mut(object, "subsets") {
        for port in value::items_mut(subset, "ports") {
            value::set_default(port, "protocol", "TCP");
        }
    }
}

fn validate(errors: &mut Errors, endpoints: &Field<'_>) {
    for subset in endpoints.child("subsets").items() {
        let (ready, unready) = (subset.child("addresses"), subset.child("notReadyAddresses"));
        if ready.is_empty() && unready.is_empty() {
            let detail = "must specify `addresses` or `notReadyAddresses`";
            errors.required(&subset.path, detail);
        }
        for address in ready.items().chain(unready.items()) {
            validate_address(errors, &address);
        }
        let named = subset.child("ports").len() > 1;
        for port in subset.child("ports").items() {
            validate_port(errors, &port, named);
        }
    }
}

fn validate_address(errors: &mut Errors, address: &Field<'_>) {
    let ip = address.child("ip");
    let messages = names::ip_address(ip.text());
    let malformed = !messages.is_empty();
    errors.invalid_each(&ip.path, ip.text(), messages);
    let hostname = address.child("hostname");
    errors.validate_optional_format(&hostname, names::dns1123_label);
    let node = address.child("nodeName");
    errors.validate_format_if_set(&node, names::dns1123_subdomain);
    if malformed {
        // Upstream reports this twice.
        return errors.invalid(&ip.path, ip.text(), "must be a valid IP address");
    }
    validate_endpoint_ip(errors, &ip.path, ip.text());
}

/// Endpoint addresses must not be unspecified, loopback or link-local.
pub(super) fn validate_endpoint_ip(errors: &mut Errors, at: &Path, address: &str) {
    let Ok(parsed) = address.parse::<IpAddr>() else { return };
    let unspecified = format!("may not be unspecified ({address})");
    let (link_local, neighbours) = match parsed {
        IpAddr::V4(four) => (four.is_link_local(), four.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(six) => {
            (six.segments()[0] & 0xffc0 == 0xfe80, six.segments()[0] & 0xff0f == 0xff02)
        }
    };
    for (is_so, detail) in [
        (parsed.is_unspecified(), unspecified.as_str()),
        (parsed.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        (link_local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
        (neighbours, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"),
    ] {
        if is_so {
            errors.invalid(at, address, detail);
        }
    }
}

fn validate_port(errors: &mut Errors, port: &Field<'_>, named: bool) {
    let name = port.child("name");
    if named && name.is_empty() {
        errors.required(&name.path, "");
    } else {
        errors.validate_optional_format(&name, names::dns1123_label);
    }
    let number = port.child("port");
    for message in names::port_number(number.number().unwrap_or_default()) {
        errors.invalid(&number.path, number.value.clone(), &message);
    }
    errors.validate_required_enum(&port.child("protocol"), &["SCTP", "TCP", "UDP"]);
    errors.validate_format_if_set(&port.child("appProtocol"), names::qualified_name);
}
