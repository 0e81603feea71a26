//! Stops local volumes from growing before their disk comes under pressure. An eviction would free
//! none of their space, and the pressure would keep away the pod that can delete their files.

use std::{path::Path, sync::Arc, time::Duration};

use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::disk_usage::{self, Availability};
use tokio::time::sleep;

use super::{
    Evictions,
    full_disk::{minimum, share_disk},
    thresholds::time_to_use,
};
use crate::{
    node::{
        context::{Context, disk_reserve},
        pressure::Signal,
    },
    options::Options,
};

/// The shortest and longest time between two checks of the room that unused images take.
const CHECK_MIN: Duration = Duration::from_secs(2);
const CHECK_MAX: Duration = Duration::from_secs(10);

/// Limits the volumes until the task is stopped.
pub(super) async fn limit(evictions: &Evictions) {
    let context = &*evictions.context;
    let options = &context.options;
    let volumes = options.paths().local_volumes();
    let floor_with = |images: &Path| floor(options, &|path| share_disk(path, &volumes), images);
    let enforce = |images: &Path| context.volumes.clone().limit_local_volumes(floor_with(images));
    // Until the runtime answers, its images are taken to be in the data folder.
    let images = tokio::select! {
        () = enforce(&options.data_dir) => return,
        images = async {
            loop {
                if let Some(images) = context.images.directory().await {
                    break images;
                }
                sleep(CHECK_MAX).await;
            }
        } => images,
    };
    let collect = async {
        if share_disk(&images, &volumes) && options.image_gc_high_threshold_percent < 100 {
            remove_unused_images(context, &volumes, floor_with(&images)).await;
        }
    };
    tokio::join!(enforce(&images), collect);
}

/// Maps the capacity of the volumes' disk to the bytes that they must leave free: whatever pods are
/// evicted or killed for, and a margin for logs and for writes that are under way.
fn floor(
    options: &Options,
    is_on_disk: &dyn Fn(&Path) -> bool,
    images: &Path,
) -> impl Fn(u64) -> u64 + Clone + Send + use<> {
    let has_store = options.store_dir.as_deref().is_some_and(is_on_disk);
    let watched =
        [(Signal::NodeFsAvailable, options.data_dir.as_path()), (Signal::ImageFsAvailable, images)];
    let watched = watched.into_iter().filter(|(_, path)| is_on_disk(path));
    let signals: Vec<Signal> = watched.map(|(signal, _)| signal).collect();
    let thresholds = Arc::new(disk_reserve(options, &signals));
    // Without a store, the minimum is below the hard threshold.
    move |capacity| {
        thresholds(capacity).max(minimum(capacity, has_store, None)) + (capacity / 40).min(1 << 30)
    }
}

/// Makes unused images give way to volumes, which stop before the disk is full enough for the
/// ordinary collection.
async fn remove_unused_images(context: &Context, volumes: &Path, floor: impl Fn(u64) -> u64) {
    loop {
        let (disk, _) = disk_usage::file_system(volumes).unwrap_or_default();
        let floor = floor(disk.capacity);
        let missing = missing_room(disk, floor);
        if missing > 0
            && has_writer(context)
            && let Err(error) = context.images.remove_unused(missing).await
        {
            tracing::debug!("cannot remove unused images: {}", error_chain(&error));
        }
        let pause = time_to_use(Signal::NodeFsAvailable, disk.available.saturating_sub(floor));
        sleep(pause.clamp(CHECK_MIN, CHECK_MAX)).await;
    }
}

/// Returns the bytes to free, so that volumes have room while the next image is pulled.
fn missing_room(disk: Availability, floor: u64) -> u64 {
    (floor + (disk.capacity / 20).min(4 << 30)).saturating_sub(disk.available)
}

fn has_writer(context: &Context) -> bool {
    let inboxes = context.workers.inboxes();
    let mut pods = inboxes.iter().filter_map(|inbox| inbox.allocated());
    pods.any(|pod| !context.volumes.writable_local_files(pod.uid()).is_empty())
}

#[cfg(test)]
mod tests {
    use kontiki_base::tls::{Identity, Roots};

    use super::*;
    use crate::node::{eviction::thresholds::SoftThreshold, pressure::Threshold};

    #[test]
    fn volumes_stop_above_all_that_evicts_on_their_disk() {
        let identity = Identity { chain_pem: String::new(), key_pem: String::new() };
        let roots = Roots { pem: String::new() };
        let mut options = Options::new("n", Vec::new(), "/data".into(), identity, roots);
        options.store_dir = Some("/store".into());
        let floor_of = |options: &Options, shared: &[&str]| {
            let is_on_disk = |path: &Path| shared.iter().any(|one| path == Path::new(one));
            floor(options, &is_on_disk, Path::new("/images"))(1000)
        };
        assert_eq!(floor_of(&options, &["/data", "/images", "/store"]), 175);
        assert_eq!(floor_of(&options, &["/data"]), 125);
        assert_eq!(floor_of(&options, &[]), 25);

        let threshold = Threshold::parse("nodefs.available<30%").unwrap();
        options.eviction_soft = vec![SoftThreshold { threshold, grace_period: CHECK_MAX }];
        assert_eq!(floor_of(&options, &["/data", "/images"]), 325);
        assert_eq!(floor_of(&options, &["/images"]), 175);

        options.eviction_soft.clear();
        options.eviction_hard.clear();
        assert_eq!(floor_of(&options, &["/data", "/images", "/store"]), 125);
        assert_eq!(floor_of(&options, &["/data", "/images"]), 25);
    }

    #[test]
    fn images_give_way_before_volumes_stop() {
        let missing = |available| missing_room(Availability { available, capacity: 1000 }, 175);
        assert_eq!([225, 200, 175].map(missing), [0, 25, 50]);
    }
}
