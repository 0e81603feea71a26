//! CertificateSigningRequests: approves those of kubelets, signs approved ones with the cluster's
//! CA, and deletes old ones.
//!
//! The three controllers communicate only through the conditions of a request, as `kubectl
//! certificate approve` does.

mod approver;
mod cleaner;
mod kubelet;
mod signer;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_json::Value;

pub(crate) use self::{approver::Approver, cleaner::Cleaner, signer::SigningController};
use crate::cluster_cache::CertificateSigningRequest;

/// The signer of client certificates for users.
const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
/// The signer of kubelets' client certificates.
const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The signer of kubelets' serving certificates.
const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
/// The signer of requests from before signers had names.
const LEGACY: &str = "kubernetes.io/legacy-unknown";

fn conditions(request: &CertificateSigningRequest) -> impl Iterator<Item = &Value> {
    request.status()["conditions"].as_array().into_iter().flatten()
}

fn has(request: &CertificateSigningRequest, condition: &str) -> bool {
    conditions(request).any(|one| one["type"] == condition && one["status"] == "True")
}

fn is_issued(request: &CertificateSigningRequest) -> bool {
    request.status()["certificate"].as_str().is_some_and(|text| !text.is_empty())
}

/// Decodes PEM from base64.
fn pem(field: &Value) -> String {
    let bytes = STANDARD.decode(field.as_str().unwrap_or_default()).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn usages(request: &CertificateSigningRequest) -> Vec<&str> {
    let usages = request.spec()["usages"].as_array().into_iter().flatten();
    usages.filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests;
