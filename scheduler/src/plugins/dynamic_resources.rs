//! DynamicResources: a node needs devices for the pod's ResourceClaims. Nodes where requests get
//! their preferred alternatives are better.

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, ScorePlugin};
use crate::{
    devices::Unusable,
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    snapshot::Snapshot,
};

/// The reason for a node that cannot use a claim's devices.
pub(crate) const UNAVAILABLE: Reason = Reason::new("resourceclaim not available on the node");

pub(super) struct DynamicResources;

impl Plugin for DynamicResources {
    fn name(&self) -> &'static str {
        "DynamicResources"
    }
}

impl FilterPlugin for DynamicResources {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let devices = match snapshot.devices().for_pod(pod) {
            Ok(None) => return PreFilter::Skip,
            Ok(Some(devices)) => devices,
            Err(reason) => return PreFilter::Reject(FilterStatus::unresolvable(reason)),
        };
        PreFilter::Check(Box::new(move |node: &NodeInfo| match devices.on_node(node) {
            Ok(_) => FilterStatus::Fits,
            Err(Unusable::Here(reason)) => FilterStatus::unresolvable(reason),
            Err(Unusable::Claims(_)) => FilterStatus::unresolvable(UNAVAILABLE),
            Err(Unusable::Error(problem)) => FilterStatus::Error(problem),
        }))
    }

    fn depends_on_devices(&self) -> bool {
        true
    }
}

impl ScorePlugin for DynamicResources {
    fn score<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        match snapshot.devices().for_pod(pod) {
            Ok(Some(devices)) if devices.has_alternatives() => {
                PreScore::Each(Box::new(move |node| devices.score(node)), Normalize::Highest)
            }
            _ => PreScore::Skip,
        }
    }
}
