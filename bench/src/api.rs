//! The `api` generator: creates, gets, lists and watches by many clients.

mod calls;
mod grpc;
pub mod peer;
pub mod servers;
mod watches;

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use http::{Method, StatusCode};
use kontiki_base::tasks::Tasks;

use crate::{
    connection::Connection,
    latency::Latencies,
    load::{Clients, Outcome},
    objects,
    process::{Meter, Process},
    report::{Report, mebibytes},
    target::Target,
};

/// Attempts of a write that is refused temporarily (429, or a namespace without its service account).
const ATTEMPTS_MAX: u32 = 50;

/// Numbers of clients, objects and requests.
#[derive(Clone, Debug, clap::Args)]
pub struct ApiArgs {
    /// Clients, each with a connection of its own
    #[arg(long, default_value_t = 32)]
    pub clients: usize,
    /// ConfigMaps to create
    #[arg(long, default_value_t = 5_000)]
    pub creates: usize,
    /// Bytes of data in each
    #[arg(long, default_value_t = 256)]
    pub bytes: usize,
    /// Reads of single objects
    #[arg(long, default_value_t = 10_000)]
    pub gets: usize,
    /// Pods that lists return
    #[arg(long, default_value_t = 10_000)]
    pub pods: usize,
    /// Lists of all of them
    #[arg(long, default_value_t = 20)]
    pub lists: usize,
    /// Watchers that see every one of the watched writes
    #[arg(long, default_value_t = 100)]
    pub watchers: usize,
    /// Writes that the watchers see
    #[arg(long, default_value_t = 1_000)]
    pub watched_writes: usize,
    /// Seconds that servers idle with all objects before their memory is read again
    #[arg(long, default_value_t = 15)]
    pub rest: u64,
    /// Compare applies, gets, lists and watches of pods over gRPC with JSON over HTTP instead
    #[arg(long)]
    pub grpc: bool,
    /// Process whose CPU time and memory are read, NAME=PID; repeatable
    #[arg(long = "pid", value_name = "NAME=PID")]
    pub pids: Vec<Process>,
}

/// Runs all parts in a new namespace and deletes it.
pub async fn run(target: &Target, args: &ApiArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    let mut report = Report::new("api");
    measure_all(target, args, run, &mut report, tasks).await?;
    Ok(report)
}

async fn measure_all(
    target: &Target,
    args: &ApiArgs,
    run: &str,
    report: &mut Report,
    tasks: &Tasks,
) -> Result<()> {
    let clients = Clients::connect(target, args.clients, tasks).await?;
    let mut one = clients.one()?;
    one.create("/api/v1/namespaces", &objects::namespace(run)).await?.success()?;
    let measured = measure(target, args, run, &clients, report, tasks).await;
    let cleaned = clean(&clients, args, run).await;
    measured?;
    cleaned
}

async fn measure(
    target: &Target,
    args: &ApiArgs,
    run: &str,
    clients: &Clients,
    report: &mut Report,
    tasks: &Tasks,
) -> Result<()> {
    report.add_count("clients", args.clients);
    if args.grpc {
        return Box::pin(grpc::compare(target, args, run, clients, report, tasks)).await;
    }
    let maps = format!("/api/v1/namespaces/{run}/configmaps");
    let meter = Meter::start(&args.pids)?;
    let creates = clients
        .run(args.creates, |connection, i| {
            let object = objects::config_map(run, &format!("map-{i}"), args.bytes);
            create(connection, &maps, object)
        })
        .await;
    add_load_figures(report, "create", &creates, &meter)?;

    let meter = Meter::start(&args.pids)?;
    let gets = clients
        .run(if args.creates == 0 { 0 } else { args.gets }, |mut connection, i| {
            let uri = format!("{maps}/map-{}", i % args.creates);
            async move {
                connection.call(Method::GET, &uri, None).await?.success()?;
                Ok(())
            }
        })
        .await;
    add_load_figures(report, "get", &gets, &meter)?;
    lists(args, run, clients, report).await?;
    watches::measure(target, args, run, clients, report, tasks).await?;
    if !args.pids.is_empty() {
        servers::memory(report, "end", &args.pids)?;
        tokio::time::sleep(Duration::from_secs(args.rest)).await;
        servers::memory(report, "rested", &args.pids)?;
    }
    Ok(())
}

async fn lists(args: &ApiArgs, run: &str, clients: &Clients, report: &mut Report) -> Result<()> {
    let pods = format!("/api/v1/namespaces/{run}/pods");
    let meter = Meter::start(&args.pids)?;
    let made = clients
        .run(args.pods, |connection, i| {
            let object = objects::pod(run, &format!("pod-{i}"), objects::LABEL, "100m", "128Mi");
            create(connection, &pods, object)
        })
        .await;
    add_load_figures(report, "create_pod", &made, &meter)?;
    let meter = Meter::start(&args.pids)?;
    let mut one = clients.one()?;
    let (mut latencies, mut bytes) = (Latencies::default(), 0);
    let began = Instant::now();
    for _ in 0..args.lists {
        let start = Instant::now();
        bytes = one.drain(&pods).await?;
        latencies.record(start.elapsed());
    }
    let outcome = Outcome { latencies, elapsed: began.elapsed(), ..Outcome::default() };
    report.add_count("list_pods", made.latencies.len());
    report.add("list_size", mebibytes(u64::try_from(bytes)?), "MiB");
    add_load_figures(report, "list", &outcome, &meter)?;
    Ok(())
}

/// Creates an object, with retries if the server is busy.
pub(crate) async fn create(
    connection: Connection,
    collection: &str,
    object: kontiki_json::Value,
) -> Result<()> {
    create_from_json(connection, collection, object.to_vec().into()).await
}

/// The same for an object that is encoded already.
pub(crate) async fn create_from_json(
    mut connection: Connection,
    collection: &str,
    body: Bytes,
) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let content = Some(("application/json", body.clone()));
        let answer = connection.call(Method::POST, collection, content).await?;
        let wait = match answer.status {
            StatusCode::TOO_MANY_REQUESTS => true,
            // A new namespace has no service account yet.
            StatusCode::FORBIDDEN => answer.body.windows(15).any(|w| w == b"service account"),
            _ => false,
        };
        if !wait {
            answer.success()?;
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    anyhow::bail!("refused {ATTEMPTS_MAX} times")
}

/// Adds the figures of one part to the report.
pub(crate) fn add_load_figures(
    report: &mut Report,
    part: &str,
    outcome: &Outcome,
    meter: &Meter,
) -> Result<()> {
    report.add_count(&format!("{part}s"), outcome.latencies.len());
    if outcome.latencies.is_empty() && outcome.errors == 0 {
        return Ok(());
    }
    report.add(&format!("{part}_rate"), outcome.rate(), "/s");
    report.add_ms(&format!("{part}_p50"), outcome.latencies.percentile(50));
    report.add_ms(&format!("{part}_p99"), outcome.latencies.percentile(99));
    report.add_count(&format!("{part}_errors"), outcome.errors);
    if let Some(error) = &outcome.first_error {
        tracing::warn!("{part}: {} errors, the first: {error}", outcome.errors);
    }
    let cpu = meter.cpu_seconds()?;
    if cpu > 0.0 {
        let operations = u32::try_from(outcome.latencies.len().max(1))?;
        report.add(&format!("{part}_cpu"), cpu * 1e6 / f64::from(operations), "us/op");
    }
    Ok(())
}

/// Removes everything that was created.
async fn clean(clients: &Clients, args: &ApiArgs, run: &str) -> Result<()> {
    remove(clients, &format!("/api/v1/namespaces/{run}/pods"), args.pods, |i| format!("pod-{i}"))
        .await;
    let mut one = clients.one()?;
    one.call(Method::DELETE, &format!("/api/v1/namespaces/{run}"), None).await?.success()?;
    Ok(())
}

/// Deletes numbered objects without a grace period.
pub(crate) async fn remove(
    clients: &Clients,
    collection: &str,
    count: usize,
    name: impl Fn(usize) -> String + Sync,
) {
    let outcome = clients
        .run(count, |mut connection, i| {
            let uri = format!("{collection}/{}?gracePeriodSeconds=0", name(i));
            async move {
                connection.call(Method::DELETE, &uri, None).await?;
                Ok(())
            }
        })
        .await;
    if let Some(error) = outcome.first_error {
        tracing::warn!("cleaning up: {} errors, the first: {error}", outcome.errors);
    }
}
