//! What controllers and the scheduler tell each other about the replacement of a lost node's pod.

pub mod local_data;

use std::fmt;

use kontiki_api::{k8s_openapi::jiff::Timestamp, meta};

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

    pub fn parse(text: &str) -> Option<ReplacementCause> {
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

/// A rule by which a pod can keep its own replacement from being created or bound.
///
/// Conditions keep only a message, whose words are those of Kubernetes. The scheduler writes them
/// from this type, and only this type reads them back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Quota,
    OwnAntiAffinity,
    OthersAntiAffinity,
    TopologySpread,
}

impl Obstacle {
    pub const fn phrase(self) -> &'static str {
        match self {
            Obstacle::Quota => "exceeded quota",
            Obstacle::OwnAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Obstacle::OthersAntiAffinity => {
                "node(s) didn't satisfy existing pods anti-affinity rules"
            }
            Obstacle::TopologySpread => "node(s) didn't match pod topology spread constraints",
        }
    }

    /// Returns whether the message of a condition names this obstacle.
    pub fn is_named_in(self, message: &str) -> bool {
        // A remark in brackets makes it another reason, such as a missing label.
        message.split(self.phrase()).skip(1).any(|rest| !rest.starts_with(" ("))
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::quota::{Evaluator, charge};
    use kontiki_json::json;

    use super::*;

    #[test]
    fn the_refusal_of_a_full_quota_is_recognized() {
        let one = json!({"pods": "1"});
        let quota = json!({"spec": {"hard": one}, "status": {"hard": one, "used": one}});
        let pods = Evaluator { group: "", resource: "pods" };
        let refusal = charge(&quota, pods, Some(&json!({})), None, Timestamp::UNIX_EPOCH);
        assert!(Obstacle::Quota.is_named_in(&refusal.unwrap_err()));
    }

    #[test]
    fn a_missing_label_is_no_obstacle_that_a_deletion_removes() {
        let spread = Obstacle::TopologySpread;
        let unlabelled = format!("1 {} (missing required label)", spread.phrase());
        assert!(!spread.is_named_in(&unlabelled));
        assert!(spread.is_named_in(&format!("{unlabelled}, 2 {}.", spread.phrase())));
    }
}
