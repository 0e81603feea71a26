//! Measures the eviction signals. That takes a few reads of `/proc` and `/sys`, so it can be frequent.

use std::path::Path;

use kontiki_kubelet_core::disk_usage::{self, Availability};

use crate::node::{
    cgroups,
    context::Context,
    machine::pid_capacity,
    pressure::{Observations, Signal},
};

/// All signals now. `images` is a directory on the disk with the images.
pub(super) fn observe(context: &Context, images: Option<&Path>) -> Observations {
    let text = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let (node_bytes, node_inodes) = disk_usage::file_system(&context.options.data_dir).ok().unzip();
    let (image_bytes, image_inodes) =
        images.and_then(|path| disk_usage::file_system(path).ok()).unzip();
    let pids = pid_capacity()
        .and_then(|capacity| pid_availability(&text("/proc/loadavg"), capacity.into()));
    let all = [
        (Signal::MemoryAvailable, memory_availability(&text("/proc/meminfo"))),
        (Signal::AllocatableMemoryAvailable, memory_of_pods(context)),
        (Signal::NodeFsAvailable, node_bytes),
        (Signal::NodeFsInodesFree, node_inodes),
        (Signal::ImageFsAvailable, image_bytes),
        (Signal::ImageFsInodesFree, image_inodes),
        (Signal::PidAvailable, pids),
    ];
    all.into_iter().filter_map(|(signal, amount)| Some((signal, amount?))).collect()
}

fn memory_of_pods(context: &Context) -> Option<Availability> {
    let capacity =
        u64::try_from(context.machine.memory - context.options.reserved().memory).ok()?;
    let used = cgroups::working_set(&context.cgroups().all_pods())?;
    Some(Availability { available: capacity.saturating_sub(used), capacity })
}

/// Returns available memory as Kubernetes computes it: free memory, inactive page cache and
/// reclaimable slab.
fn memory_availability(meminfo: &str) -> Option<Availability> {
    let field = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    let available =
        field("MemFree")? + field("Inactive(file)")? + field("SReclaimable").unwrap_or(0);
    Some(Availability { available, capacity: field("MemTotal")? })
}

/// Available process ids: the fourth field of the load is `RUNNING/ALL`.
fn pid_availability(loadavg: &str, capacity: u64) -> Option<Availability> {
    let (_, used) = loadavg.split_whitespace().nth(3)?.split_once('/')?;
    Some(Availability { available: capacity.saturating_sub(used.parse().ok()?), capacity })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_pid_signals_are_read_from_proc() {
        let meminfo = "MemTotal: 1000 kB\nMemFree: 100 kB\nInactive: 300 kB\nInactive(file): 150 kB\nSReclaimable: 50 kB\n";
        let expected = Availability { available: 300 << 10, capacity: 1000 << 10 };
        assert_eq!(memory_availability(meminfo), Some(expected));
        assert_eq!(memory_availability("MemTotal: 1000 kB"), None);
        let expected = Availability { available: 32_768 - 412, capacity: 32_768 };
        assert_eq!(pid_availability("0.20 0.18 0.12 1/412 11206\n", 32_768), Some(expected));
    }
}
