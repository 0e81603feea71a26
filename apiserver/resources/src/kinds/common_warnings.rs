//! Warnings that several kinds share: deprecated node labels, and IP addresses and CIDRs that are
//! not in canonical form.

use std::net::IpAddr;

use ipnet::IpNet;

use super::field::Field;

const DEPRECATED_NODE_LABELS: [(&str, &str); 8] = [
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
    ),
    (
        "beta.kubernetes.io/instance-type",
        "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead",
    ),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    (
        "scheduler.alpha.kubernetes.io/preferAvoidPods",
        "deprecated since v1.22; use Taints and Tolerations instead",
    ),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];

/// Why a node label is deprecated.
pub(super) fn deprecated_node_label(key: &str) -> Option<&'static str> {
    DEPRECATED_NODE_LABELS.iter().find(|(label, _)| *label == key).map(|(_, advice)| *advice)
}

/// Warnings about deprecated node labels in a selector.
pub(super) fn node_selector_warnings(selector: &Field<'_>) -> Vec<String> {
    let expressions = selector.child("matchExpressions");
    let of_expressions = expressions.items().filter_map(|expression| {
        let key = expression.child("key");
        let advice = deprecated_node_label(key.text())?;
        Some(format!("{}: {} is {advice}", key.path, key.text()))
    });
    let labels = selector.child("matchLabels");
    let of_labels = labels.entries().filter_map(|(key, _)| {
        deprecated_node_label(key).map(|advice| format!("{}: {advice}", labels.path.child(key)))
    });
    of_expressions.chain(of_labels).collect()
}

/// A warning about an IP address that is not in canonical form.
pub(super) fn ip_warning(field: &Field<'_>) -> Option<String> {
    let Ok(IpAddr::V6(address)) = field.text().parse() else { return None };
    let usual = address.to_string();
    (usual != field.text()).then(|| {
        format!(
            "{}: IPv6 address {:?} should be in RFC 5952 canonical format ({usual:?})",
            field.path,
            field.text()
        )
    })
}

/// A warning about a CIDR that is not in canonical form.
pub(super) fn cidr_warning(field: &Field<'_>) -> Option<String> {
    let range: IpNet = field.text().trim().parse().ok()?;
    let text = field.text();
    if range.addr() != range.network() {
        let (whole, one) = (range.trunc().to_string(), IpNet::from(range.addr()).to_string());
        return Some(format!(
            "{}: CIDR value {text:?} is ambiguous in this context (should be {whole:?} or {one:?}?)",
            field.path
        ));
    }
    let usual = range.to_string();
    (range.addr().is_ipv6() && usual != text).then(|| {
        format!(
            "{}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({usual:?})",
            field.path
        )
    })
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn non_canonical_addresses_are_warned_about() {
        let check = |text: &str, of: fn(&Field<'_>) -> Option<String>, expected: Option<&str>| {
            let object = json!({"a": text});
            assert_eq!(of(&Field::root(&object).child("a")).as_deref(), expected, "{text}");
        };
        check("10.0.0.1", ip_warning, None);
        check("fe80::1", ip_warning, None);
        let long =
            "a: IPv6 address \"FE80:0::1\" should be in RFC 5952 canonical format (\"fe80::1\")";
        check("FE80:0::1", ip_warning, Some(long));
        check("10.0.0.0/8", cidr_warning, None);
        let unclear = "a: CIDR value \"10.0.0.1/8\" is ambiguous in this context (should be \
                       \"10.0.0.0/8\" or \"10.0.0.1/32\"?)";
        check("10.0.0.1/8", cidr_warning, Some(unclear));
        let long =
            "a: IPv6 CIDR value \"FD00::/8\" should be in RFC 5952 canonical format (\"fd00::/8\")";
        check("FD00::/8", cidr_warning, Some(long));
    }
}
