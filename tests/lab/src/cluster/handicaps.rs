//! Gives a host's service less CPU, or a slower disk.

use std::{fs, path::Path};

use anyhow::{Context, Result};

use super::Cluster;
use crate::preload;

/// A short period makes a quota act like a slow processor, not like a series of pauses.
const PERIOD_MICROSECONDS: u32 = 20_000;

impl Cluster {
    /// Limits a running service to a number of cores, which must be at least 0.05. Up to that
    /// limit it has ten times the usual weight, so that other processes do not take its share.
    pub fn limit_cpu(&self, host: &str, cores: f64) -> Result<()> {
        let pid = self.daemon(host).with_context(|| format!("{host} runs no service"))?.pid;
        let quota = (cores * f64::from(PERIOD_MICROSECONDS)).round();
        let is_v1 = Path::new("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists();
        let root = if is_v1 { "/sys/fs/cgroup/cpu" } else { "/sys/fs/cgroup" };
        let group = format!("{root}{}.service", self.lab.host(host)?.cgroup());
        fs::create_dir_all(&group).with_context(|| format!("cannot make {group}"))?;
        let write = |file: &str, text: String| {
            fs::write(format!("{group}/{file}"), &text)
                .with_context(|| format!("cannot write {text} to {group}/{file}"))
        };
        if is_v1 {
            write("cpu.cfs_period_us", PERIOD_MICROSECONDS.to_string())?;
            write("cpu.cfs_quota_us", quota.to_string())?;
            write("cpu.shares", "10240".to_owned())?;
        } else {
            write("cpu.max", format!("{quota} {PERIOD_MICROSECONDS}"))?;
            write("cpu.weight", "1000".to_owned())?;
        }
        write("cgroup.procs", pid.to_string())
    }

    /// Makes [`preload::set`] act on the service of a host, from its next start.
    pub fn preload(&self, host: &str) -> Result<()> {
        let variables = preload::install(self.lab.host(host)?)?;
        self.variables.lock().expect("no panics").insert(host.to_owned(), variables.into());
        Ok(())
    }
}
