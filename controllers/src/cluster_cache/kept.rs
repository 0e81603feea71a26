//! Which objects of a kind the cache keeps, where controllers need only some of them.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::{coordination::v1::Lease, core::v1::ConfigMap};
use kontiki_api::{Object, account_token};
use kontiki_json::{Value, json};

use super::{ResourceSlice, Secret};

/// The ConfigMap with the CA bundle of the API server, in every namespace.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";
/// The ConfigMap with the address and the CA bundle of the API server, which anyone may read.
pub(crate) const CLUSTER_INFO: &str = "cluster-info";
pub(crate) const PUBLIC_NAMESPACE: &str = "kube-public";
/// The namespace of the Leases that kubelets renew.
const LEASE_NAMESPACE: &str = "kube-node-lease";
const BOOTSTRAP_TOKEN_NAMESPACE: &str = "kube-system";
const BOOTSTRAP_TOKEN_TYPE: &str = "bootstrap.kubernetes.io/token";

/// Keeps the CA bundles.
pub(super) fn keep_config_map(config_map: &ConfigMap) -> bool {
    config_map.name() == ROOT_CA
        || (config_map.name() == CLUSTER_INFO && config_map.namespace() == PUBLIC_NAMESPACE)
}

/// Keeps the Leases of nodes.
pub(super) fn keep_lease(lease: &Lease) -> bool {
    lease.namespace() == LEASE_NAMESPACE
}

/// Keeps ServiceAccount token Secrets, and bootstrap token Secrets with their `expiration`. The
/// token itself is kept only if it may sign.
pub(super) fn keep_secret(secret: &mut Secret) -> bool {
    if is_bootstrap_token(secret) {
        let data = secret.field("data");
        let mut kept = json!({ "expiration": data["expiration"] });
        if secret_text(secret, "usage-bootstrap-signing").is_some_and(|usage| usage == "true") {
            kept["token-id"] = data["token-id"].clone();
            kept["token-secret"] = data["token-secret"].clone();
        }
        *secret.field_mut("data") = kept;
        return true;
    }
    is_account_token(secret)
}

/// Keeps the taints of devices that evict pods.
pub(super) fn keep_resource_slice(slice: &mut ResourceSlice) -> bool {
    let evicts = |taint: &Value| taint["effect"] == "NoExecute";
    let Some(devices) = slice.field_mut("spec")["devices"].as_array_mut() else { return true };
    devices.retain_mut(|device| {
        let taints = device["taints"].as_array().into_iter().flatten();
        let taints: Vec<Value> = taints.filter(|taint| evicts(taint)).cloned().collect();
        let is_tainted = !taints.is_empty();
        *device = json!({ "name": device["name"], "taints": taints });
        is_tainted
    });
    true
}

/// Returns a value of a Secret, if it is text.
pub(crate) fn secret_text(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.field("data")[key].as_str()?).ok()?).ok()
}

pub(crate) fn is_bootstrap_token(secret: &Secret) -> bool {
    secret.namespace() == BOOTSTRAP_TOKEN_NAMESPACE && secret.field("type") == BOOTSTRAP_TOKEN_TYPE
}

/// Whether a Secret is for a ServiceAccount's token.
pub(crate) fn is_account_token(secret: &Secret) -> bool {
    secret.field("type") == account_token::SECRET_TYPE
}
