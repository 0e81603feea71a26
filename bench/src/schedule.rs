//! The `schedule` generator: pods to schedule, and nodes that exist only as objects.
//!
//! Pods are created as fast as the clients can, or before there are nodes (`--backlog`), so that
//! the scheduler alone is measured. The result is the time until every pod is bound, as seen by a
//! watch.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_json::Value;
use tokio::sync::Mutex;

use crate::{
    api::{add_load_figures, create_from_json, remove},
    connection::Connection,
    latency::Latencies,
    load::{Clients, Outcome},
    nodes::Nodes,
    objects,
    process::{Meter, Process},
    report::Report,
    target::Target,
    watch::Watch,
};

/// Without progress for this long the run has failed.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Numbers of nodes, pods and clients.
#[derive(Clone, Debug, clap::Args)]
pub struct ScheduleArgs {
    /// Nodes
    #[arg(long, default_value_t = 500)]
    pub nodes: usize,
    /// Pods
    #[arg(long, default_value_t = 5_000)]
    pub pods: usize,
    /// Clients that create them
    #[arg(long, default_value_t = 32)]
    pub clients: usize,
    /// Constraints of the pods
    #[arg(long, value_enum, default_value = "plain")]
    pub shape: Shape,
    /// Create all pods before the first node, so that only scheduling is measured
    #[arg(long)]
    pub backlog: bool,
    /// `schedulerName` of the pods
    #[arg(long, default_value = "default-scheduler")]
    pub scheduler: String,
    /// Time between two heartbeats of a node
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub heartbeat: Duration,
    /// Process whose CPU time and memory are read, NAME=PID; repeatable
    #[arg(long = "pid", value_name = "NAME=PID")]
    pub pids: Vec<Process>,
}

/// Scheduling constraints of the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Shape {
    /// CPU and memory.
    Plain,
    /// Topology spread over zones, `DoNotSchedule`.
    Spread,
    /// Anti-affinity on nodes within a group.
    AntiAffinity,
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).map_err(|_| format!("{text:?} is no number of seconds"))
}

/// Runs it in a namespace of its own and removes everything.
pub async fn run(target: &Target, args: &ScheduleArgs, run: &str, tasks: &Tasks) -> Result<Report> {
    let clients = Clients::connect(target, args.clients, tasks).await?;
    let mut one = clients.one()?;
    one.create("/api/v1/namespaces", &objects::namespace(run)).await?.success()?;
    let nodes = Nodes::new(target.client()?, run, args.nodes, objects::POD_CAPACITY);
    let background = tasks.child();
    let measured = measure(target, args, run, &clients, &nodes, &background).await;
    background.stop().await;
    let pods = format!("/api/v1/namespaces/{run}/pods");
    remove(&clients, &pods, args.pods, pod_name).await;
    nodes.remove().await;
    one.call(Method::DELETE, &format!("/api/v1/namespaces/{run}"), None).await?;
    measured
}

fn pod_name(index: usize) -> String {
    format!("group{:03}-{index}", index / 100)
}

fn pod(run: &str, index: usize, args: &ScheduleArgs) -> Bytes {
    let mut object = objects::pod(run, &pod_name(index), &args.scheduler, "100m", "128Mi");
    shape(&mut object, args.shape);
    object.to_vec().into()
}

async fn measure(
    target: &Target,
    args: &ScheduleArgs,
    run: &str,
    clients: &Clients,
    nodes: &Nodes,
    tasks: &Tasks,
) -> Result<Report> {
    let pods = format!("/api/v1/namespaces/{run}/pods");
    let mut report = Report::new("schedule");
    report.add_count("nodes", args.nodes);
    let mut connection = Connection::open(target.server(0), &target.tls, tasks).await?;
    let list = connection.call(Method::GET, &format!("{pods}?limit=1"), None).await?;
    let list = list.success()?.json()?;
    let from = list["metadata"]["resourceVersion"].as_str().context("a list has a version")?;
    let watch = Watch::open(&mut connection, &pods, from).await?;
    if !args.backlog {
        nodes.add().await?;
    }
    nodes.renew_leases(args.heartbeat, tasks);
    if !args.backlog {
        nodes.until_untainted().await?;
    }

    // Before the clock starts: the generator shares its cores with the server.
    let bodies: Vec<Bytes> = (0..args.pods).map(|index| pod(run, index, args)).collect();
    let (start, meter) = (Instant::now(), Meter::start(&args.pids)?);
    let created: Mutex<HashMap<String, Instant>> = Mutex::default();
    let creating = clients.run(args.pods, |connection, i| {
        let (created, pods, body) = (&created, &pods, bodies[i].clone());
        async move {
            let start = Instant::now();
            create_from_json(connection, pods, body).await?;
            created.lock().await.insert(pod_name(i), start);
            Ok(())
        }
    });
    // The watch is read from the start: servers close watches that fall behind.
    let watching = until_bound(watch, args.pods);
    let making = async {
        let made = creating.await;
        add_load_figures(&mut report, "create", &made, &meter)?;
        let began = Instant::now();
        let meter = Meter::start(&args.pids)?;
        if args.backlog {
            nodes.add().await?;
        }
        Ok::<_, anyhow::Error>((began, meter))
    };
    let (made, bound) = tokio::join!(making, watching);
    let ((began, backlog_meter), bound) = (made?, bound?);
    let meter = if args.backlog { backlog_meter } else { meter };
    report.add("schedule_cpu", meter.cpu_seconds()?, "s");
    drop(connection);
    let created = created.lock().await;
    let began = if args.backlog { began } else { start };
    add_figures(&mut report, &bound, &created, began, args.backlog);
    Ok(report)
}

fn add_figures(
    report: &mut Report,
    bound: &HashMap<String, (Instant, String)>,
    created: &HashMap<String, Instant>,
    began: Instant,
    backlog: bool,
) {
    let last = bound.values().map(|(when, _)| *when).max().unwrap_or(began);
    let mut latencies = Latencies::default();
    let mut per_node: HashMap<&str, usize> = HashMap::new();
    for (name, (when, node)) in bound {
        let start = if backlog { Some(&began) } else { created.get(name) };
        if let Some(start) = start {
            latencies.record(when.saturating_duration_since(*start));
        }
        *per_node.entry(node).or_default() += 1;
    }
    let outcome = Outcome { latencies, elapsed: last - began, ..Outcome::default() };
    report.add_count("scheduled", bound.len());
    report.add("scheduled_pod_rate", outcome.rate(), "/s");
    report.add_ms("scheduled_p50", outcome.latencies.percentile(50));
    report.add_ms("scheduled_p99", outcome.latencies.percentile(99));
    report.add_count("fullest_node_pods", per_node.values().copied().max().unwrap_or_default());
}

/// Waits until so many pods name their node: when each did, and which.
async fn until_bound(mut watch: Watch, pods: usize) -> Result<HashMap<String, (Instant, String)>> {
    let mut bound: HashMap<String, (Instant, String)> = HashMap::with_capacity(pods);
    while bound.len() < pods {
        let next = tokio::time::timeout(STALL_MAX, watch.next_fields(["name", "nodeName"]));
        let Ok(event) = next.await else {
            bail!("no pod was scheduled for {STALL_MAX:?}: {} of {pods} are", bound.len())
        };
        let Some((when, event)) = event? else { bail!("the watch ended at {}", bound.len()) };
        if let [Some(name), Some(node)] = event {
            bound.entry(name).or_insert((when, node));
        }
    }
    Ok(bound)
}

fn shape(pod: &mut Value, shape: Shape) {
    let selector =
        kontiki_json::json!({ "matchLabels": { "app": pod["metadata"]["labels"]["app"] } });
    match shape {
        Shape::Plain => {}
        Shape::Spread => {
            pod["spec"]["topologySpreadConstraints"] = kontiki_json::json!([{
                "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
                "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector,
            }]);
        }
        Shape::AntiAffinity => {
            pod["spec"]["affinity"]["podAntiAffinity"] = kontiki_json::json!({
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    { "topologyKey": "kubernetes.io/hostname", "labelSelector": selector },
                ],
            });
        }
    }
}
