//! The taint by which the leader marks an impaired node.

use kontiki_api::{
    k8s_openapi::api::core::v1::Node,
    taints::{NOT_READY, is_unreachable},
};
use kontiki_json::Value;

/// Why a node whose Ready condition is true has the taint [`NOT_READY`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    StaleRules,
    SilentRuntime,
}

impl Fault {
    pub fn from_node(node: &Node) -> Option<Fault> {
        let taints = node.spec.as_ref()?.taints.as_ref()?;
        taints.iter().find_map(|taint| Fault::from_taint(&taint.key, taint.value.as_deref()?))
    }

    pub fn from_json(node: &Value) -> Option<Fault> {
        let mut taints = node["spec"]["taints"].as_array()?.iter();
        taints.find_map(|taint| Fault::from_taint(taint["key"].as_str()?, taint["value"].as_str()?))
    }

    fn from_taint(key: &str, value: &str) -> Option<Fault> {
        let mut faults = [Fault::StaleRules, Fault::SilentRuntime].into_iter();
        faults.find(|fault| key == NOT_READY && value == fault.value())
    }

    /// Returns the value of the taint.
    pub fn value(self) -> &'static str {
        match self {
            Fault::StaleRules => "stale-rules",
            Fault::SilentRuntime => "silent-runtime",
        }
    }

    /// Returns the words that follow "the node has" in messages.
    pub fn description(self) -> &'static str {
        match self {
            Fault::StaleRules => "stale rules for Services and policies",
            Fault::SilentRuntime => "a container runtime that does not answer",
        }
    }
}

/// Returns whether a taint takes the node's addresses out of Ingresses and load balancers.
pub fn repels_traffic(node: &Node) -> bool {
    is_unreachable(node) || Fault::from_node(node) == Some(Fault::StaleRules)
}
