//! Kills the processes of pods, without waiting for the runtime or for their end.

use std::{collections::BTreeSet, fs, io};

use kontiki_kubelet_core::resources::hierarchy::pods_in_path;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};

/// Returns when every process of these pods has SIGKILL pending. One that waits for a held write
/// does not end yet, but never runs its own code again. Blocks the thread.
pub fn kill_pods(pods: &BTreeSet<String>) -> io::Result<()> {
    let mut killed = BTreeSet::new();
    loop {
        let mut found = of_pods(pods)?;
        // A process may have forked between the look and its signal.
        found.retain(|pid| killed.insert(*pid));
        if found.is_empty() {
            return Ok(());
        }
        for pid in found.into_iter().filter_map(Pid::from_raw) {
            match kill_process(pid, Signal::KILL) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn of_pods(pods: &BTreeSet<String>) -> io::Result<Vec<i32>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let cgroups = match fs::read(entry.path().join("cgroup")) {
            Ok(cgroups) => cgroups,
            // The process has ended.
            Err(error)
                if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) =>
            {
                continue;
            }
            Err(error) => return Err(error),
        };
        let cgroups = String::from_utf8_lossy(&cgroups);
        if cgroups.lines().flat_map(pods_in_path).any(|(uid, _)| pods.contains(&uid)) {
            found.push(pid);
        }
    }
    Ok(found)
}
