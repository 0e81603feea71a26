//! Puts everything that runs on a host under one limit of memory, with its pods and its page cache.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use anyhow::{Context, Result};
use kontiki_lab::cluster::Cluster;

use crate::node::hosts::install;

/// Limits each host of a cluster whose services have not started yet.
pub(super) fn impose(cluster: &mut Cluster, binary: &Path, mebibytes: u32) -> Result<()> {
    let is_v1 = Path::new("/sys/fs/cgroup/memory/memory.limit_in_bytes").exists();
    let root = if is_v1 { "/sys/fs/cgroup/memory" } else { "/sys/fs/cgroup" };
    let file = if is_v1 { "memory.limit_in_bytes" } else { "memory.max" };
    let mut script = "#!/bin/sh\nset -e\nread host < /proc/sys/kernel/hostname\n".to_owned();
    for host in cluster.lab().hosts() {
        let group = format!("{root}{}", host.cgroup());
        fs::create_dir_all(format!("{group}/service"))?;
        fs::write(format!("{group}/{file}"), format!("{mebibytes}M"))
            .with_context(|| format!("cannot limit the memory of {group}"))?;
        // Pages of a file count for the cgroup that reads them first, so each host has its own.
        let copy = host.disk().join("kontiki");
        install(binary, &copy)?;
        script += &format!(
            "if [ $host = {} ]; then echo 0 > {group}/service/cgroup.procs; exec '{}' \"$@\"; fi\n",
            host.name(),
            copy.display()
        );
    }
    script += &format!("exec '{}' \"$@\"\n", binary.display());
    let wrapper = cluster.lab().directory().join("limited");
    fs::write(&wrapper, script)?;
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;
    cluster.set_binary(wrapper);
    Ok(())
}

/// Returns how many processes the kernel has killed for lack of memory since the machine's start.
pub(super) fn kills() -> Result<u64> {
    let counters = fs::read_to_string("/proc/vmstat")?;
    let count = counters.lines().find_map(|line| line.strip_prefix("oom_kill "));
    Ok(count.context("/proc/vmstat has no oom_kill")?.parse()?)
}
