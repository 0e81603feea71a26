//! NodePorts: a host port can be used by only one pod of a node.

use super::{FilterPlugin, Plugin, PreFilter};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    snapshot::Snapshot,
};

pub(super) struct NodePorts;

impl Plugin for NodePorts {
    fn name(&self) -> &'static str {
        "NodePorts"
    }
}

impl FilterPlugin for NodePorts {
    fn filter<'a>(&'a self, pod: &'a PodInfo, _: &'a Snapshot) -> PreFilter<'a> {
        if pod.host_ports.is_empty() {
            return PreFilter::Skip;
        }
        PreFilter::Check(Box::new(move |node: &NodeInfo| {
            let taken = |port| node.ports.iter().any(|used| used.conflicts_with(port));
            if pod.host_ports.iter().any(taken) {
                FilterStatus::unschedulable(Reason::new(
                    "node(s) didn't have free ports for the requested pod ports",
                ))
            } else {
                FilterStatus::Fits
            }
        }))
    }
}
