//! Reads and writes the files below `/sys/fs/cgroup`, for cgroup v1 and v2.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{node::cgroup_settings, resources::cgroup::Version};

/// Where cgroups are mounted.
pub const ROOT: &str = "/sys/fs/cgroup";
/// The cgroup v2 controllers that containers need. Each cgroup must enable them for its children.
const CONTROLLERS: [&str; 6] = ["+cpu", "+memory", "+pids", "+cpuset", "+io", "+hugetlb"];
/// The maximum number of checks, 50 ms apart, for whether killed processes have exited.
const KILL_CHECKS_MAX: u32 = 100;

/// Files below [`ROOT`] with their values.
pub(super) type Values = Vec<(PathBuf, String)>;

/// How to change limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// Limits are changed only if they increase.
    Raise,
    Exact,
}

/// Creates a cgroup. On v1 it is created in each hierarchy that the kubelet configures; on v2 the
/// controllers are enabled in all its ancestors.
pub(super) fn create(cgroup: &str) -> io::Result<()> {
    let root = Path::new(ROOT);
    let below = cgroup.trim_start_matches('/');
    if Version::detect() == Version::V1 {
        for hierarchy in ["cpu", "memory", "pids", "hugetlb"].map(|name| root.join(name)) {
            if hierarchy.exists() {
                std::fs::create_dir_all(hierarchy.join(below))?;
            }
        }
        return Ok(());
    }
    let mut directory = root.to_owned();
    for name in Path::new(below) {
        for controller in CONTROLLERS {
            // The controller may be missing or enabled already.
            let _ = std::fs::write(directory.join("cgroup.subtree_control"), controller);
        }
        directory.push(name);
        match std::fs::create_dir(&directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the values that have to be written. A missing file means that its controller is not
/// enabled, and counts as no limit.
pub(super) fn due(mut values: Values, change: Limits) -> Values {
    values.retain(|(file, value)| {
        let old = std::fs::read_to_string(Path::new(ROOT).join(file)).unwrap_or_default();
        match change {
            Limits::Raise => cgroup_settings::is_higher(value, &old),
            Limits::Exact => old.trim() != value,
        }
    });
    values
}

pub(super) fn write(values: Values, change: Limits) {
    for (file, value) in due(values, change) {
        let path = Path::new(ROOT).join(file);
        if path.exists()
            && let Err(error) = std::fs::write(&path, &value)
        {
            tracing::debug!("cannot write {value} to {}: {error}", path.display());
        }
    }
}

/// Removes a cgroup from every hierarchy. Its processes must have ended.
pub async fn remove_cgroup(cgroup: &str) {
    let mut hierarchies = Vec::new();
    if let Ok(mut entries) = tokio::fs::read_dir("/sys/fs/cgroup").await {
        while let Ok(Some(entry)) = entries.next_entry().await {
            hierarchies.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    let directories: Vec<PathBuf> = Version::detect().directories(cgroup, &hierarchies);
    let removal = tokio::task::spawn_blocking(move || {
        for directory in directories {
            remove_empty(&directory);
        }
    });
    let _ = removal.await;
}

/// Removes a tree of empty directories, leaves first. Directories that are not empty stay.
fn remove_empty(directory: &Path) {
    let Ok(entries) = std::fs::read_dir(directory) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_empty(&entry.path());
        }
    }
    let _ = std::fs::remove_dir(directory);
}

/// Returns the directory that holds a controller's files for a cgroup.
fn directory(controller: &str, cgroup: &str) -> PathBuf {
    let hierarchy = if Version::detect() == Version::V1 { controller } else { "" };
    Path::new(ROOT).join(hierarchy).join(cgroup.trim_start_matches('/'))
}

/// Returns whether systemd has made the cgroup of a unit.
pub(super) fn unit_exists(cgroup: &str) -> bool {
    directory("systemd", cgroup).exists()
}

/// Returns whether a systemd unit or any unit nested in it has a process.
pub(super) fn unit_has_processes(cgroup: &str) -> bool {
    !processes(&directory("systemd", cgroup)).is_empty()
}

/// Returns the bytes of memory that a cgroup uses, without inactive page cache.
pub fn working_set(cgroup: &str) -> Option<u64> {
    let (usage, inactive) = match Version::detect() {
        Version::V1 => ("memory.usage_in_bytes", "total_inactive_file "),
        Version::V2 => ("memory.current", "inactive_file "),
    };
    let text = |file: &str| std::fs::read_to_string(directory("memory", cgroup).join(file)).ok();
    let usage: u64 = text(usage)?.trim().parse().ok()?;
    let inactive =
        text("memory.stat")?.lines().find_map(|line| line.strip_prefix(inactive)?.parse().ok())?;
    Some(usage.saturating_sub(inactive))
}

/// Returns the number of process ids that a cgroup uses.
pub fn pids(cgroup: &str) -> Option<u64> {
    std::fs::read_to_string(directory("pids", cgroup).join("pids.current"))
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// Kills all processes in a cgroup and its children, and blocks for up to five seconds until they
/// have exited. Returns whether there were any.
pub fn kill_processes(cgroup: &str) -> bool {
    let directory = directory("memory", cgroup);
    for look in 0..KILL_CHECKS_MAX {
        let left = processes(&directory);
        if left.is_empty() {
            return look > 0;
        }
        for pid in left.into_iter().filter_map(Pid::from_raw) {
            let _ = kill_process(pid, Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    tracing::warn!("processes in {} do not exit after SIGKILL", directory.display());
    true
}

fn processes(directory: &Path) -> Vec<i32> {
    let files = kontiki_kubelet_core::walk::bounded(directory).into_iter().flatten();
    let lists = files.filter(|file| file.file_name() == "cgroup.procs");
    let texts = lists.filter_map(|list| std::fs::read_to_string(list.path()).ok());
    texts
        .flat_map(|text| text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i32>>())
        .collect()
}
