//! IPAddresses for the cluster IPs of Services, and ServiceCIDRs.
//!
//! The allocation itself is part of the write that creates or updates a Service. These objects
//! follow it: a missing IPAddress is created, and one whose Service does not have the address is
//! deleted.

mod ranges;

use std::{net::IpAddr, time::Duration};

use k8s_openapi::{api::core::v1::Service, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kontiki_api::Object;
use kontiki_json::{Value, json};

pub(crate) use self::ranges::ServiceCidrController;
use crate::{
    action::{Action, Concurrency, Context, Plan, Target},
    cluster_cache::{Change, ClusterCache, IPAddress, Key, Kind},
    controller::{Controller, Keys},
};

const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const MANAGER: &str = "ipallocator.k8s.io";
/// When to check an address again that still names another Service.
const RECHECK: Duration = Duration::from_secs(1);

/// The controller of IPAddresses.
pub(crate) struct AddressController;

/// Keys are Services or IPAddresses. The latter have no namespace.
fn address_key(address: &str) -> Key {
    Key::new("", address)
}

impl Controller for AddressController {
    fn name(&self) -> &'static str {
        "service-ipaddress-controller"
    }

    fn queue_name(&self) -> &'static str {
        "service_ipaddress"
    }

    fn event_source(&self) -> &'static str {
        "ipallocator-repair-controller"
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Service(delta) => {
                let (old, new) = (delta.old.map(addresses), delta.new.map(addresses));
                if old == new {
                    return;
                }
                keys.extend(delta.new.map(Key::from_object));
                keys.extend(old.into_iter().flatten().map(|address| address_key(&address)));
            }
            Change::IPAddress(delta) => {
                for address in delta.sides() {
                    keys.insert(address_key(address.name()));
                    keys.insert(parent(address));
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.services.keys().cloned());
        keys.extend(cache.ip_addresses.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        if key.namespace.is_empty() { plan_address(cache, key) } else { plan_service(cache, key) }
    }
}

/// The cluster IPs of a Service.
pub(crate) fn addresses(service: &Service) -> Vec<String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    if spec.type_.as_deref() == Some("ExternalName") {
        return Vec::new();
    }
    let listed = spec.cluster_ips.iter().flatten();
    listed.filter_map(|text| text.parse::<IpAddr>().ok()).map(|ip| ip.to_string()).collect()
}

/// The Service that an IPAddress references.
fn parent(address: &IPAddress) -> Key {
    let text = |field: &str| address.spec()["parentRef"][field].as_str().unwrap_or_default();
    Key::new(text("namespace"), text("name"))
}

fn is_managed(address: &IPAddress) -> bool {
    let labels = address.metadata().labels.as_ref();
    labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|manager| manager == MANAGER)
}

/// Creates the missing IPAddresses of a Service.
fn plan_service(cache: &ClusterCache, key: &Key) -> Plan {
    let Some(service) = cache.services.get(key) else { return Plan::nothing("it does not exist") };
    let mut plan = Plan::default();
    let mut missing = Vec::new();
    for address in addresses(service) {
        match cache.ip_addresses.get(&address_key(&address)) {
            None => missing.push(Action::create(&object(&address, service))),
            Some(known) if parent(known) == *key => {}
            Some(known) => {
                plan.because(format!("{address} still names {}", parent(known)));
                plan.recheck(RECHECK);
            }
        }
    }
    plan.step(missing, Concurrency::Together);
    plan
}

/// Deletes an IPAddress whose Service does not have it.
fn plan_address(cache: &ClusterCache, key: &Key) -> Plan {
    let Some(address) = cache.ip_addresses.get(key) else {
        return Plan::nothing("it does not exist");
    };
    if !is_managed(address) {
        return Plan::nothing("it is managed by another controller");
    }
    if address.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    let parent = parent(address);
    let reference = &address.spec()["parentRef"];
    let is_service = reference["resource"] == "services"
        && reference["group"].as_str().unwrap_or_default().is_empty();
    let service = cache.services.get(&parent).filter(|_| is_service);
    if service.is_some_and(|service| addresses(service).contains(&key.name)) {
        return Plan::nothing("its Service has the address");
    }
    if is_service && cache.unreadable.contains(Kind::Service, &parent) {
        return Plan::nothing("its Service cannot be decoded");
    }
    // The cache may not show the Service yet.
    let version = address.metadata().resource_version.as_deref();
    let version = version.and_then(|text| text.parse().ok()).unwrap_or(0);
    if cache.revision_seen(Kind::Service) < version {
        let awaits = vec![(Kind::Service, version)];
        return Plan { awaits, ..Plan::nothing("the cache may not show its Service yet") };
    }
    let mut plan = Plan::default();
    plan.then([Action::delete(Target::from_object(&**address))]);
    plan
}

fn object(address: &str, service: &Service) -> IPAddress {
    let family = if address.contains(':') { "IPv6" } else { "IPv4" };
    let labels = [(FAMILY, family), (MANAGED_BY, MANAGER)];
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let metadata = ObjectMeta {
        name: Some(address.to_owned()),
        labels: Some(labels.into()),
        ..ObjectMeta::default()
    };
    let spec: Value = json!({"parentRef": {
        "group": "", "resource": "services", "namespace": service.namespace(),
        "name": service.name(),
    }});
    IPAddress::new(metadata, json!({ "spec": spec }))
}

#[cfg(test)]
mod tests;
