//! Measures how much a cluster without pods writes to a server's block device.

use std::{fs::File, path::PathBuf, thread::sleep, time::Duration};

use anyhow::{Context, Result};
use kontiki_lab::cluster::Cluster;
use tokio::task::spawn_blocking;

use crate::report::Report;

/// The server whose device is measured. It is not the first server, because the lab reads that
/// server's files from outside.
const SERVER: &str = "s2";
const DATA_DIR: &str = "/var/lib/kontiki";
const DEVICE_BYTES: u64 = 16 << 30;
const SECTOR_BYTES: u64 = 512;
/// A delay that is long enough for the kernel to flush the writes of the start.
const SETTLING: Duration = Duration::from_secs(90);

#[derive(Clone, Debug, clap::Args)]
pub struct IdleArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    pub kontiki: PathBuf,
    /// Another binary, measured at the same time
    #[arg(long, value_name = "FILE")]
    pub peer: Option<PathBuf>,
    /// How long to measure; each write of an idle cluster recurs within ten minutes
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    pub seconds: u32,
}

struct Totals {
    revision: u64,
    bytes: u64,
}

/// Measures and prints the write rates of an idle cluster of three servers and two workers.
pub async fn run(args: &IdleArgs) -> Result<()> {
    let seconds = args.seconds;
    let start = |binary: PathBuf| spawn_blocking(move || measure(binary, seconds));
    let runs = [("", Some(start(args.kontiki.clone()))), ("peer_", args.peer.clone().map(start))];
    let mut report = Report::new("idle");
    for (prefix, run) in runs {
        let Some(run) = run else { continue };
        let Totals { revision, bytes } = run.await??;
        report.add(&format!("{prefix}writes"), revision as f64 / f64::from(seconds), "/s");
        let per_day = bytes as f64 / f64::from(seconds) * 86_400.0;
        report.add(&format!("{prefix}device_per_day"), per_day / 1e6, "MB");
    }
    report.print()
}

fn measure(binary: PathBuf, seconds: u32) -> Result<Totals> {
    let builder = Cluster::builder().binary(std::path::absolute(binary)?).servers(3).workers(2);
    let cluster = builder.agents_on(&["s1", "s2", "s3"]).build()?;
    let host = cluster.lab().host(SERVER)?;
    let image = host.disk().join("device.img").display().to_string();
    File::create(&image)?.set_len(DEVICE_BYTES)?;
    host.run(&["mkfs.ext4", "-q", &image])?;
    // `noinit_itable` keeps the kernel from initializing inode tables during the measurement.
    host.run(&["mount", "-o", "loop,noinit_itable", &image, DATA_DIR])?;
    let device = host.run(&["mountpoint", "--fs-devno", DATA_DIR])?;
    cluster.form()?;
    sleep(SETTLING);
    let before = totals(&cluster, device.trim())?;
    sleep(Duration::from_secs(seconds.into()));
    let after = totals(&cluster, device.trim())?;
    cluster.check_formed()?;
    Ok(Totals { revision: after.revision - before.revision, bytes: after.bytes - before.bytes })
}

fn totals(cluster: &Cluster, device: &str) -> Result<Totals> {
    let counters = std::fs::read_to_string(format!("/sys/dev/block/{device}/stat"))?;
    let sectors: u64 = counters.split_whitespace().nth(6).context("written sectors")?.parse()?;
    let revision =
        cluster.run(async |cluster| Ok(cluster.client(&[SERVER])?.read_index().await?))?;
    Ok(Totals { revision, bytes: sectors * SECTOR_BYTES })
}
