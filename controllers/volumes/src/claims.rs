//! Looks up the local volumes of claims, and finds the claims that still wait for the data of their
//! source.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{
    Object,
    local_volumes::{PROVISIONER, volume_name},
};
use kontiki_client::{ObjectKey, Store};
use kontiki_transfer::state::{SOURCE, Source, is_held};

use crate::objects::{annotation, data_node, is_made};

pub(crate) const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";

/// The data source of a claim: the name of another claim or a VolumeSnapshot in the same namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataSource<'a> {
    Claim(&'a str),
    Snapshot(&'a str),
}

impl DataSource<'_> {
    /// Returns a claim's data source, or `None` unless it is a claim or a VolumeSnapshot. Reading
    /// `dataSource` is enough, because the API server copies every `dataSourceRef` without a
    /// namespace into it.
    pub(crate) fn from_claim(claim: &PersistentVolumeClaim) -> Option<DataSource<'_>> {
        let source = claim.spec.as_ref()?.data_source.as_ref()?;
        match (source.api_group.as_deref().unwrap_or_default(), source.kind.as_str()) {
            ("", "PersistentVolumeClaim") => Some(DataSource::Claim(&source.name)),
            (SNAPSHOT_GROUP, "VolumeSnapshot") => Some(DataSource::Snapshot(&source.name)),
            _ => None,
        }
    }
}

pub(crate) struct Claims {
    pub(crate) all: Store<PersistentVolumeClaim>,
    pub(crate) volumes: Store<PersistentVolume>,
}

impl Claims {
    pub(crate) fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        self.volumes.get(&ObjectKey::new("", name)).filter(|volume| data_node(volume).is_some())
    }

    /// Returns the local volume that a claim is bound to, if any. The volume has to name the claim
    /// too, because a claim can name any volume.
    pub(crate) fn bound_volume(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Option<Arc<PersistentVolume>> {
        let volume = self.volume(named_volume(claim)?)?;
        let is_bound = volume.spec.as_ref()?.claim_ref.as_ref()?.uid.as_deref()? == claim.uid();
        is_bound.then_some(volume)
    }

    /// Returns the claims that are still waiting for the data of `source`.
    pub(crate) fn waiting_for(
        &self,
        namespace: &str,
        source: DataSource<'_>,
    ) -> Vec<Arc<PersistentVolumeClaim>> {
        let mut claims = self.all.namespace(namespace);
        claims.retain(|claim| DataSource::from_claim(claim) == Some(source) && self.waits(claim));
        claims
    }

    fn waits(&self, claim: &PersistentVolumeClaim) -> bool {
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        if claim.is_deleting() || phase == Some("Lost") {
            return false;
        }
        named_volume(claim).is_none_or(|name| match self.volume(name) {
            Some(volume) => awaited(&volume).is_some(),
            // The volume cache can lag behind the claim cache, so a missing volume of ours counts
            // as not filled yet.
            None => is_handed_over(claim) && name == volume_name(claim.uid()),
        })
    }
}

/// Returns whether the claim's `storage-provisioner` annotation names the local provisioner. The
/// PersistentVolume controller sets it.
pub(crate) fn is_handed_over(claim: &PersistentVolumeClaim) -> bool {
    annotation(claim, "volume.kubernetes.io/storage-provisioner") == Some(PROVISIONER)
}

pub(crate) fn named_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// Returns the [`Source`] from which a volume still has to be filled, as JSON. Returns `None` if
/// the volume has its data, or if it is being deleted and is not bound.
pub(crate) fn awaited(volume: &PersistentVolume) -> Option<&str> {
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    annotation(volume, SOURCE).filter(|_| !volume.is_deleting() || phase == Some("Bound"))
}

pub(crate) fn awaits(volume: &PersistentVolume, source: &Source) -> bool {
    awaited(volume)
        .is_some_and(|text| serde_json::from_str::<Source>(text).is_ok_and(|own| own == *source))
}

/// Returns whether the volume's image file is ready on the volume's node.
pub(crate) fn has_image(volume: &PersistentVolume) -> bool {
    is_made(volume) && !is_held(volume.metadata.annotations.as_ref())
}
