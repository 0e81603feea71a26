//! The usage of ResourceClaims: the devices that they may get, by DeviceClass.

use std::collections::BTreeMap;

use kontiki_json::Value;

use super::ResourceList;
use crate::quantity::Quantity;

const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// What a request for all devices may get at most.
const ALL: i64 = 32;

pub(super) fn tracks(name: &str) -> bool {
    name.ends_with(DEVICES)
}

pub(super) fn add_usage(claim: &Value, usage: &mut ResourceList) {
    for request in claim["spec"]["devices"]["requests"].as_array().into_iter().flatten() {
        // Of alternatives only one is allocated: the largest for each class counts.
        let alternatives = request["firstAvailable"].as_array().into_iter().flatten();
        let mut largest = BTreeMap::new();
        for one in alternatives.chain(Some(&request["exactly"]).filter(|one| one.is_object())) {
            let number = match one["allocationMode"].as_str() {
                Some("ExactCount") => one["count"].as_i64().unwrap_or(0),
                Some("All") => ALL,
                _ => 0,
            };
            let class = one["deviceClassName"].as_str().unwrap_or_default();
            let known = largest.entry(class).or_insert(number);
            *known = number.max(*known);
        }
        for (class, number) in largest {
            let sum = usage.entry(format!("{class}{DEVICES}")).or_default();
            *sum += Quantity::from_units(number);
        }
    }
}
