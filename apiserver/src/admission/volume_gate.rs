//! Rejects volume features while older servers lack them. A leader of an older release neither
//! populates nor moves volumes, so their pods would wait forever.

use kontiki_api::{
    Status,
    cluster_version::Feature,
    local_volumes::{ADOPTED_FROM, MOVE, SOURCE},
    meta::annotation,
};

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

pub(super) struct VolumeGate;

impl Plugin for VolumeGate {
    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let row = &attributes.resource.row;
        let writes_volume = row.resource == "persistentvolumes"
            && row.group.is_empty()
            && attributes.operation != Operation::Delete;
        let is_added = |key: &str| {
            writes_volume
                && annotation(attributes.object, key).is_some()
                && attributes.old.is_none_or(|old| annotation(old, key).is_none())
        };
        if is_added(ADOPTED_FROM) {
            let what = "after `kontiki upgrade`, volumes can be adopted";
            cluster.storage.require(Feature::AdoptedVolumes, what).await?;
        }
        if !is_added(MOVE) && !is_added(SOURCE) {
            return Ok(());
        }
        let what = "after `kontiki upgrade`, moves and restores of volumes can be used";
        cluster.storage.require(Feature::VolumeData, what).await
    }
}
