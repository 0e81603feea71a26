//! The `node` generator: what an agent adds to the start of a pod, and how much memory it needs.
//!
//! A server and an agent run on two hosts of a lab, so it needs root. Pods that the agent starts take
//! turns with pods that are started by bare calls of the same containerd ([`floor`]).

mod floor;
pub(crate) mod hosts;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_json::{Value, json};
use kontiki_lab::cluster::Cluster;
use tokio::time::{sleep, timeout};

use self::{floor::Floor, hosts::WORKER};
use crate::{
    connection::Connection,
    latency::Latencies,
    process::{Meter, Process},
    report::Report,
    schedule::seconds,
    watch::Watch,
};

const IMAGE: &str = "kontiki.dev/demo-web:v1";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The longest wait for the next pod to start or end.
const STEP_MAX: Duration = Duration::from_secs(300);
/// Lets the removal of one pod end before the next one is timed.
const PAUSE: Duration = Duration::from_millis(200);
/// How often the node is scraped while it is full.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

/// The binary, and numbers of pods and seconds.
#[derive(Clone, Debug, clap::Args)]
pub struct NodeArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    pub kontiki: PathBuf,
    /// Pod starts that are timed, each way
    #[arg(long, default_value_t = 50)]
    pub starts: usize,
    /// Pods of the full node
    #[arg(long, default_value_t = 200)]
    pub pods: usize,
    /// How long the empty and the full node run before their memory is read
    #[arg(long, default_value = "60", value_parser = seconds)]
    pub idle: Duration,
}

/// Starts a server and an agent, and measures the agent.
pub async fn run(args: &NodeArgs, tasks: &Tasks) -> Result<Report> {
    let cluster = hosts::start(args)?;
    let mut connection = hosts::connect(&cluster, tasks).await?;
    let pid = cluster.daemon(WORKER).context("the agent was not started")?.pid;
    let agent = Process { name: "agent".to_owned(), pid };
    let mut report = Report::new("node");
    add_usage(&mut report, "idle", &agent, sleep(args.idle)).await?;

    let watch = Watch::open(&mut connection, PODS, "0").await?;
    let mut pods = Pods { connection, watch };
    add_starts(&mut report, &cluster, &mut pods, args.starts).await?;

    report.add_count("pods", args.pods);
    report.add_ms("all_ready", pods.fill(args.pods).await?);
    add_usage(&mut report, "full", &agent, sleep(args.idle)).await?;
    add_usage(&mut report, "scraped", &agent, scrape(&mut pods.connection, args.idle)).await??;
    report.add("peak_rss", megabytes(agent.usage()?.peak_rss), "MB");
    Ok(report)
}

/// Adds the CPU time of the agent during a phase, and its memory at the end.
async fn add_usage<T>(
    report: &mut Report,
    name: &str,
    agent: &Process,
    phase: impl Future<Output = T>,
) -> Result<T> {
    let (meter, started) = (Meter::start(std::slice::from_ref(agent))?, Instant::now());
    let outcome = phase.await;
    let share = meter.cpu_seconds()? / started.elapsed().as_secs_f64();
    let (rss, anonymous) = agent.exact_memory()?;
    report.add(&format!("{name}_rss"), megabytes(rss), "MB");
    report.add(&format!("{name}_anonymous"), megabytes(anonymous), "MB");
    report.add(&format!("{name}_cpu"), share * 1e3, "ms/s");
    Ok(outcome)
}

#[expect(clippy::cast_precision_loss, reason = "memory is far below 2^52 bytes")]
fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

async fn add_starts(
    report: &mut Report,
    cluster: &Cluster,
    pods: &mut Pods,
    starts: usize,
) -> Result<()> {
    let mut floor = Floor::connect(cluster).await?;
    // The first container of an image unpacks it.
    pods.start_and_remove("first").await?;
    let (mut bare, mut whole) = (Latencies::default(), Latencies::default());
    let mut outside = Latencies::default();
    for number in 0..starts {
        sleep(PAUSE).await;
        bare.record(Box::pin(floor.start_and_remove(&format!("bare-{number}"))).await?);
        let before = time_in_runtime(&mut pods.connection).await?;
        sleep(PAUSE).await;
        let took = pods.start_and_remove(&format!("timed-{number}")).await?;
        whole.record(took);
        let inside = time_in_runtime(&mut pods.connection).await?.saturating_sub(before);
        outside.record(took.saturating_sub(inside));
    }
    report.add_ms("outside_runtime_p50", outside.percentile(50));
    for percent in [50, 90] {
        let (bare, whole) = (bare.percentile(percent), whole.percentile(percent));
        report.add_ms(&format!("floor_p{percent}"), bare);
        report.add_ms(&format!("start_p{percent}"), whole);
        let over = (whole.as_secs_f64() - bare.as_secs_f64()) * 1e3;
        report.add(&format!("over_floor_p{percent}"), over, "ms");
    }
    Ok(())
}

/// How long the agent has waited for the three calls of the floor, by its metrics.
async fn time_in_runtime(connection: &mut Connection) -> Result<Duration> {
    let path = format!("/api/v1/nodes/{WORKER}/proxy/metrics");
    let answer = connection.call(Method::GET, &path, None).await?.success()?;
    let text = String::from_utf8_lossy(&answer.body);
    let seconds = ["run_podsandbox", "create_container", "start_container"].map(|call| {
        let series =
            format!("kubelet_runtime_operations_duration_seconds_sum{{operation_type={call:?}}} ");
        text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
    });
    Ok(Duration::try_from_secs_f64(seconds.into_iter().flatten().fold(0.0, |a, b| a + b))?)
}

/// Reads the node's metrics for some time, as monitoring does.
async fn scrape(connection: &mut Connection, duration: Duration) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < duration {
        for path in ["metrics", "metrics/cadvisor", "metrics/probes", "metrics/resource"] {
            connection.drain(&format!("/api/v1/nodes/{WORKER}/proxy/{path}")).await?;
        }
        sleep(SCRAPE_INTERVAL.min(duration)).await;
    }
    Ok(())
}

/// Creates pods and watches them.
struct Pods {
    connection: Connection,
    watch: Watch,
}

impl Pods {
    /// The time from the request that creates a pod until a watch shows it ready.
    async fn start_and_remove(&mut self, name: &str) -> Result<Duration> {
        let started = Instant::now();
        self.connection.create(PODS, &pod(name)).await?.success()?;
        let ready = self.until(|event| ready_pod(event) == Some(name)).await?;
        self.connection.call(Method::DELETE, &format!("{PODS}/{name}"), None).await?.success()?;
        self.until(|event| event["type"] == "DELETED").await?;
        Ok(ready - started)
    }

    /// Creates pods with a readiness probe. Returns the time until all are ready.
    async fn fill(&mut self, count: usize) -> Result<Duration> {
        let started = Instant::now();
        for number in 0..count {
            let mut pod = pod(&format!("web-{number}"));
            pod["spec"]["containers"][0]["readinessProbe"] =
                json!({ "httpGet": { "path": "/readyz", "port": 8080 } });
            self.connection.create(PODS, &pod).await?.success()?;
        }
        let mut ready = std::collections::BTreeSet::new();
        while ready.len() < count {
            self.until(|event| ready_pod(event).is_some_and(|name| ready.insert(name.to_owned())))
                .await?;
        }
        Ok(started.elapsed())
    }

    /// When the next event arrived that is wanted.
    async fn until(&mut self, mut is_wanted: impl FnMut(&Value) -> bool) -> Result<Instant> {
        let waiting = async {
            loop {
                let (at, event) = self.watch.next_json().await?.context("the watch has ended")?;
                if is_wanted(&event) {
                    return Ok(at);
                }
            }
        };
        let outcome = timeout(STEP_MAX, waiting).await;
        outcome.with_context(|| format!("no pod started or ended in {STEP_MAX:?}"))?
    }
}

/// A pod on the worker. Admission adds the volume with its service account's token.
fn pod(name: &str) -> Value {
    let env = json!([{ "name": "DRAIN_SECONDS", "value": "0" }]);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": { "nodeName": WORKER, "containers": [{ "name": "web", "image": IMAGE, "env": env }] },
    })
}

/// The name of an event's pod, if it is ready.
fn ready_pod(event: &Value) -> Option<&str> {
    let pod = &event["object"];
    pod["metadata"]["name"].as_str().filter(|_| hosts::is_ready(pod))
}
