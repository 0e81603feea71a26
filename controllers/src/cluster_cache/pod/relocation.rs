//! What decides whether a pod may be replaced on another node, and why it is being replaced.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSelector};
use kontiki_api::{
    Object, meta,
    selector::{NodeTerm, labels},
    slim,
};

/// Why a controller has requested a pod's replacement. The requests of a drain have no cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacementCause {
    pub reason: ReplacementReason,
    /// The node that the reason is about.
    pub node: String,
    /// The time of the first request. Pods that are older cannot be the replacement.
    pub since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementReason {
    /// The pod's node is unreachable.
    Unreachable,
    /// The pod is to move to a node that has returned.
    Spread,
}

impl ReplacementCause {
    /// The annotation that holds the cause, as in `unreachable w1 2026-01-02T03:04:05Z`.
    pub const ANNOTATION: &str = "kontiki.dev/replace-cause";

    pub(super) fn parse(text: &str) -> Option<ReplacementCause> {
        let (reason, rest) = text.split_once(' ')?;
        let (node, since) = rest.split_once(' ')?;
        let reason = match reason {
            "unreachable" => ReplacementReason::Unreachable,
            "spread" => ReplacementReason::Spread,
            _ => return None,
        };
        Some(ReplacementCause { reason, node: node.to_owned(), since: meta::parse_time(since)? })
    }
}

impl fmt::Display for ReplacementCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            ReplacementReason::Unreachable => "unreachable",
            ReplacementReason::Spread => "spread",
        };
        write!(formatter, "{reason} {} {}", self.node, meta::time(self.since))
    }
}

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
