//! The usage of ResourceClaims: the devices that they may get, by DeviceClass and by the extended
//! resource that a class stands for.

use std::collections::BTreeMap;

use kontiki_json::Value;

use super::{
    ResourceList, UsageContext,
    pods::{self, REQUESTS},
};
use crate::{meta, quantity::Quantity};

/// With a class's name appended, the extended resource that every DeviceClass stands for.
pub const CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// Set on claims that the scheduler makes for a pod's extended resources.
pub const EXTENDED_RESOURCE_CLAIM: &str = "resource.kubernetes.io/extended-resource-claim";

const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// What a request for all devices may get at most.
const ALL: i64 = 32;

/// The other objects on which the usage of a claim depends.
pub trait DeviceObjects: Sync {
    /// Returns the DeviceClass with a name.
    fn class(&self, name: &str) -> Option<Value>;
    /// Returns a pod.
    fn pod(&self, namespace: &str, name: &str) -> Option<Value>;
    /// Returns all ResourceClaims of a namespace.
    fn claims(&self, namespace: &str) -> Vec<Value>;
}

pub(super) fn tracks(name: &str) -> bool {
    name.ends_with(DEVICES) || is_extended_request(name)
}

/// Whether a quota limits an extended resource, for which claims may be charged.
pub fn limits_extended_resource(quota: &Value) -> bool {
    let hard = quota["spec"]["hard"].as_object();
    hard.into_iter().flatten().any(|(name, _)| is_extended_request(name))
}

/// Whether a quota's name limits the requests of an extended resource.
pub fn is_extended_request(name: &str) -> bool {
    name.strip_prefix(REQUESTS).is_some_and(pods::is_device)
}

pub(super) fn add_usage(claim: &Value, context: UsageContext<'_>, usage: &mut ResourceList) {
    let mut extended = ResourceList::new();
    for (class, number) in devices_by_class(claim) {
        usage.insert(format!("{class}{DEVICES}"), number);
        let object = context.devices.and_then(|objects| objects.class(class)).unwrap_or_default();
        if let Some(name) = object["spec"]["extendedResourceName"].as_str() {
            extended.insert(format!("{REQUESTS}{CLASS_PREFIX}{class}"), number);
            *extended.entry(format!("{REQUESTS}{name}")).or_default() += number;
        }
    }
    let mut of_pod = ResourceList::new();
    if let Some(pod) = context.devices.and_then(|objects| charged_pod(claim, objects)) {
        pods::add_usage(&pod, context.now, &mut of_pod);
    }
    for (name, number) in extended {
        let charged = of_pod.get(&name).copied().unwrap_or_default();
        if number > charged {
            usage.insert(name, number - charged);
        }
    }
}

/// Returns the pod for whose extended resources the scheduler has made a claim, and which is
/// charged for them already. Anybody can write such a claim, so a pod excuses only one.
fn charged_pod(claim: &Value, objects: &dyn DeviceObjects) -> Option<Value> {
    let pod = owning_pod(claim, objects)?;
    let is_rival = |other: &Value| {
        meta::name(other) != meta::name(claim)
            && extended_owner(other).is_some_and(|owner| owner["uid"] == meta::uid(&pod))
    };
    let is_only = match pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str() {
        Some(name) => name == meta::name(claim),
        None => !objects.claims(meta::namespace(claim)).iter().any(is_rival),
    };
    is_only.then_some(pod)
}

/// Whether an update takes a claim from a pod that may have excused it. A pod that has ended excuses
/// nothing, so the garbage collector can orphan its claim also if the quota is full.
pub(super) fn leaves_its_pod(old: &Value, new: &Value, context: UsageContext<'_>) -> bool {
    let owner = |claim| extended_owner(claim).map(|owner| (&owner["name"], &owner["uid"]));
    if owner(old) == owner(new) {
        return false;
    }
    let mut of_pod = ResourceList::new();
    if let Some(pod) = context.devices.and_then(|objects| owning_pod(old, objects)) {
        pods::add_usage(&pod, context.now, &mut of_pod);
    }
    of_pod.keys().any(|name| is_extended_request(name))
}

fn owning_pod(claim: &Value, objects: &dyn DeviceObjects) -> Option<Value> {
    let owner = extended_owner(claim)?;
    let pod = objects.pod(meta::namespace(claim), owner["name"].as_str()?)?;
    (owner["uid"] == meta::uid(&pod)).then_some(pod)
}

fn extended_owner(claim: &Value) -> Option<&Value> {
    let is_extended = meta::annotation(claim, EXTENDED_RESOURCE_CLAIM) == Some("true");
    meta::controller_of(claim).filter(|_| is_extended)
}

fn devices_by_class(claim: &Value) -> BTreeMap<&str, Quantity> {
    let mut devices = BTreeMap::new();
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
            *devices.entry(class).or_default() += Quantity::from_units(number);
        }
    }
    devices
}
