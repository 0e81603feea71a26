//! Tears down the volumes of a pod that have storage.

use super::{in_use::Use, records};
use crate::{
    metrics::observe_storage_operation,
    node::context::Context,
    volumes::{filesystem, in_background},
};

/// Tears down all volumes of a pod, also those that an earlier kubelet has set up. Containers must
/// have exited, and subPath mounts must be gone. All are tried; the first error is returned.
pub async fn tear_down_all(context: &Context, pod_uid: &str) -> Result<(), String> {
    let mut outcome = Ok(());
    let volumes = context.storage.of_pod(pod_uid);
    volumes.iter().for_each(|one| one.unneeded.cancel());
    for one in volumes {
        let _lock = one.call.lock().await;
        let torn_down = tear_down(context, &one).await.map_err(|reason| {
            let name = one.record.volume.spec_name();
            format!("UnmountVolume.TearDown failed for volume {name:?} : {reason}")
        });
        outcome = outcome.and(torn_down);
    }
    outcome
}

async fn tear_down(context: &Context, one: &Use) -> Result<(), String> {
    let volume = &one.record.volume;
    let paths = context.options.paths();
    if let Some(plugin) = volume.plugin() {
        let name = volume.plugin_in_metrics(plugin);
        let [unmount, unstage] = if volume.is_block() {
            ["unmap_volume", "unmap_device"]
        } else {
            ["volume_unmount", "unmount_device"]
        };
        observe_storage_operation(&name, unmount, plugin.tear_down(context, volume)).await?;
        let path = volume.path(&paths, plugin);
        in_background(move || filesystem::unmount_and_remove_empty(&path)).await?;
        let stage = context.storage.stage(&one.unique_name);
        let mut is_staged = stage.lock().await;
        if context.storage.set_torn_down(volume) {
            // A call that fails may have unmounted it all the same, so the next pod stages it again.
            *is_staged = false;
            observe_storage_operation(&name, unstage, plugin.unstage(context, volume)).await?;
        }
    }
    let removed = volume.clone();
    in_background(move || records::remove(&paths, &removed)).await?;
    context.storage.remove(volume);
    context.local_volumes.wake();
    if one.record.is_attachable {
        context.node_status_trigger.notify_one();
    }
    Ok(())
}
