//! Which Ingresses claim a path of a host.

use k8s_openapi::api::networking::v1::Ingress;
use kontiki_annotations::{Place, places};
use kontiki_api::Object;

use super::{
    Key,
    volume_index::{Change, Sets},
};

/// The index, updated with the Ingresses.
#[derive(Default)]
pub struct IngressIndex(Sets<Place, Key>);

impl IngressIndex {
    /// Returns the Ingresses of other namespaces that claim a path of `ingress`, once for each path.
    pub fn rivals<'a>(&'a self, ingress: &'a Ingress) -> impl Iterator<Item = &'a Key> {
        let claimants = places(ingress).flat_map(|place| self.0.get(&place));
        claimants.filter(|key| key.namespace != ingress.namespace())
    }

    pub(super) fn change(&mut self, ingress: &Ingress, change: Change) {
        for place in places(ingress) {
            self.0.change(place, Key::from_object(ingress), change);
        }
    }
}
