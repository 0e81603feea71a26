//! VolumeRestrictions: only one pod may use a claim with the access mode ReadWriteOncePod, and
//! the pods of a replicated volume have to share a node.

use std::sync::Arc;

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{
    filter_status::{FilterStatus, Reason},
    pod::{ClaimKey, PodInfo},
    snapshot::Snapshot,
};

const IN_USE: Reason = Reason::new(
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already \
     in-use by another pod",
);
const USED_ELSEWHERE: Reason =
    Reason::new("node(s) had a copy of a volume that a pod uses on the other node");

pub(super) struct VolumeRestrictions;

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }
}

impl FilterPlugin for VolumeRestrictions {
    /// Rejects each node instead of rejecting the pod in PreFilter, so that preemption can resolve
    /// the conflict.
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let is_exclusive = |key| {
            let claim = snapshot.volumes().claim(key);
            claim.is_some_and(|claim| claim.shape.access_modes.is_exclusive())
        };
        if pod.claim_keys().any(|key| snapshot.counts().is_used(key) && is_exclusive(key)) {
            return PreFilter::Check(Box::new(|_| FilterStatus::unschedulable(IN_USE)));
        }
        let idle = Vec::from_iter(pod.claim_keys().filter_map(|key| idle_copy(key, snapshot)));
        if idle.is_empty() {
            return PreFilter::Skip;
        }
        PreFilter::Check(Box::new(move |node| {
            if idle.contains(&&node.name) {
                return FilterStatus::UnschedulableAndUnresolvable(vec![USED_ELSEWHERE]);
            }
            FilterStatus::Fits
        }))
    }

    fn depends_on_claims(&self) -> bool {
        true
    }
}

/// Returns the node of a replicated volume on which a pod would wait for the end of another pod.
/// A rolling update would never get past that.
fn idle_copy<'a>(key: &ClaimKey, snapshot: &'a Snapshot) -> Option<&'a Arc<str>> {
    let volumes = snapshot.volumes();
    let copies = volumes.volume(volumes.claim(key)?.volume.as_ref()?)?.copies.as_ref()?;
    let has_user = |name: &str| {
        let mut pods = snapshot.node_named(name).into_iter().flat_map(|node| &node.pods);
        pods.any(|pod| !pod.deleting && pod.claim_keys().any(|used| used == key))
    };
    if has_user(&copies.writer) && !copies.is_moving {
        return Some(&copies.standby);
    }
    (copies.is_standby_current && has_user(&copies.standby)).then_some(&copies.writer)
}
