//! Tears down a pod's volumes that have external storage.

use super::{in_use::Use, records};
use crate::{Error, VolumeManager, filesystem, in_background, metrics::observe_storage_operation};

/// Tears down volumes of a pod, including volumes that an earlier kubelet set up. Containers must
/// have exited, and subPath mounts must be gone. Tries every volume, and returns the first error,
/// which is [`Error::StillStaged`] only if every volume has left the pod.
pub(crate) async fn tear_down_all(manager: &VolumeManager, volumes: Vec<Use>) -> Result<(), Error> {
    let mut outcome = Ok(());
    let mut unstaging = Ok(());
    volumes.iter().for_each(|volume_use| volume_use.unneeded.cancel());
    for volume_use in volumes {
        let _lock = volume_use.call.lock().await;
        let name = volume_use.record.volume.spec_name().to_owned();
        match tear_down(manager, &volume_use).await {
            Ok(()) => {}
            Err(error @ Error::StillStaged { .. }) => unstaging = unstaging.and(Err(error)),
            Err(error) => {
                outcome = outcome.and(Err(Error::TearDown { name, source: Box::new(error) }))
            }
        }
    }
    outcome.and(unstaging)
}

async fn tear_down(manager: &VolumeManager, volume_use: &Use) -> Result<(), Error> {
    let volume = &volume_use.record.volume;
    let paths = manager.options.paths.clone();
    if let Some(plugin) = volume.plugin() {
        let name = volume.plugin_in_metrics(plugin);
        let [unmount, unstage] = if volume.is_block() {
            ["unmap_volume", "unmap_device"]
        } else {
            ["volume_unmount", "unmount_device"]
        };
        observe_storage_operation(&name, unmount, plugin.tear_down(manager, volume)).await?;
        let path = volume.path(&paths, plugin);
        in_background(move || filesystem::unmount_and_remove_empty(&path)).await?;
        let stage = manager.storage.stage(&volume_use.unique_name);
        let mut is_staged = stage.lock().await;
        if manager.storage.set_torn_down(volume) {
            // Even a failed call may have unmounted the volume, so the next pod must stage it
            // again.
            *is_staged = false;
            let call = observe_storage_operation(&name, unstage, plugin.unstage(manager, volume));
            call.await.map_err(|error| Error::StillStaged {
                name: volume.spec_name().to_owned(),
                source: Box::new(error),
            })?;
        }
    }
    let removed = volume.clone();
    in_background(move || records::remove(&paths, &removed)).await?;
    manager.storage.remove(volume);
    manager.local_volumes.wake();
    if volume_use.record.is_attachable {
        manager.node.status.request_update();
    }
    Ok(())
}
