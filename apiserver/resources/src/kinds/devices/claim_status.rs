//! The status of a ResourceClaim: what the scheduler allocated, for whom, and what drivers report.

use std::net::IpAddr;

use ipnet::IpNet;
use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::{Value, json};

use super::{
    configuration::{CONFIGURATIONS_MAX, validate_configuration, validate_raw_object},
    device::validate_binding_conditions,
    lists::{text_key, validate_list, validate_set},
    names::{validate_driver, validate_pool, validate_share_id},
    request::RequestNames,
};
use crate::kinds::{conditions, field::Field, node_selector, validation::Validate, value};

const CONSUMERS_MAX: usize = 256;
const RESULTS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 8;
const DATA_BYTES_MAX: usize = 10 << 10;
const ADDRESSES_MAX: usize = 16;
const INTERFACE_BYTES_MAX: usize = 256;
const HARDWARE_ADDRESS_BYTES_MAX: usize = 128;

/// Driver, pool, device and share, as error messages show them.
fn device_id(device: &Value) -> Value {
    let part = |name| value::text(device, name);
    json!({
        "Driver": part("driver"), "Pool": part("pool"), "Device": part("device"),
        "ShareID": part("shareID"),
    })
}

fn allocated(status: &Value) -> Vec<Value> {
    let results = status["allocation"]["devices"]["results"].as_array();
    results.into_iter().flatten().map(device_id).collect()
}

/// Removes the status of devices that this update deallocates.
pub(super) fn drop_deallocated(claim: &mut Value, old: &Value) {
    let Some(status) = value::child_mut(claim, "status") else { return };
    let kept = allocated(status);
    let mut dropped = allocated(&old["status"]);
    dropped.retain(|device| !kept.contains(device));
    if let Some(devices) = status.get_mut("devices").and_then(Value::as_array_mut) {
        devices.retain(|device| !dropped.contains(&device_id(device)));
        if devices.is_empty() {
            value::remove(status, "devices");
        }
    }
}

/// Validates an update of `/status`.
pub(super) fn validate_update(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let (status, old_status) = (new.child("status"), old.child("status"));
    let (consumers, allocation) = (status.child("reservedFor"), status.child("allocation"));
    let uid = |consumer: &Field<'_>| consumer.child("uid").text().into();
    let validate_consumer = |errors: &mut Errors, consumer: &Field<'_>| {
        errors.require_fields(consumer, &["resource", "name", "uid"]);
    };
    validate_set(errors, &consumers, CONSUMERS_MAX, validate_consumer, uid);
    let allocated = allocated(status.value);
    let validate_device =
        |errors: &mut Errors, device: &Field<'_>| validate_device(errors, device, &allocated);
    let key = |device: &Field<'_>| device_id(device.value);
    validate_set(errors, &status.child("devices"), usize::MAX, validate_device, key);
    if !consumers.is_empty() {
        if !allocation.is_set() {
            let detail = "may not be specified when `allocated` is not set";
            errors.forbidden(&consumers.path, detail);
        } else if new.child("metadata").has("deletionTimestamp") {
            let before = old_status.child("reservedFor");
            let is_new = |one: &Field<'_>| !before.items().any(|known| known.value == one.value);
            if consumers.items().any(|consumer| is_new(&consumer)) {
                let detail = "new entries may not be added while `deallocationRequested` or \
                              `deletionTimestamp` are set";
                errors.forbidden(&consumers.path, detail);
            }
        }
    }
    let old_allocation = old_status.child("allocation");
    if allocation.is_set() && old_allocation.is_set() {
        errors.validate_immutable(&allocation, &old_allocation);
    } else if allocation.is_set() {
        let requests = RequestNames::from_devices(&new.child("spec").child("devices"));
        validate_allocation(errors, &allocation, &requests);
    }
}

fn validate_allocation(errors: &mut Errors, allocation: &Field<'_>, requests: &RequestNames<'_>) {
    let devices = allocation.child("devices");
    validate_list(errors, &devices.child("results"), RESULTS_MAX, |errors, result| {
        requests.validate(errors, &result.child("request"));
        validate_device_name(errors, result);
        validate_binding_conditions(errors, result);
        validate_share_id(errors, &result.child("shareID"));
    });
    // An allocation holds the configurations of both the DeviceClasses and the claim.
    let configurations_max = 2 * CONFIGURATIONS_MAX;
    validate_list(errors, &devices.child("config"), configurations_max, |errors, config| {
        errors.validate_required_enum(&config.child("source"), &["FromClaim", "FromClass"]);
        requests.validate_all(errors, &config.child("requests"));
        validate_configuration(errors, config);
    });
    let selector = allocation.child("nodeSelector");
    if selector.is_set() {
        node_selector::validate(errors, &selector);
    }
}

fn validate_device_name(errors: &mut Errors, device: &Field<'_>) {
    validate_driver(errors, &device.child("driver"));
    validate_pool(errors, &device.child("pool"));
    errors.validate_format(&device.child("device"), names::dns1123_label);
}

fn validate_device(errors: &mut Errors, device: &Field<'_>, allocated: &[Value]) {
    validate_device_name(errors, device);
    validate_share_id(errors, &device.child("shareID"));
    let id = device_id(device.value);
    if !allocated.contains(&id) {
        errors.invalid(&device.path, id, "must be an allocated device in the claim");
    }
    let found = device.child("conditions");
    if found.len() > CONDITIONS_MAX {
        errors.push(Error::too_many(&found.path, found.len(), CONDITIONS_MAX));
    }
    conditions::validate(errors, &found);
    let data = device.child("data");
    if data.is_set() {
        validate_raw_object(errors, &data, DATA_BYTES_MAX);
    }
    let network = device.child("networkData");
    for (name, bytes_max) in
        [("interfaceName", INTERFACE_BYTES_MAX), ("hardwareAddress", HARDWARE_ADDRESS_BYTES_MAX)]
    {
        let field = network.child(name);
        if field.text().len() > bytes_max {
            errors.push(Error::too_long(&field.path, bytes_max));
        }
    }
    validate_set(errors, &network.child("ips"), ADDRESSES_MAX, validate_address, text_key);
}

/// An address with the length of its network's prefix, in canonical form.
fn validate_address(errors: &mut Errors, address: &Field<'_>) {
    let text = address.text();
    let Ok(parsed) = text.parse::<IpNet>() else {
        let detail = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)";
        return errors.invalid(&address.path, text, detail);
    };
    let canonical = match parsed.addr().to_canonical() {
        // An IPv4 address that was written as IPv6.
        IpAddr::V4(short) if parsed.addr().is_ipv6() => {
            format!("{short}/{}", parsed.prefix_len().saturating_sub(96))
        }
        _ => parsed.to_string(),
    };
    if text != canonical {
        errors.invalid(&address.path, text, &format!("must be in canonical form ({canonical:?})"));
    }
}
