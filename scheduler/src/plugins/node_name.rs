//! NodeName: a pod with `nodeName` fits only that node.

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{
    filter_status::{FilterStatus, Reason},
    pod::PodInfo,
    snapshot::Snapshot,
};

pub(super) struct NodeName;

impl Plugin for NodeName {
    fn name(&self) -> &'static str {
        "NodeName"
    }
}

impl FilterPlugin for NodeName {
    fn filter<'a>(&'a self, pod: &'a PodInfo, _: &'a Snapshot) -> PreFilter<'a> {
        let Some(wanted) = &pod.node_name else { return PreFilter::Skip };
        PreFilter::Check(Box::new(move |node| {
            if node.name == *wanted {
                FilterStatus::Fits
            } else {
                FilterStatus::unresolvable(Reason::new(
                    "node(s) didn't match the requested node name",
                ))
            }
        }))
    }
}
