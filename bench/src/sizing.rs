//! Measures what the hosts of a small cluster with real containers need, and finds the lowest limit
//! of memory under which three of them work.

mod limit;
mod usage;

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_lab::{
    cluster::Cluster,
    view::{View, is_rolled_out},
};
use tokio::{task::spawn_blocking, time::sleep};

use self::usage::Peaks;
use crate::{
    cluster::leader,
    load::Clients,
    objects,
    process::Meter,
    report::{Report, mebibytes},
    store::host::disk_bytes,
    target::Target,
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const REPLICAS: usize = 5;
const APPLICATIONS_PER_MACHINE: usize = 2;
const APPLICATION: &str = include_str!("sizing/application.yaml");
/// These writes fill the buffers and caches of the store, as a long life does.
const WRITES: usize = 30_000;
const WRITTEN_BYTES: usize = 4_096;
const WRITERS: usize = 8;
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The shims of deleted pods end within this time.
const SETTLING: Duration = Duration::from_secs(10);
const REST: Duration = Duration::from_secs(30);
/// A host that is short of memory reads its code from the disk again and again, and may never end
/// a step.
const STEP_MAX: Duration = Duration::from_mins(3);

#[derive(Clone, Debug, clap::Args)]
pub struct SizingArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    kontiki: PathBuf,
    /// Sizes of the clusters, each with three servers that run pods too
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_values_t = [3, 10], value_parser = clap::value_parser!(u8).range(3..))]
    machines: Vec<u8>,
    /// Limits for all of a host's memory, which are tried from the highest down until one fails
    #[arg(long, value_name = "MIB", value_delimiter = ',')]
    limits: Vec<u32>,
}

pub async fn run(mut args: SizingArgs) -> Result<()> {
    let binary = args.kontiki.canonicalize();
    let binary = binary.with_context(|| format!("cannot find {}", args.kontiki.display()))?;
    args.limits.sort_unstable_by(|one, other| other.cmp(one));
    spawn_blocking(move || {
        for machines in args.machines {
            let cluster = hosts(&binary, machines.into())?;
            cluster.form()?;
            cluster.run(measure)?.print()?;
        }
        if args.limits.is_empty() { Ok(()) } else { find_lowest(&binary, &args.limits)?.print() }
    })
    .await?
}

fn hosts(binary: &Path, machines: usize) -> Result<Cluster> {
    let servers = Cluster::builder().binary(binary).servers(SERVERS.len()).agents_on(&SERVERS);
    servers.workers(machines - SERVERS.len()).build()
}

async fn measure(cluster: &Cluster) -> Result<Report> {
    let mut report = Report::new(format!("machines_{}", cluster.lab().hosts().len()));
    let mut peaks = Peaks::default();
    tokio::select! { biased;
        outcome = Box::pin(work(cluster)) => outcome?,
        outcome = peaks.follow(cluster) => outcome?,
    }
    peaks.report(&mut report);
    sleep(SETTLING).await;
    let leader = leader(cluster)?;
    let meter = Meter::start(&usage::processes(cluster, &leader)?)?;
    sleep(REST).await;
    report.add("leader_at_rest", 100.0 * meter.cpu_seconds()? / REST.as_secs_f64(), "percent");
    report.add("store", mebibytes(disk_bytes(&cluster.data(&leader)?.join("store"))), "MiB");
    Ok(report)
}

fn find_lowest(binary: &Path, limits: &[u32]) -> Result<Report> {
    let mut lowest = None;
    for &mebibytes in limits {
        let mut cluster = hosts(binary, SERVERS.len())?;
        limit::impose(&mut cluster, binary, mebibytes)?;
        let kills = limit::kills()?;
        let outcome = cluster.form().and_then(|()| cluster.run(work)).and_then(|()| {
            ensure!(limit::kills()? == kills, "the kernel has killed a process");
            Ok(())
        });
        let Err(error) = outcome else {
            writeln!(std::io::stderr(), "{mebibytes} MiB are enough")?;
            lowest = Some(mebibytes);
            continue;
        };
        writeln!(std::io::stderr(), "{mebibytes} MiB are not enough: {error:#}")?;
        let lowest = lowest.context("the highest of --limits fails; add a higher one")?;
        let mut report = Report::new("limit");
        report.add("enough", lowest.into(), "MiB");
        report.add("too_little", mebibytes.into(), "MiB");
        return Ok(report);
    }
    bail!("all of --limits are enough; add a lower one")
}

/// Deploys applications, writes, and replaces all pods. Fails if a request does, or if the leader
/// changes.
async fn work(cluster: &Cluster) -> Result<()> {
    let first_leader = leader(cluster)?;
    deploy(cluster, "first").await?;
    tokio::time::timeout(STEP_MAX, write(cluster)).await.context("the writes are too slow")??;
    deploy(cluster, "second").await?;
    ensure!(leader(cluster)? == first_leader, "the leader has changed");
    cluster.check_alive()?;
    cluster.check_formed()
}

async fn deploy(cluster: &Cluster, version: &str) -> Result<()> {
    let count = APPLICATIONS_PER_MACHINE * cluster.lab().hosts().len();
    let names = Vec::from_iter((0..count).map(|number| format!("web-{number}")));
    let template = APPLICATION.replace("$replicas", &REPLICAS.to_string());
    let manifest = |name: &String| template.replace("$name", name).replace("$version", version);
    cluster.apply(&names.iter().map(manifest).collect::<String>())?;
    let client = cluster.client(&SERVERS)?;
    let tasks = Tasks::new();
    let view = View::start(&client, &tasks);
    let is_done =
        |name: &String| view.deployment("default", name).is_ok_and(|found| is_rolled_out(&found));
    let are_replaced = async || names.iter().all(is_done) && view.pods.len() == REPLICAS * count;
    cluster.eventually("only the new pods exist, and are ready", STEP_MAX, are_replaced).await?;
    tasks.stop().await;
    Ok(())
}

async fn write(cluster: &Cluster) -> Result<()> {
    let tasks = Tasks::new();
    let clients = Clients::connect(&Target::of_lab(cluster)?, WRITERS, &tasks).await?;
    let outcome = clients
        .run(WRITES / 2, |mut connection, number| async move {
            let name = format!("map-{number}");
            let object = objects::config_map("default", &name, WRITTEN_BYTES);
            connection.create(MAPS, &object).await?.success()?;
            connection.call(Method::DELETE, &format!("{MAPS}/{name}"), None).await?.success()?;
            Ok(())
        })
        .await;
    match outcome.first_error {
        Some(error) => bail!("{} writes have failed, the first with: {error}", outcome.errors),
        None => Ok(()),
    }
}
