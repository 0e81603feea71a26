//! NodeVolumeLimits: a CSI driver can attach only so many volumes to a node.

use std::collections::{HashMap, HashSet};

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    snapshot::Snapshot,
    volumes::CsiVolume,
};

type DriverVolume<'a> = (&'a str, CsiVolume<'a>);

pub(super) struct NodeVolumeLimits;

impl Plugin for NodeVolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }
}

impl FilterPlugin for NodeVolumeLimits {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let volumes = snapshot.volumes();
        if pod.claims.is_empty() || !volumes.has_limits() {
            return PreFilter::Skip;
        }
        let wanted: HashSet<DriverVolume<'a>> =
            pod.claim_keys().filter_map(|key| volumes.csi_volume(key)).collect();
        if wanted.is_empty() {
            return PreFilter::Skip;
        }
        PreFilter::Check(Box::new(move |node| {
            if is_exceeded(&wanted, node, snapshot) {
                FilterStatus::unschedulable(Reason::new("node(s) exceed max volume count"))
            } else {
                FilterStatus::Fits
            }
        }))
    }

    fn depends_on_claims(&self) -> bool {
        true
    }
}

/// Counts volumes of the node's pods and attached ones, each once. Only nodes with a limit for one
/// of the drivers are counted, and the limit bounds their volumes.
fn is_exceeded(wanted: &HashSet<DriverVolume<'_>>, node: &NodeInfo, snapshot: &Snapshot) -> bool {
    let volumes = snapshot.volumes();
    let Some(limits) = volumes.limits(&node.name) else { return false };
    if !wanted.iter().any(|(driver, _)| limits.0.contains_key(*driver)) {
        return false;
    }
    let used = node.claims.iter().filter_map(|key| volumes.csi_volume(key));
    let all: HashSet<DriverVolume<'_>> = used.chain(volumes.attached_to(&node.name)).collect();
    let mut by_driver: HashMap<&str, (usize, usize)> = HashMap::new();
    for (driver, _) in &all {
        by_driver.entry(driver).or_default().0 += 1;
    }
    for (driver, _) in wanted.difference(&all) {
        by_driver.entry(driver).or_default().1 += 1;
    }
    let exceeds = |driver: &str, used: usize, new: usize| {
        new > 0 && limits.0.get(driver).is_some_and(|limit| used + new > *limit)
    };
    by_driver.iter().any(|(driver, (used, new))| exceeds(driver, *used, *new))
}
