//! The memory of a host's own processes: Kontiki, containerd and its shims, without containers.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use kontiki_lab::cluster::Cluster;
use tokio::time::sleep;

use crate::{
    process::Process,
    report::{Report, mebibytes},
};

/// The highest anonymous memory of any host, in bytes.
#[derive(Default)]
pub(super) struct Peaks {
    server: u64,
    worker: u64,
    runtime: u64,
}

impl Peaks {
    /// Samples the hosts until it is dropped.
    pub(super) async fn follow(&mut self, cluster: &Cluster) -> Result<()> {
        loop {
            for host in cluster.lab().hosts() {
                self.sample(cluster, host.name())?;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn sample(&mut self, cluster: &Cluster, host: &str) -> Result<()> {
        let mut own = 0;
        let mut runtime = 0;
        for process in processes(cluster, host)? {
            // A shim may end between the list and this read.
            let bytes = process.usage().map_or(0, |usage| usage.anonymous);
            if process.name.starts_with("containerd") { runtime += bytes } else { own += bytes }
        }
        let is_server = cluster.servers().iter().any(|server| server == host);
        let peak = if is_server { &mut self.server } else { &mut self.worker };
        *peak = own.max(*peak);
        self.runtime = runtime.max(self.runtime);
        Ok(())
    }

    pub(super) fn report(&self, report: &mut Report) {
        let rows = [("server", self.server), ("worker", self.worker), ("runtime", self.runtime)];
        for (name, bytes) in rows.into_iter().filter(|(_, bytes)| *bytes > 0) {
            report.add(name, mebibytes(bytes), "MiB");
        }
    }
}

/// Returns the host's service and the processes of containerd, named by their commands.
pub(super) fn processes(cluster: &Cluster, host: &str) -> Result<Vec<Process>> {
    let service = cluster.daemon(host).with_context(|| format!("{host} runs no service"))?.pid;
    let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/pid"));
    let own = namespace(service).with_context(|| format!("the service of {host} has ended"))?;
    let of_host = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        let counts = pid == service || name.starts_with("containerd");
        (counts && namespace(pid).ok()? == own).then_some(Process { name, pid })
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(of_host).collect())
}
