//! Services: defaults, allocation of cluster IPs and node ports, validation.

mod allocate;
mod pool;
mod status;
mod update;
mod validate;
mod warnings;

use kontiki_api::{
    dns_service,
    field::{Error, Errors, Path},
    k8s_openapi::api::core::v1::Service,
    names,
};
use kontiki_json::{Value, json};

pub(super) use self::{allocate::cluster_ip_key, status::validate_load_balancer_address};
use super::{field::Field, validation, value};
use crate::strategy::{self, Allocator, Context, Reservation, Strategy};

/// The default timeout of session affinity: three hours.
const AFFINITY_SECONDS: i64 = 10_800;

/// Go's zero time. Conditions may lack a time, but typed clients require one.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// The strategy of `services`.
pub(super) struct ServiceStrategy;

impl Strategy for ServiceStrategy {
    fn set_defaults(&self, object: &mut Value) {
        let spec = value::child_or_insert(object, "spec");
        value::set_default(spec, "sessionAffinity", "None");
        match value::text(spec, "sessionAffinity") {
            "None" => value::remove(spec, "sessionAffinityConfig"),
            "ClientIP" => {
                let config = value::child_or_insert(spec, "sessionAffinityConfig");
                let client = value::child_or_insert(config, "clientIP");
                value::set_default(client, "timeoutSeconds", AFFINITY_SECONDS);
            }
            _ => {}
        }
        value::set_default(spec, "type", "ClusterIP");
        for port in value::items_mut(spec, "ports") {
            value::set_default(port, "protocol", "TCP");
            let unset = value::is_unset(port, "targetPort") || port["targetPort"] == 0;
            if unset {
                let same = port["port"].clone();
                value::set(port, "targetPort", same);
            }
            if port["nodePort"] == 0 {
                value::remove(port, "nodePort");
            }
        }
        if allocate::is_externally_accessible(spec) {
            value::set_default(spec, "externalTrafficPolicy", "Cluster");
        }
        let kind = value::text(spec, "type").to_owned();
        if kind != "ExternalName" {
            value::set_default_if_absent(spec, "internalTrafficPolicy", "Cluster");
        }
        if kind == "LoadBalancer" {
            value::set_default(spec, "allocateLoadBalancerNodePorts", true);
        }
        default_cluster_ips(spec);
        if let Some(status) = value::child_mut(object, "status") {
            for condition in value::items_mut(status, "conditions") {
                value::set_default(condition, "lastTransitionTime", NO_TIME);
            }
            if kind == "LoadBalancer" {
                default_ip_mode(status);
            }
        }
    }

    fn prepare_for_create(&self, object: &mut Value, _: &Context<'_>) {
        value::set(object, "status", json!({"loadBalancer": {}}));
        let spec = value::child_or_insert(object, "spec");
        let policy = value::text(spec, "internalTrafficPolicy");
        // Invalid values are kept for validation.
        if value::text(spec, "type") == "ExternalName" && matches!(policy, "Cluster" | "Local") {
            value::remove(spec, "internalTrafficPolicy");
        }
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        strategy::restore(object, old, "status");
        update::patch_allocated_values(object, old);
        update::drop_type_dependent_fields(object, old);
        if object["spec"]["type"] != "LoadBalancer" {
            value::set(value::child_or_insert(object, "status"), "loadBalancer", json!({}));
        }
    }

    fn validate(&self, object: &Value) -> Errors {
        validation::validate_typed(object, validate::validate_service)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        validation::validate_typed_update(object, old, |new: &Service, old: &Service, errors| {
            update::validate_service_update(new, old, errors);
            validate::validate_service(new, errors);
        })
    }

    fn validate_status_update(&self, object: &Value, _: &Value) -> Errors {
        let mut errors = Errors::new();
        status::validate(&mut errors, &Field::root(object));
        errors
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_label, name, prefix)
    }

    fn warnings(&self, object: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::service_warnings(&Field::root(object))
    }

    fn has_generation(&self) -> bool {
        false
    }

    fn allow_create_on_update(&self) -> bool {
        true
    }

    fn returns_deleted_object(&self) -> bool {
        true
    }

    fn needs_allocation(&self) -> bool {
        true
    }

    fn allocate(
        &self,
        object: &mut Value,
        old: Option<&Value>,
        allocator: &dyn Allocator,
    ) -> Result<(), Errors> {
        allocate::allocate(object, old, allocator)
    }

    fn reservations(&self, object: &Value) -> Vec<Reservation> {
        let spec = &object["spec"];
        let mut reservations = Vec::new();
        // The Service of the built-in DNS leaves its address to any other DNS server.
        let is_yielding = dns_service::is_built_in_value(object);
        let addresses = allocate::cluster_ips(spec).into_iter().filter(|_| !is_yielding);
        for (index, address) in addresses.enumerate() {
            let at = Path::new("spec").child("clusterIPs").index(index);
            let detail =
                format!("failed to allocate IP {address}: provided IP is already allocated");
            let all = spec["clusterIPs"].clone();
            reservations.push(Reservation {
                key: cluster_ip_key(address),
                conflict: Error::invalid(&at, all, detail),
            });
        }
        let ports = spec["ports"].as_array().into_iter().flatten();
        for (index, port) in ports.enumerate() {
            let Some(number) = port["nodePort"].as_u64().filter(|number| *number != 0) else {
                continue;
            };
            let key = allocate::node_port_key(number);
            // TCP and UDP ports of a Service may share a node port.
            if reservations.iter().any(|reservation| reservation.key == key) {
                continue;
            }
            let at = Path::new("spec").child("ports").index(index).child("nodePort");
            let detail = "provided port is already allocated";
            reservations.push(Reservation { key, conflict: Error::invalid(&at, number, detail) });
        }
        if let Some(port) = allocate::health_check_node_port(spec) {
            let at = Path::new("spec").child("healthCheckNodePort");
            let conflict = Error::invalid(&at, port, "provided port is already allocated");
            reservations.push(Reservation { key: allocate::node_port_key(port), conflict });
        }
        reservations
    }
}

/// `ipMode` defaults to `VIP`.
fn default_ip_mode(status: &mut Value) {
    let Some(balancer) = value::child_mut(status, "loadBalancer") else { return };
    for ingress in value::items_mut(balancer, "ingress") {
        if !value::is_unset(ingress, "ip") {
            value::set_default_if_absent(ingress, "ipMode", "VIP");
        }
    }
}

/// `clusterIPs` defaults to `clusterIP`. As upstream, `clusterIPs` without `clusterIP` is rejected.
fn default_cluster_ips(spec: &mut Value) {
    let alone = value::text(spec, "clusterIP").to_owned();
    if !alone.is_empty() && spec["clusterIPs"].as_array().is_none_or(Vec::is_empty) {
        value::set(spec, "clusterIPs", json!([alone]));
    }
}
