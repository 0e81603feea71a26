//! ResourceClaims: made for pods from templates, released and deleted after them.
//!
//! The scheduler allocates devices to a claim and reserves it for its pod. [`PodClaims`] looks at a
//! pod and creates the claims that it lacks. [`ClaimReservations`] looks at a claim: when its last
//! pod has ended, it takes the devices back.

mod pod_claims;
mod reservations;

use kontiki_api::Object;
use kontiki_json::Value;

pub(crate) use self::{pod_claims::PodClaims, reservations::ClaimReservations};
use crate::cluster_cache::{CachedPod, Key, ResourceClaim};

const NAME: &str = "resourceclaim-controller";
const QUEUE: &str = "resource_claim";

/// Keeps a claim while devices are allocated to it.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// On a claim that was made from a template: the name of the claim in the pod's spec.
pub(crate) const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";

/// Whether any request in a claim's spec sets `adminAccess`.
pub(crate) fn wants_admin_access(spec: &Value) -> bool {
    let requests = spec["devices"]["requests"].as_array().into_iter().flatten();
    requests.into_iter().any(|request| request["exactly"]["adminAccess"] == true)
}

/// The pods that a claim is reserved for, and other consumers.
pub(crate) fn consumers(claim: &ResourceClaim) -> &[Value] {
    claim.status()["reservedFor"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether no container of a pod runs or will ever run.
fn is_done(pod: &CachedPod) -> bool {
    pod.is_terminal() || (pod.is_deleting() && pod.bound_node().is_none())
}

fn key_in(pod: &CachedPod, name: &str) -> Key {
    Key::new(pod.namespace(), name)
}

#[cfg(test)]
mod tests;
