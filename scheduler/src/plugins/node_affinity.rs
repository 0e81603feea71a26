//! NodeAffinity: `nodeSelector`, required and preferred node affinity, and a profile's `addedAffinity`.

use kontiki_api::selector::NodeTerm;

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, ScorePlugin};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    snapshot::Snapshot,
};

pub(super) struct NodeAffinity;

impl Plugin for NodeAffinity {
    fn name(&self) -> &'static str {
        "NodeAffinity"
    }
}

impl FilterPlugin for NodeAffinity {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let added = snapshot.profile(pod).required_node_terms.as_ref();
        if pod.node_selector.is_empty() && pod.required_node_terms.is_none() && added.is_none() {
            return PreFilter::Skip;
        }
        let check = Box::new(move |node: &NodeInfo| {
            let matches = |term: &NodeTerm| term.matches(&node.name, &node.attributes().labels);
            if added.is_some_and(|terms| !terms.iter().any(matches)) {
                FilterStatus::unresolvable(Reason::new(
                    "node(s) didn't match scheduler-enforced node affinity",
                ))
            } else if selects(pod, node) {
                FilterStatus::Fits
            } else {
                FilterStatus::unresolvable(Reason::new(
                    "node(s) didn't match Pod's node affinity/selector",
                ))
            }
        });
        match named(pod.required_node_terms.as_deref()) {
            None => PreFilter::Check(check),
            Some(names) => {
                let mut slots: Vec<usize> =
                    names.filter_map(|n| snapshot.node_named(n)).map(|n| n.slot).collect();
                slots.sort_unstable();
                slots.dedup();
                PreFilter::Subset(slots, check)
            }
        }
    }
}

impl ScorePlugin for NodeAffinity {
    fn score<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        let added = &snapshot.profile(pod).preferred_node_terms;
        if pod.preferred_node_terms.is_empty() && added.is_empty() {
            return PreScore::Skip;
        }
        let sum = move |node: &NodeInfo| {
            let terms = pod.preferred_node_terms.iter().chain(added);
            let matching = terms.filter(|(_, t)| t.matches(&node.name, &node.attributes().labels));
            matching.map(|(weight, _)| weight).sum()
        };
        PreScore::Each(Box::new(sum), Normalize::Highest)
    }
}

/// Whether a pod's node selector and required node affinity allow a node.
pub(super) fn selects(pod: &PodInfo, node: &NodeInfo) -> bool {
    let labels = &node.attributes().labels;
    pod.node_selector.iter().all(|(key, value)| labels.get(key) == Some(value))
        && pod
            .required_node_terms
            .as_ref()
            .is_none_or(|terms| terms.iter().any(|term| term.matches(&node.name, labels)))
}

/// The names of the only nodes that can match, if every term has some. DaemonSets use such terms.
fn named(terms: Option<&[NodeTerm]>) -> Option<impl Iterator<Item = &str>> {
    let terms = terms?;
    let all: Option<Vec<Vec<&str>>> = terms.iter().map(NodeTerm::node_names).collect();
    all.map(|lists| lists.into_iter().flatten())
}
