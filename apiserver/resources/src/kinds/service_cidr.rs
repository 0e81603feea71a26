//! ServiceCIDRs and IPAddresses.

use std::net::IpAddr;

use ipnet::IpNet;
use kontiki_api::{
    field::{Error, Errors, Path},
    meta, names,
};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    network_policy::validate_cidr,
    service::cluster_ip_key,
    validation::Validate,
};
use crate::strategy::Reservation;

/// The strategy of `servicecidrs`.
pub(super) static SERVICE_CIDRS: StrategyHooks = StrategyHooks {
    validate: |errors, range| {
        let cidrs = range.child("spec").child("cidrs");
        match cidrs.len() {
            0 => errors.required(&cidrs.path, "at least one CIDR required"),
            1 | 2 => {}
            _ => {
                let detail = "may only hold up to 2 values";
                errors.invalid(&cidrs.path, cidrs.value.clone(), detail);
            }
        }
        let nets: Vec<_> =
            cidrs.items().filter_map(|field| parse_canonical_cidr(errors, &field)).collect();
        if let [one, other] = nets.as_slice()
            && one.addr().is_ipv4() == other.addr().is_ipv4()
        {
            let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 \
                          and 2001:db8::/64";
            errors.invalid(&cidrs.path, cidrs.value.clone(), detail);
        }
    },
    validate_update: |errors, new, old| {
        let (new, old) = (new.child("spec").child("cidrs"), old.child("spec").child("cidrs"));
        // A range of a second family may be added.
        if new.len() != old.len() && (old.len(), new.len()) != (1, 2) {
            return errors.validate_immutable(&new, &old);
        }
        for (new, old) in new.items().zip(old.items()) {
            errors.validate_immutable(&new, &old);
        }
    },
    has_status: true,
    ..DEFAULT_HOOKS
};

fn parse_canonical_cidr(errors: &mut Errors, field: &Field<'_>) -> Option<IpNet> {
    let range = validate_cidr(errors, &field.path, field.text())?;
    let written = range.to_string();
    if written != field.text() && range.addr() == range.network() {
        let detail = format!("must be in canonical form ({written:?})");
        errors.invalid(&field.path, field.text(), &detail);
    }
    Some(range)
}

/// The strategy of `ipaddresses`.
pub(super) static IP_ADDRESSES: StrategyHooks = StrategyHooks {
    validate_name: |name| match name.parse::<IpAddr>() {
        Ok(address) if address.to_string() == name => Vec::new(),
        Ok(address) => vec![format!("must be in canonical form ({address})")],
        Err(_) => names::ip_address(name),
    },
    validate: |errors, address| {
        let parent = address.child("spec").child("parentRef");
        if !parent.is_set() {
            return errors.required(&parent.path, "");
        }
        let (group, namespace) = (parent.child("group"), parent.child("namespace"));
        errors.validate_optional_format(&group, names::dns1123_subdomain);
        for field in ["resource", "name"] {
            errors.validate_required_format(&parent.child(field), names::path_segment);
        }
        errors.validate_optional_format(&namespace, names::path_segment);
    },
    validate_update: |errors, new, old| {
        let (new, old) =
            (new.child("spec").child("parentRef"), old.child("spec").child("parentRef"));
        errors.validate_immutable(&new, &old);
    },
    reservations,
    ..DEFAULT_HOOKS
};

/// An IPAddress that a user creates reserves its address. Those of the API server's own allocator
/// do not: the Service holds the reservation.
fn reservations(address: &Value) -> Vec<Reservation> {
    const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
    let name = meta::name(address);
    let Ok(ip) = name.parse() else { return Vec::new() };
    if address["metadata"]["labels"][MANAGED_BY] == "ipallocator.k8s.io" {
        return Vec::new();
    }
    let at = Path::new("metadata").child("name");
    let conflict = Error::invalid(&at, name, "provided IP is already allocated");
    vec![Reservation { key: cluster_ip_key(ip), conflict }]
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;
    use crate::strategy::Strategy;

    #[test]
    fn only_a_second_range_may_be_added() {
        for (old, new, expected) in [
            (&["10.43.0.0/16"][..], &["10.43.0.0/16", "fd43::/112"][..], ""),
            (&["10.43.0.0/16"], &["fd43::/112", "10.43.0.0/16"], "spec.cidrs[0]"),
            (&["10.43.0.0/16"], &["10.44.0.0/16"], "spec.cidrs[0]"),
            (&["10.43.0.0/16", "fd43::/112"], &["10.43.0.0/16"], "spec.cidrs"),
        ] {
            let range = |cidrs: &[&str]| json!({"spec": {"cidrs": cidrs}});
            let errors = Strategy::validate_update(&SERVICE_CIDRS, &range(new), &range(old));
            let fields: Vec<String> = errors.iter().map(|one| one.field.to_string()).collect();
            assert_eq!(fields.join(" "), expected, "{old:?} {new:?}");
        }
    }

    #[test]
    fn only_user_created_ip_addresses_reserve_the_address() {
        let mut address = json!({"metadata": {"name": "10.43.0.9"}});
        assert_eq!(reservations(&address)[0].key, "clusterips/10.43.0.9");
        address["metadata"]["labels"] =
            json!({"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"});
        assert!(reservations(&address).is_empty());
    }
}
