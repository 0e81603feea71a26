//! The taints that follow from a node's conditions.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{Node, Taint},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_api::taints::{NOT_READY, UNREACHABLE, is_unreachable};
use kontiki_heartbeat::Fault;

use super::{conditions, reachability, work, zone};
use crate::action::{Action, Context, Count, Plan};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// NoSchedule taints, with the condition and the status that cause them.
const PRESSURES: &[(&str, &str, &str)] = &[
    ("node.kubernetes.io/disk-pressure", "DiskPressure", "True"),
    ("node.kubernetes.io/memory-pressure", "MemoryPressure", "True"),
    ("node.kubernetes.io/network-unavailable", "NetworkUnavailable", "True"),
    ("node.kubernetes.io/pid-pressure", "PIDPressure", "True"),
];

const NO_SCHEDULE: &str = "NoSchedule";
pub(super) const NO_EXECUTE: &str = "NoExecute";

/// The taints that evict pods because the node is unreachable or not ready.
pub(super) fn evicting(node: &Node) -> impl Iterator<Item = &Taint> {
    let taints = taints_of(node).iter().filter(|taint| taint.effect == NO_EXECUTE);
    taints.filter(|taint| taint.key == NOT_READY || taint.key == UNREACHABLE)
}

fn taints_of(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// When the pods of a node may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    Now,
    /// After this time, because of the eviction rate.
    In(Duration),
    /// Eviction starts after this delay, during which the node can show that it is back.
    AfterGrace(Duration),
    /// Not while so many nodes are unhealthy.
    Halted,
    /// Eviction is disabled, because the eviction rate is zero.
    Disabled,
}

/// Returns the write that makes a node's taints match its conditions, `is_lost` and `fault`, if
/// they differ.
pub(super) fn plan(
    node: &Node,
    is_lost: bool,
    fault: Option<Fault>,
    eviction: impl FnOnce() -> Eviction,
    context: Context<'_>,
    plan: &mut Plan,
) -> Option<Action> {
    let mut desired: Vec<(&str, &str)> = no_schedule(node);
    if is_lost && !desired.contains(&(UNREACHABLE, NO_SCHEDULE)) {
        desired.push((UNREACHABLE, NO_SCHEDULE));
    }
    if fault.is_some() {
        desired.push((NOT_READY, NO_SCHEDULE));
    }
    if let Some(key) = no_execute(node) {
        match eviction() {
            Eviction::Now => desired.push((key, NO_EXECUTE)),
            Eviction::In(remaining) => {
                plan.because("other nodes of the zone are being evicted");
                plan.recheck(remaining);
            }
            Eviction::AfterGrace(remaining) => {
                plan.because("a new grace period has begun for all nodes");
                plan.recheck(remaining);
            }
            Eviction::Disabled => plan.because("--node-eviction-rate is 0"),
            Eviction::Halted => plan.because("too many nodes are unhealthy to evict pods"),
        }
    }
    let mut taints = merge(taints_of(node), &desired, context.now);
    let is_not_ready = |taint: &&mut Taint| taint.key == NOT_READY && taint.effect == NO_SCHEDULE;
    if let Some(taint) = taints.iter_mut().find(is_not_ready)
        && fault != Fault::from_node(node)
    {
        taint.value = fault.map(|fault| fault.value().to_owned());
    }
    if taints == taints_of(node) {
        return None;
    }
    let mut updated = node.clone();
    updated.spec.get_or_insert_default().taints = Some(taints).filter(|all| !all.is_empty());
    let begins = evicting(node).next().is_none() && evicting(&updated).next().is_some();
    let on_success = reachability::event(node, is_lost, is_unreachable(&updated))
        .or_else(|| work::event(node, fault));
    let action = Action { on_success, ..Action::update(node, &updated)? };
    let zone = zone::zone_key(node);
    Some(if begins { action.counted(Count::NodeEviction { zone }) } else { action })
}

fn no_schedule(node: &Node) -> Vec<(&'static str, &'static str)> {
    let mut desired = Vec::new();
    match conditions::readiness(node) {
        Some("True") => {}
        Some("Unknown") => desired.push((UNREACHABLE, NO_SCHEDULE)),
        _ => desired.push((NOT_READY, NO_SCHEDULE)),
    }
    for (key, condition, status) in PRESSURES {
        if conditions::status(node, condition) == Some(status) {
            desired.push((key, NO_SCHEDULE));
        }
    }
    if node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or(false) {
        desired.push((UNSCHEDULABLE, NO_SCHEDULE));
    }
    desired
}

fn no_execute(node: &Node) -> Option<&'static str> {
    match conditions::readiness(node)? {
        "True" => None,
        "Unknown" => Some(UNREACHABLE),
        _ => Some(NOT_READY),
    }
}

/// Whether this controller sets and removes a taint.
fn is_managed(taint: &Taint) -> bool {
    let health = taint.key == NOT_READY || taint.key == UNREACHABLE;
    match taint.effect.as_str() {
        NO_EXECUTE => health,
        NO_SCHEDULE => {
            health
                || taint.key == UNSCHEDULABLE
                || PRESSURES.iter().any(|(key, _, _)| *key == taint.key)
        }
        _ => false,
    }
}

/// The taints with those of this controller replaced.
fn merge(present: &[Taint], desired: &[(&str, &str)], now: Timestamp) -> Vec<Taint> {
    let is_desired = |taint: &Taint| desired.contains(&(taint.key.as_str(), taint.effect.as_str()));
    let mut merged: Vec<Taint> =
        present.iter().filter(|taint| !is_managed(taint) || is_desired(taint)).cloned().collect();
    let kept = merged.len();
    for (key, effect) in desired {
        if !merged[..kept].iter().any(|taint| taint.key == *key && taint.effect == *effect) {
            merged.push(Taint {
                key: (*key).to_owned(),
                effect: (*effect).to_owned(),
                time_added: Some(Time(now)),
                value: None,
            });
        }
    }
    merged
}
