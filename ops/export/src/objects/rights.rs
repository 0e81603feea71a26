//! Takes back what Kontiki's default roles allow beyond those of Kubernetes, whose API server only
//! ever adds to them.

use kontiki_api::meta;
use kontiki_json::{Value, json};

use super::remove_items;

/// Lets nodes list all pods. Kontiki trims these for a node, and Kubernetes would not.
pub(super) const POLICY_AGENT: &str = "system:network-policy-agent";
const PROXIER: &str = "system:node-proxier";
/// Kontiki's controllers share this role, while those of Kubernetes have one each.
const CONTROLLERS: &str = "system:kube-controller-manager";
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// Removes the rules that Kontiki has written. kube-apiserver writes its own when it starts.
pub(super) fn narrow_role(role: &mut Value) {
    if matches!(meta::name(role), PROXIER | CONTROLLERS)
        && meta::annotation(role, AUTOUPDATE) == Some("true")
    {
        role["rules"] = json!([]);
    }
}

/// Removes the nodes from the binding of kube-proxy, whose work their agents did.
pub(super) fn narrow_binding(binding: &mut Value) {
    if meta::name(binding) == PROXIER {
        remove_items(binding, "/subjects", |subject| {
            subject["kind"] == "Group" && subject["name"] == "system:nodes"
        });
    }
}
