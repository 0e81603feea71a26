//! Creates the cgroups of pods and QoS classes, and updates their weights when pods change. Without
//! a controller or write access, pods run with the kernel's defaults.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::{
    PodWorkers,
    spec::{PodExt, is_terminal},
};
use rustix::process::{Pid, Signal, kill_process};
use walkdir::WalkDir;

use crate::{
    node::{
        cgroup_settings::{self, CgroupSettings},
        context::Context,
        machine::pid_capacity,
    },
    resources::{
        cgroup::{Version, pod_cgroup},
        huge_pages,
    },
};

const ROOT: &str = "/sys/fs/cgroup";
/// Controllers of containers on cgroup v2. Each level has to enable them for the next.
const CONTROLLERS: [&str; 6] = ["+cpu", "+memory", "+pids", "+cpuset", "+io", "+hugetlb"];
/// How often to check, every 50 ms, whether killed processes have exited.
const KILL_CHECKS_MAX: u32 = 100;

/// Creates the cgroup of a pod before its sandbox. Processes that still run in it belong to a
/// sandbox that the runtime has lost. They are killed, because otherwise a container could run
/// twice.
pub async fn prepare(context: &Context, pod: &Pod) {
    let cgroup = pod_cgroup(&context.options.cgroup_root, pod);
    let (given, name, target) = (settings(context, pod), pod.log_name(), cgroup.clone());
    let version = Version::detect();
    let pages = huge_pages::files(version, &cgroup, pod, huge_pages::host_pools());
    update(context, Vec::new()).await;
    let work = move || {
        if kill_processes(&target) {
            tracing::warn!(pod = name, "killed processes that the container runtime has lost");
        }
        if let Err(error) = create(version, Path::new(ROOT), &target) {
            tracing::debug!(pod = name, "cannot make cgroup {target}: {error}");
        }
        write_settings(version, &target, &given, Limits::Exact);
        write_files(pages, Limits::Exact);
    };
    let _ = tokio::task::spawn_blocking(work).await;
}

/// Updates the settings of the cgroup of all pods, and the weights of the Burstable and BestEffort
/// classes and of all pods from their current requests.
pub async fn update_weights(context: &Context) {
    update(context, context.workers.pods()).await;
}

/// Updates the cgroups above pods, and the weights of some pods.
async fn update(context: &Context, weighted: Vec<Arc<Pod>>) {
    let pods = context.workers.pods();
    let root = context.options.cgroup_root.trim_end_matches('/').to_owned();
    let (machine, reserved) = (context.machine.clone(), context.options.reserved());
    let work = move || {
        let version = Version::detect();
        if let Err(error) = create(version, Path::new(ROOT), &root) {
            tracing::debug!("cannot make cgroup {root}: {error}");
        }
        let pid_max = pid_capacity().map_or(0, i64::from);
        let of_all = cgroup_settings::for_all_pods(&machine, pid_max, reserved);
        write_settings(version, &root, &of_all, Limits::Exact);
        let active = pods.iter().filter(|pod| !is_terminal(pod.phase()) && !pod.is_deleting());
        for (class, given) in cgroup_settings::for_classes(active.map(AsRef::as_ref)) {
            let cgroup = format!("{root}/{class}");
            if let Err(error) = create(version, Path::new(ROOT), &cgroup) {
                tracing::debug!("cannot make cgroup {cgroup}: {error}");
            }
            let idle = cgroup_settings::idle_file(version, &cgroup);
            if class == "besteffort" && Path::new(ROOT).join(&idle.0).exists() {
                write_files(vec![idle], Limits::Exact);
            } else {
                write_settings(version, &cgroup, &given, Limits::Exact);
            }
        }
        for pod in &weighted {
            // A missing cgroup is created together with the pod's sandbox. Limits change only in
            // step with those of the containers.
            let given = cgroup_settings::for_pod(pod).without_limits();
            write_settings(version, &pod_cgroup(&root, pod), &given, Limits::Exact);
        }
    };
    let _ = tokio::task::spawn_blocking(work).await;
}

fn settings(context: &Context, pod: &Pod) -> CgroupSettings {
    let pids = context.options.pod_pids_limit.map(i64::from);
    let of_pod = cgroup_settings::for_pod(pod);
    // A quota would throttle containers on their exclusive CPUs.
    let cpu_quota = of_pod.cpu_quota.filter(|_| context.pinning.for_pod(pod.uid()).cpus.is_empty());
    CgroupSettings { pids, cpu_quota, ..of_pod }
}

/// How to change limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// Only if they become higher.
    Raise,
    Exact,
}

/// Sets the limits of an existing pod's cgroup.
pub async fn set_limits(context: &Context, pod: &Pod, change: Limits) {
    let cgroup = pod_cgroup(&context.options.cgroup_root, pod);
    let given = settings(context, pod);
    let work = move || write_settings(Version::detect(), &cgroup, &given, change);
    let _ = tokio::task::spawn_blocking(work).await;
}

/// Creates a cgroup in the hierarchies with settings.
fn create(version: Version, root: &Path, cgroup: &str) -> io::Result<()> {
    let below = cgroup.trim_start_matches('/');
    if version == Version::V1 {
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

fn write_settings(version: Version, cgroup: &str, given: &CgroupSettings, change: Limits) {
    write_files(cgroup_settings::files(version, cgroup, given), change);
}

fn write_files(files: Vec<(PathBuf, String)>, change: Limits) {
    for (file, value) in files {
        let path = Path::new(ROOT).join(file);
        let Ok(old) = std::fs::read_to_string(&path) else { continue };
        let is_due = match change {
            Limits::Raise => cgroup_settings::is_higher(&value, &old),
            Limits::Exact => old.trim() != value,
        };
        if !is_due {
            continue;
        }
        if let Err(error) = std::fs::write(&path, &value) {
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

/// The directory of a cgroup that has the files of a controller.
fn directory(controller: &str, cgroup: &str) -> PathBuf {
    let hierarchy = if Version::detect() == Version::V1 { controller } else { "" };
    Path::new(ROOT).join(hierarchy).join(cgroup.trim_start_matches('/'))
}

/// The bytes of memory that a cgroup uses, without inactive page cache.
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

/// The number of process ids that a cgroup uses.
pub fn pids(cgroup: &str) -> Option<u64> {
    std::fs::read_to_string(directory("pids", cgroup).join("pids.current"))
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// Kills all processes in a cgroup and its children, and blocks until they have exited. Returns
/// whether there were any.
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

fn processes(directory: &PathBuf) -> Vec<i32> {
    let files = WalkDir::new(directory).into_iter().flatten();
    let lists = files.filter(|file| file.file_name() == "cgroup.procs");
    let texts = lists.filter_map(|list| std::fs::read_to_string(list.path()).ok());
    texts
        .flat_map(|text| text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i32>>())
        .collect()
}
