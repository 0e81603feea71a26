//! Which pods use a ResourceClaim or a ResourceClaimTemplate.

use kontiki_api::Object;

use super::{
    CachedPod, Key,
    volume_index::{Change, Sets},
};

/// The index, updated with the pods.
#[derive(Default)]
pub struct ResourceClaimIndex {
    pods_of_claim: Sets<Key, Key>,
    pods_of_template: Sets<Key, Key>,
}

impl ResourceClaimIndex {
    /// Pods that use a claim, also one that does not exist.
    pub fn pods_of_claim<'a>(&'a self, claim: &Key) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.pods_of_claim.get(claim)
    }

    /// Pods whose claims are made from a template.
    pub fn pods_of_template<'a>(
        &'a self,
        template: &Key,
    ) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.pods_of_template.get(template)
    }

    pub(super) fn pod(&mut self, pod: &CachedPod, change: Change) {
        let key = |name: &str| Key::new(pod.namespace(), name);
        for claim in &pod.resource_claims {
            if let Some(name) = pod.resource_claim_name(claim) {
                self.pods_of_claim.change(key(name), Key::from_object(pod), change);
            }
            if let Some(name) = claim.resource_claim_template_name.as_deref() {
                self.pods_of_template.change(key(name), Key::from_object(pod), change);
            }
        }
    }
}
