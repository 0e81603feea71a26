//! Facts of this machine, read once from the kernel.

use std::{fs, path::Path};

use kontiki_kubelet_core::{disk_usage, environment::fields::Allocatable};

use crate::{
    node::pressure::{Signal, Threshold},
    resources::reserved::Reserved,
};

/// The hardware and operating system of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    pub cpus: u32,
    /// Memory in bytes.
    pub memory: i64,
    /// Bytes of the file system with the pods' data.
    pub disk: u64,
    /// `uname -r`.
    pub kernel_version: String,
    /// `PRETTY_NAME` of the distribution.
    pub os_image: String,
    /// Changes at every boot.
    pub boot_id: String,
    /// `/etc/machine-id`, which never changes.
    pub machine_id: String,
    /// The firmware's id.
    pub system_uuid: String,
}

impl Machine {
    /// Reads the facts of this machine. Pods write to the file system of `data_dir`.
    pub fn read(data_dir: &Path) -> Machine {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let machine_id = text("/etc/machine-id");
        let system_uuid = text("/sys/class/dmi/id/product_uuid");
        Machine {
            cpus: u32::try_from(cpus).unwrap_or(u32::MAX),
            memory: total_memory(&text("/proc/meminfo")).unwrap_or(0),
            disk: disk_usage::file_system(data_dir).map_or(0, |(bytes, _)| bytes.capacity),
            kernel_version: text("/proc/sys/kernel/osrelease"),
            os_image: os_image(&text("/etc/os-release")).unwrap_or_else(|| "Linux".to_owned()),
            boot_id: text("/proc/sys/kernel/random/boot_id"),
            system_uuid: if system_uuid.is_empty() { machine_id.clone() } else { system_uuid },
            machine_id,
        }
    }

    /// The allocatable resources: the capacity without reserved resources, the eviction thresholds
    /// and the memory of huge pages.
    pub fn allocatable(
        &self,
        reserved: Reserved,
        eviction_hard: &[Threshold],
        huge_pages: u64,
    ) -> Allocatable {
        let left = |signal: Signal, capacity: u64| {
            let threshold = eviction_hard.iter().find(|threshold| threshold.signal == signal);
            capacity.saturating_sub(threshold.map_or(0, |threshold| threshold.amount(capacity)))
        };
        let memory = left(Signal::MemoryAvailable, u64::try_from(self.memory).unwrap_or(0));
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        Allocatable {
            millicpu: (i64::from(self.cpus) * 1000 - reserved.millicpu).max(0),
            memory: (bytes(memory.saturating_sub(huge_pages)) - reserved.memory).max(0),
            ephemeral_storage: (bytes(left(Signal::NodeFsAvailable, self.disk))
                - reserved.ephemeral_storage)
                .max(0),
        }
    }
}

/// How many processes and threads this machine can have.
pub fn pid_capacity() -> Option<u32> {
    let limit = |name: &str| {
        fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse().ok()
    };
    ["pid_max", "threads-max"].into_iter().filter_map(limit).min()
}

fn total_memory(meminfo: &str) -> Option<i64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

fn os_image(os_release: &str) -> Option<String> {
    let line = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="))?;
    Some(line.trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_facts_are_parsed() {
        assert_eq!(
            total_memory("MemTotal:       24620396 kB\nMemFree: 1 kB"),
            Some(25_211_285_504)
        );
        assert_eq!(
            os_image("NAME=\"Debian\"\nPRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"").as_deref(),
            Some("Debian GNU/Linux 12 (bookworm)")
        );
    }
}
