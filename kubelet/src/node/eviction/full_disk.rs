//! Keeps pods from taking the last free space of the disk. An ordinary eviction takes seconds, in
//! which a pod can write gigabytes, and containerd needs space to carry it out. So below a minimum
//! the kubelet kills pods itself, and then frees the space that it holds in a reserve file. A store
//! counts that file as free, so it goes on accepting writes meanwhile.

use std::{
    fs::File,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::{
    disk_usage::{self, Availability},
    spec::PodExt,
};
use rustix::fs::{FallocateFlags, FsWord, fallocate};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    Evictions, clean_up, message,
    thresholds::{Met, time_to_use},
};
use crate::{
    node::{
        cgroups,
        pressure::{Signal, Threshold, ThresholdValue},
    },
    options::{Options, RESERVED_SPACE_FILE},
    pod::worker_state::Eviction,
};

const SIGNAL: Signal = Signal::NodeFsAvailable;
/// Shortest and longest time between two checks. With `fallocate` a pod takes any amount at once.
const CHECK_MIN: Duration = Duration::from_millis(20);
const CHECK_MAX: Duration = Duration::from_secs(1);
/// The longest check interval if a store shares the disk. After the disk fills up, the store cannot
/// write new files until the next check.
const CHECK_MAX_WITH_STORE: Duration = Duration::from_millis(200);
/// How long the space of killed pods may take to be free.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for containerd to remove containers.
const RESERVED_BYTES: u64 = 16 << 20;
/// A pod that uses less is not what fills the disk.
const USAGE_MIN: u64 = 1 << 20;

/// Watches the disk of the data directory.
pub(super) async fn guard(evictions: &Evictions) {
    let Options { data_dir, store_dir, eviction_hard, .. } = &evictions.context.options;
    let has_store = store_dir.as_ref().is_some_and(|store| share_disk(store, data_dir));
    let hard = eviction_hard.iter().find(|threshold| threshold.signal == SIGNAL);
    if !has_store && hard.is_none() {
        return;
    }
    let (file, mut reserved) = (data_dir.join(RESERVED_SPACE_FILE), 0);
    let pause_max = if has_store { CHECK_MAX_WITH_STORE } else { CHECK_MAX };
    // On an in-memory file system, a large reserve file would consume RAM.
    let holds_store_space = has_store && !is_in_memory(data_dir);
    // The bytes that killed pods are expected to free, and the deadline for that.
    let (mut expected, mut expected_until) = (0, Instant::now());
    loop {
        let (disk, _) = disk_usage::file_system(data_dir).unwrap_or_default();
        let least = minimum(disk.capacity, has_store, hard);
        if disk.available >= least || expected_until < Instant::now() {
            expected = 0;
        }
        let pause = time_to_use(SIGNAL, disk.available.saturating_sub(least));
        // The pressure lasts while containerd deletes the files of killed pods. A pod that was
        // admitted meanwhile could take the space that they free.
        let is_full = disk.available < least;
        *evictions.full_disk.lock() = is_full.then(|| below_minimum(disk, least));
        if is_full {
            // This loop sees no other signals, so it ends no condition.
            evictions.update_conditions(&[], Some(Duration::MAX));
        }
        if disk.available + expected < least {
            let freed = kill_pods(evictions, disk, least, expected).await;
            (expected, expected_until) =
                (expected + freed.unwrap_or(0), Instant::now() + RECLAIM_TIMEOUT);
            let _ = tokio::fs::remove_file(&file).await;
            reserved = 0;
            if freed.is_none() {
                sleep(CHECK_MAX).await;
            }
        } else if let Some(bytes) = reservation(disk.available, least, holds_store_space)
            && bytes > reserved
        {
            reserve(file.clone(), bytes).await;
            reserved = bytes;
        }
        sleep(pause.clamp(CHECK_MIN, pause_max)).await;
    }
}

pub(super) fn share_disk(one: &Path, other: &Path) -> bool {
    let device =
        |path: &Path| path.ancestors().find_map(|path| path.metadata().ok()).map(|own| own.dev());
    device(one) == device(other)
}

/// Returns the bytes that pods must leave free. If a store shares the disk, this is twice the
/// reserve below which the store refuses writes, regardless of the eviction thresholds.
pub(super) fn minimum(capacity: u64, has_store: bool, hard: Option<&Threshold>) -> u64 {
    if has_store {
        (capacity / 10).min(2 << 30)
    } else {
        hard.map_or(0, |hard| hard.amount(capacity) / 2).min(512 << 20)
    }
}

/// Describes a disk that is below its minimum as a hard threshold that is met.
fn below_minimum(observed: Availability, least: u64) -> Met {
    let threshold = Threshold { signal: SIGNAL, value: ThresholdValue::Amount(least) };
    Met { threshold, observed, is_soft: false, is_due: true }
}

/// Returns a size for the reserve file that keeps the disk well clear of the minimum. With a store,
/// the preferred size is 1.5 times the store's reserve.
fn reservation(available: u64, least: u64, for_store: bool) -> Option<u64> {
    let large = (least / 4 * 3).max(RESERVED_BYTES);
    let sizes = [for_store.then_some(large), Some(RESERVED_BYTES)];
    sizes.into_iter().flatten().find(|bytes| available > least + 4 * bytes)
}

fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    rustix::fs::statfs(path).is_ok_and(|facts| facts.f_type == TMPFS_MAGIC)
}

async fn reserve(path: PathBuf, bytes: u64) {
    let allocate = move || -> std::io::Result<()> {
        Ok(fallocate(File::create(path)?, FallocateFlags::empty(), 0, bytes)?)
    };
    if let Ok(Err(error)) = spawn_blocking(allocate).await {
        tracing::info!("cannot reserve space for the case of a full disk: {error}");
    }
}

/// Kills pods in the order of evictions until they cover what is missing. Returns the bytes that
/// become free later, with their containers; `None` if no pod was killed.
async fn kill_pods(
    evictions: &Evictions,
    observed: Availability,
    least: u64,
    expected: u64,
) -> Option<u64> {
    let context = &evictions.context;
    let met = below_minimum(observed, least);
    let active = evictions.active_pods();
    let is_active = |pod: &Pod| active.iter().any(|one| one.uid() == pod.uid());
    // Terminated pods are harmless to evict. Skip them while space is already expected to be freed.
    let ended = if expected == 0 { evictions.ended_pods() } else { Vec::new() };
    let mut candidates = evictions.rank(SIGNAL, [ended, active.clone()].concat()).await;
    candidates.retain(|(pod, usage)| {
        usage.total >= USAGE_MIN || (is_active(pod) && has_unmeasured_volumes(pod))
    });
    candidates.sort_by_key(|(pod, _)| {
        (is_active(pod), !evictions.pending.lock().contains_key(pod.uid()))
    });
    let missing = least - observed.available - expected;
    candidates.truncate(number_needed(candidates.iter().map(|(_, usage)| usage.total), missing));
    let kills = candidates.iter().map(async |(pod, usage)| {
        context.state.record_eviction(SIGNAL, usage.total, observed.capacity);
        if has_unmeasured_volumes(pod) {
            context.state.record_disk_suspect();
        }
        evictions.evict(pod, Eviction::under_pressure(message(&met, pod, usage)), SIGNAL.name());
        let cgroup = context.cgroups().pod(pod);
        let _ = spawn_blocking(move || cgroups::kill_processes(&cgroup)).await;
        clean_up::remove_empty_dirs(context, pod).await;
        usage.containers.values().sum::<u64>()
    });
    join_all(kills).await.into_iter().reduce(u64::saturating_add)
}

/// Returns how many pods, taken in order, must be killed to free `missing` bytes.
fn number_needed(usages: impl Iterator<Item = u64>, mut missing: u64) -> usize {
    let is_needed = |usage: &u64| {
        let is_needed = missing > 0;
        missing = missing.saturating_sub(*usage);
        is_needed
    };
    usages.take_while(is_needed).count()
}

/// Whether a pod can write to volumes that may be on this disk, and that an eviction does not free.
pub(super) fn has_unmeasured_volumes(pod: &Pod) -> bool {
    lasting_volumes(pod) > 0
}

/// Whether evicting a pod would neither free space nor stop a writer. It could run on no other node.
pub(super) fn rests_on_local_volumes(evictions: &Evictions, pod: &Pod, usage: u64) -> bool {
    let local = evictions.context.volumes.writable_local_files(pod.uid()).len();
    usage < USAGE_MIN && local > 0 && local >= lasting_volumes(pod)
}

/// Counts the claims and hostPaths that a pod can write to.
fn lasting_volumes(pod: &Pod) -> usize {
    let is_writable = |name: &str| {
        let containers = pod.init_containers().iter().chain(&pod.pod_spec().containers);
        containers.into_iter().any(|one| {
            one.volume_mounts
                .iter()
                .flatten()
                .any(|mount| mount.name == name && mount.read_only != Some(true))
                || one.volume_devices.iter().flatten().any(|device| device.name == name)
        })
    };
    let volumes = pod.pod_spec().volumes.iter().flatten().filter(|volume| {
        let is_claim = volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
        (is_claim || volume.host_path.is_some()) && is_writable(&volume.name)
    });
    volumes.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_has_its_minimum_without_thresholds() {
        let hard = Threshold::parse("nodefs.available<10%").unwrap();
        for (capacity, has_store, hard, expected) in [
            (1 << 40, true, None, 2 << 30),
            (1000, true, Some(&hard), 100),
            (1000, false, Some(&hard), 50),
            (1 << 40, false, Some(&hard), 512 << 20),
        ] {
            assert_eq!(minimum(capacity, has_store, hard), expected);
        }
    }

    #[test]
    fn space_is_reserved_only_while_there_is_enough() {
        for (available, for_store, expected) in [
            (9000, true, Some(1536)),
            (9000, false, Some(16)),
            (8000, true, Some(16)),
            (2100, true, None),
        ] {
            let bytes = reservation(available << 20, 2 << 30, for_store);
            assert_eq!(bytes.map(|bytes| bytes >> 20), expected, "{available}");
        }
    }

    #[test]
    fn no_more_pods_are_killed_than_cover_what_is_missing() {
        assert_eq!(
            [1, 50, 51, 99].map(|missing| number_needed([50, 10, 0].into_iter(), missing)),
            [1, 1, 2, 3]
        );
    }
}
