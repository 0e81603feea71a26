//! The `scrape` generator: what the metrics of objects cost a server with many pods.
//!
//! The pods have the status of running ones, but no node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use kontiki_base::tasks::Tasks;

use crate::{
    connection::Connection,
    latency::Latencies,
    load::Clients,
    objects,
    process::{Meter, Process},
    report::{Report, mebibytes},
    target::Target,
};

const STATE: &str = "/metrics/state";
/// The other paths that Prometheus scrapes on a server.
const PARTS: [&str; 4] =
    ["/metrics/apiserver", "/metrics/controllers", "/metrics/scheduler", "/metrics/store"];
const CLIENTS: usize = 16;
/// Between two scrapes, one pod in so many changes.
const CHANGING: usize = 100;
/// The usual time between scrapes.
const INTERVAL: Duration = Duration::from_secs(15);
/// How long the server is left alone before its memory is read.
const SETTLE: Duration = Duration::from_secs(15);

/// Numbers of pods and scrapes.
#[derive(Clone, Debug, clap::Args)]
pub struct ScrapeArgs {
    /// Pods
    #[arg(long, default_value_t = 5000)]
    pub pods: usize,
    /// Scrapes to measure
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub scrapes: u32,
    /// The process of the server, which has to be the leader, as NAME=PID
    #[arg(long = "pid", value_name = "NAME=PID", required = true)]
    pub pids: Vec<Process>,
}

/// Creates the pods, and measures scrapes as Prometheus makes them: with gzip.
pub async fn run(target: &Target, args: &ScrapeArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    let clients = Clients::connect(target, CLIENTS, tasks).await?;
    let mut connection = clients.one()?;
    connection.create("/api/v1/namespaces", &objects::namespace(run)).await?.success()?;
    let report = measure(&clients, args, run).await;
    connection.call(Method::DELETE, &format!("/api/v1/namespaces/{run}"), None).await?;
    report
}

async fn measure(clients: &Clients, args: &ScrapeArgs, run: &str) -> Result<Report> {
    let (mut connection, mut report) = (clients.one()?, Report::new("scrape"));
    let create = |connection, number| create_pod(connection, run, number);
    if let Some(error) = clients.run(args.pods, create).await.first_error {
        bail!("cannot create pods: {error}");
    }
    let before = settled_memory(&args.pids).await?;
    let start = Instant::now();
    let compressed = connection.drain_gzip(STATE).await?;
    report.add_count("pods", args.pods);
    report.add_ms("first_scrape", start.elapsed());
    let (mut latencies, mut state, mut parts) = (Latencies::default(), 0.0, 0.0);
    for round in 1..=args.scrapes {
        for number in (0..args.pods).step_by(CHANGING) {
            set_status(&mut connection, run, number, round).await?;
        }
        let (meter, start) = (Meter::start(&args.pids)?, Instant::now());
        connection.drain_gzip(STATE).await?;
        latencies.record(start.elapsed());
        state += meter.cpu_seconds()? / f64::from(args.scrapes);
        let meter = Meter::start(&args.pids)?;
        for path in PARTS {
            connection.drain_gzip(path).await?;
        }
        parts += meter.cpu_seconds()? / f64::from(args.scrapes);
    }
    report.add_ms("scrape_p50", latencies.percentile(50));
    report.add_ms("scrape_max", latencies.max());
    report.add("cpu_per_scrape", state * 1e3, "ms");
    report.add("cpu_of_other_paths", parts * 1e3, "ms");
    report.add("core_at_15s", (state + parts) / INTERVAL.as_secs_f64() * 100.0, "%");
    report.add(
        "memory",
        mebibytes(settled_memory(&args.pids).await?.saturating_sub(before)),
        "MiB",
    );
    let text = connection.call(Method::GET, STATE, None).await?.success()?.body;
    let lines = || text.split(|byte| *byte == b'\n');
    let pods = lines().filter(|line| line.starts_with(b"kube_pod_info{")).count();
    ensure!(pods >= args.pods, "{STATE} has {pods} pods; is this server the leader?");
    report.add_count("series", lines().filter(|line| line.starts_with(b"kube_")).count());
    report.add("text", mebibytes(text.len() as u64), "MiB");
    report.add("compressed", mebibytes(compressed as u64), "MiB");
    Ok(report)
}

async fn settled_memory(processes: &[Process]) -> Result<u64> {
    tokio::time::sleep(SETTLE).await;
    processes.iter().map(|process| Ok(process.usage()?.anonymous)).sum()
}

/// The pod names a scheduler that does not exist.
async fn create_pod(mut connection: Connection, run: &str, number: usize) -> Result<()> {
    let pod = objects::pod(run, &format!("web-{number}"), run, "100m", "128Mi");
    connection.create(&format!("/api/v1/namespaces/{run}/pods"), &pod).await?.success()?;
    set_status(&mut connection, run, number, 0).await
}

async fn set_status(
    connection: &mut Connection,
    run: &str,
    number: usize,
    restarts: u32,
) -> Result<()> {
    let patch = objects::whole_pod_status(number, restarts);
    let path = format!("/api/v1/namespaces/{run}/pods/web-{number}/status");
    let body = Some(("application/merge-patch+json", Bytes::from(patch.to_string())));
    connection.call(Method::PATCH, &path, body).await?.success().map(drop)
}
