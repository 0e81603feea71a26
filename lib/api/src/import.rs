//! The marks of a cluster that was imported from kubeadm or k3s, until its move has ended.

use k8s_openapi::api::core::v1::Node;

/// The key of the taint on a Node that still runs the old kubelet.
pub const AWAITING_TAINT: &str = "kontiki.dev/awaiting-takeover";
/// The label of objects that belong to the old distribution, and that waiting nodes still need.
pub const LEFTOVER_LABEL: &str = "kontiki.dev/import-leftover";
/// The annotation with the reclaim policy that a PersistentVolume gets back when the move ends.
pub const RECLAIM_POLICY: &str = "kontiki.dev/imported-reclaim-policy";
/// The namespace of the ConfigMap that exists until the move has ended.
pub const RECORD_NAMESPACE: &str = "kube-system";
/// The name of that ConfigMap.
pub const RECORD_NAME: &str = "kontiki-import";
/// The only route that the old kubelet of a waiting node may call.
pub const TAKEOVER_PATH: &str = "/kontiki/v1/takeover";

/// Whether a node still runs the old kubelet. Its silence is no failure then, because servers
/// refuse that kubelet while its pods go on running.
pub fn awaits_takeover(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().any(|taint| taint.key == AWAITING_TAINT)
}
