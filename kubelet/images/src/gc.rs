//! Garbage collection of images: removes unused images when the disk fills up, least recently used
//! first, and those that have been unused for longer than the maximum age.

mod records;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use k8s_cri::v1 as cri;
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{
    disk_usage::{self, Availability},
    spec::PodExt,
};
use kontiki_kubelet_runtime::{Error, builtin::BUILTIN_IMAGES};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::records::{ImageRecords, UnusedImage};
use crate::{ImageManager, metrics, policy::reference};

/// The interval between garbage collections, like `ImageGCPeriod` in Kubernetes.
const PERIOD: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
pub struct GcPolicy {
    /// Collection starts when the disk is this full.
    pub high_threshold_percent: u32,
    /// Collection stops when the disk is this full.
    pub low_threshold_percent: u32,
    /// The minimum age of an image to remove. A container may be about to use a younger image.
    pub minimum_age: Duration,
    /// How long an image may stay unused, however empty the disk is.
    pub maximum_age: Option<Duration>,
}

pub(crate) struct Collector {
    policy: GcPolicy,
    records: Mutex<ImageRecords>,
}

impl Collector {
    pub(crate) fn new(policy: GcPolicy) -> Collector {
        Collector { policy, records: Mutex::default() }
    }
}

/// Returns the number of bytes to free: enough to reach the low threshold if usage exceeds the high
/// threshold.
pub(crate) fn bytes_to_free(disk: Availability, high: u32, low: u32) -> u64 {
    let used = disk.capacity.saturating_sub(disk.available);
    let percent = |percent: u32| disk.capacity / 100 * u64::from(percent);
    if disk.capacity == 0 || used < percent(high) { 0 } else { used - percent(low).min(used) }
}

impl ImageManager {
    /// Collects unused images periodically until the task is stopped.
    pub async fn collect_periodically(self: Arc<Self>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if let Err(error) = collect(&self).await {
                tracing::warn!("image garbage collection failed: {}", error_chain(&error));
            }
        }
    }

    /// Returns a directory on the images' file system.
    pub async fn directory(&self) -> Option<PathBuf> {
        let reply = self.runtime.image_fs_info(cri::ImageFsInfoRequest::default()).await.ok()?;
        let id = reply.image_filesystems.into_iter().next()?.fs_id?;
        Some(PathBuf::from(id.mountpoint))
    }

    /// Removes unused images until `wanted` bytes are freed. Returns the number of freed bytes.
    pub async fn remove_unused(&self, wanted: u64) -> Result<u64, Error> {
        let mut freed = 0;
        for image in self.removable_images().await? {
            if freed >= wanted {
                break;
            }
            if self.remove_image(&image, "space").await {
                freed += image.size;
            }
        }
        Ok(freed)
    }

    async fn remove_expired(&self, maximum_age: Duration) -> Result<(), Error> {
        for image in self.removable_images().await? {
            if image.unused_for > maximum_age {
                self.remove_image(&image, "age").await;
            }
        }
        Ok(())
    }

    /// Records which images are in use, and returns the removable ones, least recently used first.
    async fn removable_images(&self) -> Result<Vec<UnusedImage>, Error> {
        let runtime = &self.runtime;
        let images = runtime.list_images(cri::ListImagesRequest::default()).await?.images;
        let containers = runtime.containers(None).await?;
        let used = containers.into_iter().flat_map(|container| {
            let image = container.image.unwrap_or_default().image;
            [image, container.image_ref, container.image_id]
        });
        let mut used: BTreeSet<String> = used.filter(|name| !name.is_empty()).collect();
        used.extend(self.images_of_volumes());
        // containerd 1.6 does not report its sandbox image as pinned.
        let mut kept: BTreeSet<String> =
            BUILTIN_IMAGES.iter().map(|image| image.name.to_owned()).collect();
        kept.extend(sandbox_image(self).await);
        kept.extend(self.archives.kept());
        // The clock is monotonic, so that images do not expire when the host's time is corrected.
        let now = Instant::now();
        let mut records = self.gc.records.lock();
        records.update(&images, &used, &kept, now);
        Ok(records.removable(self.gc.policy.minimum_age, now))
    }

    /// Returns the names of the images that pods mount. The runtime does not report them, because
    /// the kubelet mounts them itself.
    fn images_of_volumes(&self) -> Vec<String> {
        let workers = &self.node.workers;
        let pods = workers.pods();
        let active = pods.iter().filter(|pod| !workers.is_ending(pod.uid()));
        let volumes = active.flat_map(|pod| pod.pod_spec().volumes.iter().flatten());
        let names = volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        names.map(reference).collect()
    }

    /// Returns whether the image was removed. A failure is only logged, so that the other images
    /// are still collected.
    async fn remove_image(&self, image: &UnusedImage, reason: &str) -> bool {
        let request = cri::RemoveImageRequest { image: Some(crate::spec(&image.id)) };
        if let Err(error) = self.runtime.remove_image(request).await {
            tracing::warn!(image = image.id, "cannot remove image: {}", error_chain(&error));
            return false;
        }
        tracing::info!(image = image.id, size = image.size, reason, "removed unused image");
        metrics::count_removed_image(reason);
        true
    }
}

async fn collect(manager: &ImageManager) -> Result<(), Error> {
    // Expired images go first, because their space may save the younger ones.
    if let Some(maximum_age) = manager.gc.policy.maximum_age {
        manager.remove_expired(maximum_age).await?;
    }
    let wanted = match file_system(manager).await {
        Some((disk, _)) => {
            let policy = manager.gc.policy;
            bytes_to_free(disk, policy.high_threshold_percent, policy.low_threshold_percent)
        }
        None => 0,
    };
    // This call is needed even with nothing to free, because it records which images are in use.
    let freed = manager.remove_unused(wanted).await?;
    if freed < wanted {
        let message = format!(
            "Insufficient free disk space on the node's image filesystem. Failed to free sufficient \
             space by deleting unused images (freed {freed} bytes of {wanted}). Investigate disk \
             usage, as it could be used by active images, logs, volumes, or other data."
        );
        manager.node.node_warning("FreeDiskSpaceFailed", &message);
    }
    Ok(())
}

/// Returns available bytes and inodes of the images' file system.
pub(crate) async fn file_system(manager: &ImageManager) -> Option<(Availability, Availability)> {
    disk_usage::file_system(&manager.directory().await?).ok()
}

/// Returns the sandbox image of the runtime, from its configuration.
async fn sandbox_image(manager: &ImageManager) -> Option<String> {
    let reply = manager.runtime.status(cri::StatusRequest { verbose: true }).await.ok()?;
    let config: kontiki_json::Value = serde_json::from_str(reply.info.get("config")?).ok()?;
    config["sandboxImage"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_freed_down_to_low_threshold() {
        for (used, expected) in [(0, 0), (849, 0), (850, 50), (1000, 200)] {
            let disk = Availability { available: 1000 - used, capacity: 1000 };
            assert_eq!(bytes_to_free(disk, 85, 80), expected, "{used} of 1000");
        }
        assert_eq!(bytes_to_free(Availability::default(), 85, 80), 0);
    }
}
