//! Disk usage of the node, and of the pods' containers, logs and `emptyDir` volumes.
//!
//! Counting files takes time, so the figures are served for a minute, as in Kubernetes.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use jiff::Timestamp;
use k8s_cri::v1 as cri;
use kontiki_api::Object;
use kontiki_kubelet_core::disk_usage::{self, Availability, DirectoryUsage};
use tokio::{sync::Mutex, time::Instant};

use super::Usage;
use crate::node::{context::Context, eviction};

/// A file system, with what is used for one purpose.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileSystem {
    pub(crate) bytes: Availability,
    pub(crate) inodes: Availability,
    pub(crate) used: DirectoryUsage,
}

/// Disk usage by pod uid or container id.
#[derive(Clone, Debug)]
pub(crate) struct DiskUsage {
    pub(crate) at: Timestamp,
    /// Where pods have their volumes and logs.
    pub(crate) node: Option<FileSystem>,
    /// Where images and writable layers are, with the size of the images.
    pub(crate) images: Option<FileSystem>,
    /// Writable layers by container id.
    pub(crate) layers: BTreeMap<String, DirectoryUsage>,
    /// Logs by container id.
    pub(crate) logs: BTreeMap<String, DirectoryUsage>,
    /// `emptyDir` volumes on the disk by pod uid.
    pub(crate) empty_dirs: BTreeMap<String, DirectoryUsage>,
}

/// The last disk usage. Locked while it is measured.
#[derive(Default)]
pub(crate) struct DiskUsages(Mutex<Option<(Instant, Arc<DiskUsage>)>>);

impl DiskUsages {
    /// The disk usage, at most a minute old, of what runs according to `usage`.
    pub(crate) async fn get(&self, context: &Context, usage: &Usage) -> Arc<DiskUsage> {
        let mut last = self.0.lock().await;
        let period = context.options.volume_stats_agg_period;
        if let Some((_, disks)) = last.as_ref().filter(|(at, _)| at.elapsed() < period) {
            return disks.clone();
        }
        let disks = Arc::new(measure(context, usage).await);
        *last = Some((Instant::now(), disks.clone()));
        disks
    }
}

async fn measure(context: &Context, usage: &Usage) -> DiskUsage {
    let paths = context.options.paths();
    let mut logs = BTreeMap::new();
    for pod in &usage.pods {
        let pod_logs = paths.pod_logs(pod.pod.namespace(), pod.pod.name(), pod.pod.uid());
        for container in &pod.containers {
            let of = vec![pod_logs.join(&container.name)];
            logs.insert(container.id.clone(), disk_usage::measure_directories(of).await);
        }
    }
    DiskUsage {
        at: Timestamp::now(),
        node: file_system(&context.options.data_dir, None),
        images: images(context).await,
        layers: layers(context).await,
        logs,
        empty_dirs: empty_dirs(context, usage),
    }
}

/// What the `emptyDir` volumes of each pod used when volumes were last measured.
fn empty_dirs(context: &Context, usage: &Usage) -> BTreeMap<String, DirectoryUsage> {
    let pods = usage.pods.iter().map(|pod| {
        let uid = pod.pod.uid();
        let mut all = DirectoryUsage::default();
        for (name, _) in eviction::empty_dirs_on_disk(&pod.pod) {
            if let Some(volume) = context.volumes.usage(uid, name) {
                let bytes = volume.used;
                let inodes = volume.inodes_used;
                all += DirectoryUsage {
                    bytes: bytes.unwrap_or_default(),
                    inodes: inodes.unwrap_or_default(),
                };
            }
        }
        (uid.to_owned(), all)
    });
    pods.collect()
}

/// Reads a file system's stats. If `used` is `None`, the usage is that of the whole file system.
fn file_system(path: &Path, used: Option<DirectoryUsage>) -> Option<FileSystem> {
    let (bytes, inodes) = disk_usage::file_system(path).ok()?;
    let all = |of: Availability| of.capacity.saturating_sub(of.available);
    let used = used.unwrap_or(DirectoryUsage { bytes: all(bytes), inodes: all(inodes) });
    Some(FileSystem { bytes, inodes, used })
}

async fn images(context: &Context) -> Option<FileSystem> {
    let reply = context.runtime.image_fs_info(cri::ImageFsInfoRequest::default()).await.ok()?;
    let images = reply.image_filesystems.into_iter().next()?;
    let used = filesystem_usage(images.used_bytes, images.inodes_used);
    file_system(Path::new(&images.fs_id?.mountpoint), Some(used))
}

async fn layers(context: &Context) -> BTreeMap<String, DirectoryUsage> {
    let all = cri::ListContainerStatsRequest::default();
    let stats = context.runtime.list_container_stats(all).await.map(|reply| reply.stats);
    let layers = stats.unwrap_or_default().into_iter().filter_map(|stats| {
        let layer = stats.writable_layer?;
        Some((stats.attributes?.id, filesystem_usage(layer.used_bytes, layer.inodes_used)))
    });
    layers.collect()
}

fn filesystem_usage(
    bytes: Option<cri::UInt64Value>,
    inodes: Option<cri::UInt64Value>,
) -> DirectoryUsage {
    let number = |value: Option<cri::UInt64Value>| value.map_or(0, |value| value.value);
    DirectoryUsage { bytes: number(bytes), inodes: number(inodes) }
}
