//! The state directory of a private containerd: tasks, mounts, network namespaces.
//!
//! State is invalid after a reboot, and containerd would check every old container one by one. So
//! the directory is below `/run`. If containers run with the state directory of an older release,
//! it is kept until the last of them has exited. Otherwise containerd would not know them, and they
//! would be started twice.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::NAMESPACE;

/// The state directory for a containerd with the root directory `dir`.
pub fn directory(dir: &Path, run_dir: &Path) -> PathBuf {
    let old = dir.join("state");
    if has_running_containers(&old, Path::new("/proc")) {
        return old;
    }
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    run_dir.join(absolute.strip_prefix("/").unwrap_or(&absolute))
}

/// Whether a container or sandbox of a state directory has a process.
fn has_running_containers(state: &Path, proc: &Path) -> bool {
    let tasks = state.join("io.containerd.runtime.v2.task").join(NAMESPACE);
    let Ok(tasks) = fs::read_dir(tasks) else { return false };
    tasks.flatten().any(|task| {
        let Ok(pid) = fs::read_to_string(task.path().join("init.pid")) else { return false };
        // The pid may have been reused by a process in another cgroup.
        let cgroup = fs::read_to_string(proc.join(pid.trim()).join("cgroup")).unwrap_or_default();
        cgroup.contains(&*task.file_name().to_string_lossy())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_state_directory_is_kept_while_containers_run() {
        let dir = tempfile::tempdir().unwrap();
        let (state, proc) = (dir.path().join("state"), dir.path().join("proc"));
        assert!(!has_running_containers(&state, &proc), "no container");
        let task = state.join("io.containerd.runtime.v2.task/k8s.io/f5a1");
        fs::create_dir_all(&task).unwrap();
        assert!(!has_running_containers(&state, &proc), "never started");
        fs::write(task.join("init.pid"), "42").unwrap();
        assert!(!has_running_containers(&state, &proc), "process has exited");
        fs::create_dir_all(proc.join("42")).unwrap();
        fs::write(proc.join("42/cgroup"), "1:cpu:/system.slice/cron\n").unwrap();
        assert!(!has_running_containers(&state, &proc), "pid was reused");
        fs::write(proc.join("42/cgroup"), "1:cpu:/kubepods/podu1/f5a1\n").unwrap();
        assert!(has_running_containers(&state, &proc), "running");
    }

    #[test]
    fn each_containerd_has_its_own_state_directory() {
        let directory = |dir: &str| directory(Path::new(dir), Path::new("/run/kontiki"));
        assert_eq!(directory("/nowhere/a/b"), Path::new("/run/kontiki/nowhere/a/b"));
        assert_ne!(directory("/nowhere/a-b"), directory("/nowhere/a/b"));
    }
}
