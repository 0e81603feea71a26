//! Reads what the fencing controller has written on a Node.

use k8s_openapi::api::core::v1::Node;
use kontiki_api::fencing::TAINT;

/// The annotation with the claims of the fenced pods, as `NAMESPACE/NAME` with commas between.
pub(crate) const CLAIMS: &str = "kontiki.dev/fenced-claims";

pub(crate) fn is_marked(node: &Node) -> bool {
    is_tainted(node) || claims(node).next().is_some()
}

pub(crate) fn is_tainted(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().any(|taint| taint.key == TAINT)
}

pub(crate) fn claims(node: &Node) -> impl Iterator<Item = &str> {
    let listed = node.metadata.annotations.as_ref().and_then(|all| all.get(CLAIMS));
    listed.into_iter().flat_map(|listed| listed.split(','))
}
