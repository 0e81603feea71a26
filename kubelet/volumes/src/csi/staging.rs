//! Stages volumes: what all pods of the node share.

use std::{io, os::unix::fs::DirBuilderExt, path::Path};

use k8s_openapi::api::core::v1::Pod;
use kontiki_plugins::csi::{NodeCapability, NodeStageVolumeRequest, NodeUnstageVolumeRequest};

use super::{
    context::{publish_context, read_secret},
    error::Error,
    plugin::PodVolume,
    publishing::mount_options,
    selinux, volume_data,
};
use crate::{
    filesystem::{is_mount_point, mounts_below, unmount_and_remove, unmount_and_remove_empty},
    in_background,
    ownership::group,
};

/// Calls `NodeStageVolume`, if the driver has it.
pub(super) async fn stage(pod_volume: &PodVolume<'_>, pod: &Pod) -> Result<(), Error> {
    let PodVolume { manager, storage, volume } = pod_volume;
    if volume.is_inline {
        return Ok(());
    }
    let client = manager.csi.client(&volume.driver)?;
    let policy = manager.csi.policy(&volume.driver).await?;
    let publish_context = publish_context(manager, volume, &policy).await?;
    let capabilities = client.capabilities().await?;
    let has = |capability| capabilities.contains(&capability);
    let (path, data_directory) = {
        let paths = pod_volume.paths();
        (paths.staging(volume), paths.staging_data(volume))
    };
    if !has(NodeCapability::StageUnstageVolume) {
        return Ok(());
    }
    let reference = volume.secrets.stage.as_ref();
    let secrets = read_secret(manager, "NodeStageSecretRef", reference).await?;
    let selinux = selinux::mount_context(pod, &storage.name, volume, &policy);
    let data = if volume.is_block {
        volume_data::published(volume, storage.spec_name(), &manager.node.name, None)
    } else {
        volume_data::staged(volume, selinux.as_deref())
    };
    let was_staged = volume_data::exists(&data_directory);
    let directory = data_directory.clone();
    let staging = path.clone();
    let boot_id = manager.options.boot_id.clone();
    in_background(move || {
        create_directory(&staging)?;
        volume_data::write(&directory, &data)?;
        volume_data::write_boot(&directory, &boot_id)
    })
    .await?;
    let group = group(pod).filter(|_| has(NodeCapability::VolumeMountGroup));
    let options = mount_options(volume, pod, selinux.as_deref());
    let knows_single_writers = has(NodeCapability::SingleNodeMultiWriter);
    let request = NodeStageVolumeRequest {
        volume_id: volume.handle.clone(),
        publish_context,
        staging_target_path: path.display().to_string(),
        volume_capability: Some(volume.capability(knows_single_writers, options, group)),
        secrets,
        volume_context: volume.attributes.clone(),
    };
    let Err(error) = client.node_stage_volume(request).await else { return Ok(()) };
    // Cleaning up is unsafe if an earlier call staged the volume, because pods may use it, or if
    // the path is mounted, because only the driver can undo that.
    let mounted = path.clone();
    if error.is_final()
        && !was_staged
        && in_background(move || is_mount_point(&mounted)).await.is_ok_and(|is_mounted| !is_mounted)
    {
        let removed = remove(pod_volume).await;
        removed.unwrap_or_else(|problem| tracing::debug!("{}: {problem}", path.display()));
    }
    Err(error.into())
}

/// Undoes [`stage`]. The file next to the staging path says whether there is anything to undo.
pub(super) async fn unstage(pod_volume: &PodVolume<'_>) -> Result<(), Error> {
    let PodVolume { manager, volume, .. } = pod_volume;
    let (path, data_directory) = {
        let paths = pod_volume.paths();
        (paths.staging(volume), paths.staging_data(volume))
    };
    if volume.is_inline || !volume_data::exists(&data_directory) {
        return Ok(());
    }
    let client = manager.csi.client(&volume.driver)?;
    let capabilities = client.capabilities().await?;
    if capabilities.contains(&NodeCapability::StageUnstageVolume) {
        let request = NodeUnstageVolumeRequest {
            volume_id: volume.handle.clone(),
            staging_target_path: path.display().to_string(),
        };
        match client.node_unstage_volume(request).await {
            Err(error) if error.is_final() && is_of_earlier_boot(pod_volume).await? => {
                tracing::warn!(
                    "a boot has unstaged {}, but its driver says: {error}",
                    volume.handle
                );
            }
            Err(error) => return Err(error.into()),
            Ok(_) => {}
        }
    }
    remove(pod_volume).await
}

/// Returns whether a boot has ended the staging, so that a driver which keeps refusing to undo it
/// need not keep the volume from other nodes.
async fn is_of_earlier_boot(pod_volume: &PodVolume<'_>) -> Result<bool, Error> {
    let path = pod_volume.paths().staging(&pod_volume.volume);
    let directory = pod_volume.paths().staging_data(&pod_volume.volume);
    let boot_id = pod_volume.manager.options.boot_id.clone();
    Ok(in_background(move || {
        let is_earlier = volume_data::read_boot(&directory).is_some_and(|boot| boot != boot_id);
        Ok(is_earlier && mounts_below(&path)?.is_empty())
    })
    .await?)
}

/// Removes what [`stage`] created.
async fn remove(pod_volume: &PodVolume<'_>) -> Result<(), Error> {
    let paths = pod_volume.paths();
    let path = paths.staging(&pod_volume.volume);
    let data_directory = paths.staging_data(&pod_volume.volume);
    let is_block = pod_volume.volume.is_block;
    Ok(in_background(move || {
        if is_block {
            // Drivers may leave files of their own in there.
            unmount_and_remove(&path)?;
        } else {
            unmount_and_remove_empty(&path)?;
        }
        volume_data::remove(&data_directory)
    })
    .await?)
}

/// Creates a directory that only root can enter.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o750).create(path)
}
