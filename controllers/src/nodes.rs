//! Properties of nodes that several controllers use.

use k8s_openapi::api::core::v1::Node;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Whether someone declared by a taint that nothing runs on the node any more.
pub(crate) fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Whether its Ready condition is true.
pub(crate) fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Returns whether traffic may be sent to the node.
pub(crate) fn takes_traffic(node: &Node) -> bool {
    is_ready(node) && !kontiki_heartbeat::repels_traffic(node)
}
