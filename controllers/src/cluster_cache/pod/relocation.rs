//! What decides whether a pod may be replaced on another node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSelector};
use kontiki_api::{
    Object,
    selector::{NodeTerm, labels},
    slim,
};

/// A pod's node selector and required node affinity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeConstraints {
    labels: BTreeMap<String, String>,
    affinity: Option<NodeSelector>,
}

impl NodeConstraints {
    /// Returns `None` for a pod that has no constraints.
    pub(super) fn from_spec(spec: &slim::PodSpec) -> Option<Box<NodeConstraints>> {
        let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let constraints = NodeConstraints {
            labels: spec.node_selector.clone().unwrap_or_default(),
            affinity: affinity.and_then(|affinity| {
                affinity.required_during_scheduling_ignored_during_execution.clone()
            }),
        };
        (constraints != NodeConstraints::default()).then(|| Box::new(constraints))
    }

    pub fn allow(&self, node: &Node) -> bool {
        labels::contain(&node.metadata.labels, &self.labels)
            && self.affinity.as_ref().is_none_or(|affinity| {
                let mut terms = affinity.node_selector_terms.iter().map(NodeTerm::new);
                terms.any(|term| term.matches(node.name(), &node.metadata.labels))
            })
    }
}
