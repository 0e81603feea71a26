//! Grows file systems and devices on the node.

use kontiki_plugins::csi::{CapacityRange, NodeCapability, NodeExpandVolumeRequest};

use super::{context::read_secret, error::Error, plugin::PodVolume};
use crate::storage::{ExpandError, ExpandFailure};

/// An error after which the expansion is tried again.
pub(super) fn retried(error: Error) -> ExpandError {
    ExpandError { cause: error.into(), kind: ExpandFailure::Undecided }
}

/// Calls `NodeExpandVolume`. Drivers without it have nothing to do on the node.
pub(super) async fn expand(pod_volume: &PodVolume<'_>, size: i64) -> Result<(), ExpandError> {
    let PodVolume { manager, volume, .. } = pod_volume;
    let client = manager.csi.client(&volume.driver).map_err(retried)?;
    let capabilities = client.capabilities().await.map_err(|error| retried(error.into()))?;
    let has = |capability| capabilities.contains(&capability);
    if !has(NodeCapability::ExpandVolume) {
        return Ok(());
    }
    let reference = volume.secrets.expand.as_ref();
    let secrets = read_secret(manager, "NodeExpandSecretRef", reference).await.map_err(retried)?;
    let paths = pod_volume.paths();
    let staging = has(NodeCapability::StageUnstageVolume)
        .then(|| paths.staging(volume).display().to_string());
    let capability = volume.capability(
        has(NodeCapability::SingleNodeMultiWriter),
        volume.mount_options.clone(),
        None,
    );
    let request = NodeExpandVolumeRequest {
        volume_id: volume.handle.clone(),
        volume_path: paths.target(volume).display().to_string(),
        capacity_range: Some(CapacityRange { required_bytes: size, limit_bytes: 0 }),
        staging_target_path: staging.unwrap_or_default(),
        volume_capability: Some(capability),
        secrets,
    };
    match client.node_expand_volume(request).await {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(ExpandError { kind: error.expand_failure(), cause: Error::Expand(error).into() })
        }
    }
}
