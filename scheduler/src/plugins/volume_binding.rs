//! VolumeBinding: a node must be able to use the volumes of a pod's claims, and claims that wait for
//! a pod need a free volume or a new one there.

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{filter_status::FilterStatus, node::NodeInfo, pod::PodInfo, snapshot::Snapshot};

pub(super) struct VolumeBinding;

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }
}

impl FilterPlugin for VolumeBinding {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        if pod.claims.is_empty() {
            return PreFilter::Skip;
        }
        match snapshot.volumes().for_pod(pod) {
            Err(reason) => PreFilter::Reject(FilterStatus::unresolvable(reason)),
            Ok(volumes) => {
                PreFilter::Check(Box::new(move |node: &NodeInfo| match volumes.on_node(node) {
                    Ok(_) => FilterStatus::Fits,
                    Err(reasons) => FilterStatus::UnschedulableAndUnresolvable(reasons),
                }))
            }
        }
    }

    fn depends_on_claims(&self) -> bool {
        true
    }
}
