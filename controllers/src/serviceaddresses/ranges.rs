//! ServiceCIDRs: sets the condition Ready, and delays the deletion while addresses depend on the
//! range.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use jiff::Timestamp;
use kontiki_api::{Object, time::elapsed};
use kontiki_json::{Value, json};

use super::is_managed;
use crate::{
    action::{Action, Context, Plan},
    cluster_cache::{Change, ClusterCache, Key, ServiceCIDR},
    controller::{Controller, Keys},
};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// Within this time every API server sees the deletion and stops allocating from the range.
const DELETION_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct ServiceCidrController;

impl Controller for ServiceCidrController {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn queue_name(&self) -> &'static str {
        "servicecidrs"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::ServiceCIDR(delta) => {
                keys.extend(delta.new.map(Key::from_object));
                // The new range may contain one that is waiting for its deletion.
                wake_deleting(cache, keys);
            }
            Change::IPAddress(delta) if delta.new.is_none() => wake_deleting(cache, keys),
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.service_cidrs.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context.now)
    }
}

fn wake_deleting(cache: &ClusterCache, keys: &mut Keys) {
    let all = cache.service_cidrs.iter().filter(|range| range.is_deleting());
    keys.extend(all.map(|range| Key::from_object(&**range)));
}

fn nets(range: &ServiceCIDR) -> impl Iterator<Item = IpNet> + '_ {
    let cidrs = range.spec()["cidrs"].as_array().into_iter().flatten();
    cidrs.filter_map(|cidr| cidr.as_str()?.parse().ok())
}

/// Plans the next write of one range.
pub(super) fn plan(cache: &ClusterCache, key: &Key, now: Timestamp) -> Plan {
    let Some(range) = cache.service_cidrs.get(key) else {
        return Plan::nothing("it does not exist");
    };
    let finalizers = range.metadata().finalizers.clone().unwrap_or_default();
    let has_finalizer = finalizers.iter().any(|one| one == FINALIZER);
    if !range.is_deleting() {
        return plan_ready(range, finalizers, has_finalizer, now);
    }
    if !has_finalizer {
        return Plan::nothing("it has other finalizers");
    }
    let mut plan = Plan::default();
    if leaves_orphans(cache, range) {
        plan.because("allocated addresses depend on it");
        plan.then(with_condition(range, TERMINATING, now));
        return plan;
    }
    let deleted_at = range.metadata().deletion_timestamp.as_ref().map_or(now, |at| at.0);
    match DELETION_DELAY.checked_sub(elapsed(deleted_at, now)) {
        Some(remaining) if !remaining.is_zero() => {
            plan.because("API servers may still allocate from it");
            plan.recheck(remaining);
        }
        _ => {
            let kept: Vec<&String> = finalizers.iter().filter(|one| *one != FINALIZER).collect();
            plan.then([Action::patch_object(&**range, &json!({ "finalizers": kept }))]);
        }
    }
    plan
}

/// Adds the finalizer, then the condition Ready. One write at a time.
fn plan_ready(
    range: &ServiceCIDR,
    mut finalizers: Vec<String>,
    has_finalizer: bool,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan::default();
    if !has_finalizer {
        finalizers.push(FINALIZER.to_owned());
        plan.then([Action::patch_object(range, &json!({ "finalizers": finalizers }))]);
        return plan;
    }
    let conditions = range.status()["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    if conditions.any(|one| one["type"] == "Ready" && one["status"] == "True") {
        return Plan::nothing("it is ready");
    }
    plan.then(with_condition(range, READY, now));
    plan
}

/// Status, reason and message of the condition `Ready`.
type Condition = (&'static str, &'static str, &'static str);

const READY: Condition = ("True", "", "Kubernetes Service CIDR is ready");
const TERMINATING: Condition = (
    "False",
    "Terminating",
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new \
     ServiceCIDR",
);

fn with_condition(
    range: &ServiceCIDR,
    (status, reason, message): Condition,
    now: Timestamp,
) -> Option<Action> {
    let mut updated = range.clone();
    let known = range.status()["conditions"].as_array().into_iter().flatten();
    let since = known.clone().find(|one| one["type"] == "Ready" && one["status"] == status);
    let since = since.map_or_else(
        || now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into(),
        |one| one["lastTransitionTime"].clone(),
    );
    let mut all: Vec<Value> = known.filter(|one| one["type"] != "Ready").cloned().collect();
    all.push(json!({
        "lastTransitionTime": since, "message": message, "reason": reason, "status": status,
        "type": "Ready",
    }));
    updated.field_mut("status")["conditions"] = Value::Array(all);
    Action::update_status(range, &updated)
}

/// Whether an allocated address would be in no range.
fn leaves_orphans(cache: &ClusterCache, range: &ServiceCIDR) -> bool {
    let others: Vec<IpNet> = cache
        .service_cidrs
        .iter()
        .filter(|other| other.name() != range.name())
        .flat_map(|other| nets(other).collect::<Vec<_>>())
        .collect();
    let own: Vec<IpNet> =
        nets(range).filter(|net| !others.iter().any(|other| other.contains(net))).collect();
    let mut addresses = cache.ip_addresses.iter().filter(|address| is_managed(address));
    addresses.any(|address| {
        address.name().parse::<IpAddr>().is_ok_and(|ip| {
            own.iter().any(|net| net.contains(&ip)) && !others.iter().any(|net| net.contains(&ip))
        })
    })
}
