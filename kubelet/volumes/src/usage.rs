//! How full the volumes of this node's pods are, for `/stats/summary` and `/metrics`.
//!
//! The figures are measured in the background. A volume that does not respond has none, and delays
//! no other.

mod gauges;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Seek, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_client::ObjectKey;
use kontiki_json::{Map, Value, json};
use kontiki_kubelet_core::disk_usage;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    Error, VolumeManager, file_access, find_plugin,
    storage::{Usage, claims::used_volumes, in_use::Use},
};

/// How long a volume may take to respond.
const LIMIT: Duration = Duration::from_secs(10);
/// How many volumes are measured at a time. Hung ones wait for [`LIMIT`].
const CONCURRENT_MAX: usize = 16;

/// The last figures of each volume, by pod uid and the volume's name in the pod.
#[derive(Default)]
pub(crate) struct StatsCache(Mutex<BTreeMap<(String, String), VolumeStats>>);

/// The usage statistics of one volume of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeStats {
    /// When they were measured.
    pub time: Timestamp,
    /// The claim, unless the volume has none.
    pub claim: Option<ObjectKey>,
    pub usage: Usage,
}

impl VolumeManager {
    /// Returns a pod's `volume` entries for `/stats/summary`.
    pub fn summary(&self, pod_uid: &str) -> Vec<Value> {
        let stats = self.stats.0.lock();
        let of_pod = stats.iter().filter(|((uid, _), _)| uid == pod_uid);
        of_pod.map(|((_, name), volume)| entry(name, volume)).collect()
    }

    /// Returns the last measurement of a volume.
    pub fn usage(&self, pod_uid: &str, name: &str) -> Option<Usage> {
        let key = (pod_uid.to_owned(), name.to_owned());
        self.stats.0.lock().get(&key).map(|stats| stats.usage.clone())
    }

    pub async fn measure_periodically(self: Arc<Self>) {
        let mut ticks = interval(self.options.stats_period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut seen = BTreeSet::new();
            let pods = self.node.workers.pods();
            let plain = pods.iter().flat_map(|pod| directories(&self, pod));
            let plain: Vec<_> = plain.collect();
            for (key, path) in plain {
                if let Some(usage) = measure_directory(path).await {
                    store(&self, key.clone(), None, usage);
                    seen.insert(key);
                }
            }
            let storage = self
                .storage
                .list()
                .into_iter()
                .filter(|volume_use| volume_use.record.ready.is_some());
            let measured = futures::stream::iter(storage)
                .map(|volume_use| {
                    let manager = self.clone();
                    async move { measure(&manager, &volume_use).await }
                })
                .buffer_unordered(CONCURRENT_MAX);
            seen.extend(measured.collect::<Vec<_>>().await.into_iter().flatten());
            let mut stats = self.stats.0.lock();
            stats.retain(|key, _| seen.contains(key));
            gauges::set(stats.values());
        }
    }
}

fn entry(name: &str, stats: &VolumeStats) -> Value {
    let Usage { capacity, available, used, inodes, inodes_free, inodes_used, abnormal } =
        &stats.usage;
    let time = stats.time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let mut entry = Map::from_iter([("time".to_owned(), json!(time))]);
    for (field, value) in [
        ("availableBytes", available),
        ("capacityBytes", capacity),
        ("usedBytes", used),
        ("inodesFree", inodes_free),
        ("inodes", inodes),
        ("inodesUsed", inodes_used),
    ] {
        entry.extend(value.map(|value| (field.to_owned(), json!(value))));
    }
    entry.insert("name".to_owned(), json!(name));
    if let Some(claim) = &stats.claim {
        let reference = json!({"name": claim.name, "namespace": claim.namespace});
        entry.insert("pvcRef".to_owned(), reference);
    }
    if let Some(abnormal) = abnormal {
        entry.insert("volumeHealthStats".to_owned(), json!({"abnormal": abnormal}));
    }
    Value::Object(entry)
}

fn store(manager: &VolumeManager, key: (String, String), claim: Option<ObjectKey>, usage: Usage) {
    let stats = VolumeStats { time: Timestamp::now(), claim, usage };
    manager.stats.0.lock().insert(key, stats);
}

/// The volumes of a pod that are directories of the node's disk, such as `emptyDir`.
fn directories(manager: &VolumeManager, pod: &Pod) -> Vec<((String, String), PathBuf)> {
    let paths = manager.options.paths.clone();
    let directory = |volume: &k8s_openapi::api::core::v1::Volume| {
        let plugin = find_plugin(volume).filter(|plugin| plugin.belongs_to_pod())?;
        let key = (pod.uid().to_owned(), volume.name.clone());
        Some((key, paths.volume(pod.uid(), plugin.name(), &volume.name)))
    };
    used_volumes(pod).filter_map(directory).collect()
}

async fn measure_directory(path: PathBuf) -> Option<Usage> {
    let used = disk_usage::measure_directories(vec![path.clone()]).await;
    let whole = super::in_background(move || measure_file_system(&path)).await.ok()?;
    Some(Usage { used: Some(used.bytes), inodes_used: Some(used.inodes), ..whole })
}

/// Measures a volume with storage. Returns its key if it has figures.
async fn measure(manager: &VolumeManager, volume_use: &Use) -> Option<(String, String)> {
    let (volume, ready) = (&volume_use.record.volume, volume_use.record.ready.as_ref()?);
    let of_plugin = volume.plugin()?.usage(manager, volume, ready).await;
    let usage = match of_plugin {
        Ok(Some(usage)) => Ok(usage),
        Ok(None) => {
            let (path, is_block) = (ready.path.clone(), volume.is_block());
            let work =
                move || if is_block { measure_device(&path) } else { measure_file_system(&path) };
            file_access::run(&ready.path, LIMIT, work).await.map_err(Error::Io)
        }
        Err(error) => Err(error),
    };
    let usage = usage
        .inspect_err(|error| {
            tracing::debug!(
                volume = volume.spec_name(),
                "cannot measure a volume: {}",
                error_chain(error)
            );
        })
        .ok()?;
    let spec = volume.persistent_volume().and_then(|found| found.spec.as_ref());
    let bound = spec.and_then(|spec| spec.claim_ref.as_ref());
    let claim = bound.map(|bound| {
        ObjectKey::new(
            bound.namespace.clone().unwrap_or_default(),
            bound.name.clone().unwrap_or_default(),
        )
    });
    let key = (volume.pod_uid.clone(), volume.name.clone());
    store(manager, key.clone(), claim, usage);
    Some(key)
}

fn measure_file_system(path: &Path) -> io::Result<Usage> {
    let found = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| Some(blocks.saturating_mul(found.f_frsize));
    Ok(Usage {
        capacity: bytes(found.f_blocks),
        available: bytes(found.f_bavail),
        used: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
        inodes: Some(found.f_files),
        inodes_free: Some(found.f_ffree),
        inodes_used: Some(found.f_files.saturating_sub(found.f_ffree)),
        abnormal: None,
    })
}

fn measure_device(path: &Path) -> io::Result<Usage> {
    let size = File::open(path)?.seek(SeekFrom::End(0))?;
    Ok(Usage { capacity: Some(size), ..Usage::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_has_known_figures_and_the_claim() {
        let stats = VolumeStats {
            time: Timestamp::UNIX_EPOCH,
            claim: Some(ObjectKey::new("default", "data")),
            usage: Usage { capacity: Some(10), used: Some(4), ..Usage::default() },
        };
        let expected = json!({
            "time": "1970-01-01T00:00:00Z",
            "capacityBytes": 10,
            "usedBytes": 4,
            "name": "volume",
            "pvcRef": {"name": "data", "namespace": "default"},
        });
        assert_eq!(entry("volume", &stats), expected);
    }

    #[test]
    fn file_system_has_consistent_figures() {
        let usage = measure_file_system(Path::new("/")).unwrap();
        assert!(usage.used <= usage.capacity && usage.available <= usage.capacity, "{usage:?}");
    }
}
