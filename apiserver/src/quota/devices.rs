//! What quotas need to know about ResourceClaims, whose usage depends on other objects.

use kontiki_api::quota::{DeviceObjects, ResourceList, is_extended_request};
use kontiki_json::Value;

use crate::cache::Caches;

pub(crate) const DEVICES_GROUP: &str = "resource.k8s.io";

/// The classes, pods and claims in a server's caches.
pub(crate) struct CachedDevices<'a>(pub(crate) &'a Caches);

impl DeviceObjects for CachedDevices<'_> {
    fn class(&self, name: &str) -> Option<Value> {
        Some(self.0.get_if_served(DEVICES_GROUP, "deviceclasses", "", name)?.value())
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Value> {
        Some(self.0.get_if_served("", "pods", namespace, name)?.value())
    }

    fn claims(&self, namespace: &str) -> Vec<Value> {
        let claims = self.0.in_namespace(DEVICES_GROUP, "resourceclaims", namespace);
        claims.iter().map(|claim| claim.value()).collect()
    }
}

pub(crate) fn has_claims(caches: &Caches, namespace: &str) -> bool {
    !caches.in_namespace(DEVICES_GROUP, "resourceclaims", namespace).is_empty()
}

/// Takes back the release of extended resources in a namespace with claims. A claim may keep the
/// devices that its pod was charged for, so only a recount can tell whether they are free.
pub(super) fn keep_devices_charged(
    caches: &Caches,
    namespace: &str,
    former: &ResourceList,
    used: &mut ResourceList,
) {
    for (name, amount) in used.iter_mut().filter(|(name, _)| is_extended_request(name)) {
        let charged = former.get(name).copied().unwrap_or_default();
        if *amount < charged && has_claims(caches, namespace) {
            *amount = charged;
        }
    }
}
