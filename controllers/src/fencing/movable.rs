//! Decides whether deleting a stopped pod would bring it to another node. If not, the pod is kept,
//! and starts again when its node returns.

use k8s_openapi::api::core::v1::{Node, NodeSelector};
use kontiki_api::{Object, selector::NodeTerm};

use super::has_lapsed;
use crate::{
    cluster_cache::{CachedPod, ClusterCache, Key},
    pods,
};

/// Returns the reason why a pod has to stay on its node, if there is one.
pub(crate) fn obstacle(cache: &ClusterCache, pod: &CachedPod) -> Option<&'static str> {
    if pod.is_deleting() {
        return None;
    }
    match pods::controller_of(&pod.metadata).map(|owner| owner.kind.as_str()) {
        None => return Some("no controller would replace it"),
        Some("DaemonSet" | "Node") => return Some("it belongs to that node"),
        Some(_) => {}
    }
    let claims = pod.claims.iter().filter(|claim| !claim.ephemeral);
    let affinities: Vec<Vec<NodeTerm>> = claims
        .filter_map(|claim| affinity(cache, &Key::new(pod.namespace(), claim.name.as_str())))
        .collect();
    let reaches_volumes = |node: &Node| {
        let matches = |term: &NodeTerm| term.matches(node.name(), &node.metadata.labels);
        affinities.iter().all(|terms| terms.iter().any(matches))
    };
    if cache.nodes.iter().any(|node| !has_lapsed(cache, node) && reaches_volumes(node)) {
        None
    } else if affinities.is_empty() {
        Some("no other node is left")
    } else {
        Some("no other node reaches its volumes")
    }
}

/// Returns the required node affinity of a claim's volume, or `None` if no restriction is known.
fn affinity(cache: &ClusterCache, claim: &Key) -> Option<Vec<NodeTerm>> {
    let name = cache.persistent_volume_claims.get(claim)?.volume_name();
    let volume = cache.persistent_volumes.get(&Key::new("", name))?;
    let required = volume.spec()["nodeAffinity"].get("required")?.clone();
    let required: NodeSelector = kontiki_json::from_value(required).ok()?;
    Some(required.node_selector_terms.iter().map(NodeTerm::new).collect())
}
