//! The `cluster` benchmark: lab servers with hollow agents and one real agent, under pod churn.

mod changes;
mod figures;
mod lone_change;
mod overload;
mod restart;
mod workload;
mod writes;

use std::{
    io::Write,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_api::{k8s_openapi::api::core::v1::Node, taints::is_unreachable};
use kontiki_base::{CancellationToken, tasks::Tasks};
use kontiki_client::{Client, Informer, ListOptions, ObjectKey, Store};
use kontiki_lab::{
    Daemon,
    cluster::Cluster,
    preload::{self, Setting},
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};

use self::{changes::Changes, figures::Figures, workload::Workload};
use crate::{nodes::is_ready, report::Report};

/// The lab hosts that run the real agent and the hollow agents.
const REAL: &str = "w1";
const HOLLOW: &str = "w2";
const STEP_MAX: Duration = Duration::from_mins(20);
/// The time after the leader's loss whose latencies are reported apart.
const AFTERMATH: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    kontiki: PathBuf,
    /// Hollow agents
    #[arg(long, default_value_t = 500)]
    nodes: usize,
    /// Pods, with a Service for each 75 and a NetworkPolicy for each 750 [default: 30 for each node]
    #[arg(long)]
    pods: Option<usize>,
    /// Servers
    #[arg(long, default_value_t = 1)]
    servers: usize,
    /// Pods behind Services and policies that are replaced in a second
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// How long pods are replaced
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Power the leader off after half of that time
    #[arg(long)]
    kill_leader: bool,
    /// Services that get an address of a pool
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=50))]
    addresses: u8,
    /// Find the highest sustained rate from --rate upwards, and make three times as many changes
    #[arg(long, conflicts_with = "kill_leader")]
    overload: bool,
    /// The CPU that each server gets while pods are replaced
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u16).range(5..))]
    server_cpu: Option<u16>,
    /// Stop all servers for two thirds of the time while pods are replaced
    #[arg(long)]
    stop_and_go: bool,
    /// Delay each fsync of the servers while pods are replaced
    #[arg(long, value_name = "MILLISECONDS")]
    fsync_delay: Option<u16>,
    /// Make nodes that are only objects, and measure the cost of pods and a restart of the server
    #[arg(long, conflicts_with_all = ["servers", "rate", "seconds", "kill_leader", "addresses", "overload", "server_cpu", "stop_and_go", "fsync_delay"])]
    no_agents: bool,
    /// Keep the hosts' disks with their logs, in /var/tmp
    #[arg(long)]
    keep: bool,
}

impl ClusterArgs {
    fn pods(&self) -> usize {
        self.pods.unwrap_or(30 * self.nodes)
    }
}

pub async fn run(args: ClusterArgs) -> Result<()> {
    ensure!(!args.kill_leader || args.servers >= 3, "--kill-leader needs --servers 3 or more");
    ensure!(
        (2..=100 * args.nodes).contains(&args.pods()),
        "--pods must be from 2 to 100 times --nodes"
    );
    let stop = CancellationToken::new();
    let _stops_after_a_signal = stop.clone().drop_guard();
    spawn_blocking(move || {
        let cluster = start(&args)?;
        cluster.run(async |cluster| {
            let measuring = Box::pin(async {
                if args.no_agents {
                    restart::measure(cluster, &args).await
                } else {
                    measure(cluster, &args).await
                }
            });
            stop.run_until_cancelled(measuring).await.context("stopped")??.print()
        })
    })
    .await?
}

fn start(args: &ClusterArgs) -> Result<Cluster> {
    let mut flags = vec!["--cluster-cidr=10.128.0.0/10"];
    // Nothing renews the Leases of nodes without agents.
    flags.extend(args.no_agents.then_some("--node-monitor-grace-period=1h"));
    flags.extend((args.addresses > 0).then_some("--load-balancer-pool=10.99.0.200-10.99.0.249"));
    let builder = Cluster::builder()
        .binary(std::path::absolute(&args.kontiki)?)
        .servers(args.servers)
        .workers(2);
    let cluster = builder.server_flags(&flags).keep_disks(args.keep).build()?;
    if args.fsync_delay.is_some() {
        cluster.servers().iter().try_for_each(|server| cluster.preload(server))?;
    }
    cluster.start_first_server()?;
    for server in &cluster.servers()[1..] {
        cluster.join(server, &cluster.create_token(server)?)?;
    }
    cluster.eventually_blocking("all servers vote", STEP_MAX, || cluster.check_voters())?;
    Ok(cluster)
}

async fn measure(cluster: &Cluster, args: &ClusterArgs) -> Result<Report> {
    let tasks = Tasks::new();
    let mut report = Report::new("cluster");
    // A client of several servers leaves a slow one, which would add load of its own.
    let used_servers = if args.overload { 1 } else { args.servers };
    let servers = cluster.servers().iter().rev().take(used_servers).map(String::as_str);
    let client = cluster.client(&Vec::from_iter(servers))?;
    let nodes = Informer::start::<Node>(client.clone(), ListOptions::default(), &tasks);
    let marked = Arc::new(Mutex::new(0));
    let count = marked.clone();
    nodes.on_change(move |change| {
        let is_up = |node: &Option<Arc<Node>>| {
            node.as_ref().is_some_and(|node| is_ready(node) && !is_unreachable(node))
        };
        *count.lock() += usize::from(is_up(&change.old) && !is_up(&change.new));
    });
    let hollow = fill(cluster, args, &client, &nodes, &mut report).await?;
    let changes = Changes::follow(&client, &tasks).await;
    // Wait for the work left over from the start, such as the first pod status reports. It takes
    // longer with more nodes.
    sleep(Duration::from_millis(10 * args.nodes as u64)).await;
    report.add_count("nodes_marked_during_start", std::mem::take(&mut *marked.lock()));

    slow_servers_down(cluster, args)?;
    let first_revision = client.read_index().await?;
    tokio::select! { biased;
        outcome = Box::pin(replace_pods(cluster, args, &changes, &hollow, &mut report)) => outcome?,
        _ = changes.show_progress() => {}
        _ = overload::stop_and_go(cluster), if args.stop_and_go => {}
    }
    let revisions = client.read_index().await? - first_revision;
    report.add("revisions_per_change", revisions as f64 / changes.count() as f64, "");
    report.add("feed_for_lone_change", lone_change::bytes(&client, args.nodes).await?, "bytes");
    report.add_count("nodes_marked", *marked.lock());

    let started = Instant::now();
    cluster.lab().power_off(REAL)?;
    let is_lost =
        async || nodes.get(&ObjectKey::new("", REAL)).is_some_and(|node| is_unreachable(&node));
    cluster.eventually("the lost node is marked", STEP_MAX, is_lost).await?;
    report.add("lost_node_marked", started.elapsed().as_secs_f64(), "s");
    Ok(report)
}

fn slow_servers_down(cluster: &Cluster, args: &ClusterArgs) -> Result<()> {
    for server in cluster.servers() {
        if let Some(percent) = args.server_cpu {
            cluster.limit_cpu(server, f64::from(percent) / 100.0)?;
        }
        if let Some(delay) = args.fsync_delay {
            preload::set(
                cluster.lab().host(server)?,
                Setting::FsyncDelayMilliseconds,
                delay.into(),
            )?;
        }
    }
    Ok(())
}

async fn replace_pods(
    cluster: &Cluster,
    args: &ClusterArgs,
    changes: &Changes,
    hollow: &[Daemon],
    report: &mut Report,
) -> Result<()> {
    say("replacing pods");
    let mut rate = f64::from(args.rate);
    if args.overload {
        rate = overload::find_rate(changes, rate, report).await?;
    }
    let leader = args.kill_leader.then(|| leader(cluster)).transpose()?;
    let mut figures = Figures::start(cluster, leader.as_deref(), hollow).await?;
    let earlier_changes = changes.count();
    let duration = Duration::from_secs(args.seconds.into());
    let changing = async {
        if args.overload {
            overload::exceed(changes, rate, duration, report).await;
            return Ok(());
        }
        let killing = async {
            let Some(leader) = &leader else { return Ok(()) };
            sleep(duration / 2).await;
            changes.take_period().report("_before_kill", report);
            let aftermath = sleep(AFTERMATH);
            report.add_ms("write_after_kill", changes::kill(cluster, leader).await?);
            aftermath.await;
            changes.take_period().report("_at_kill", report);
            anyhow::Ok(())
        };
        tokio::join!(changes.make(rate, duration), killing).1
    };
    tokio::try_join!(changing, figures.sample(duration))?;
    changes.report(report).await;
    if !args.overload {
        changes.take_period().report("", report);
    }
    figures.report(changes.count() - earlier_changes, report).await
}

/// Starts the agents and the workload. Returns the processes of the hollow agents.
async fn fill(
    cluster: &Cluster,
    args: &ClusterArgs,
    client: &Client,
    nodes: &Store<Node>,
    report: &mut Report,
) -> Result<Vec<Daemon>> {
    say("joining nodes");
    let started = Instant::now();
    let hollow = cluster.start_hollow_agents(HOLLOW, args.nodes)?;
    let has_ended = || hollow.iter().any(|process| process.exit_status().is_some());
    let are_ready = |count| nodes.len() == count && nodes.list().iter().all(|node| is_ready(node));
    cluster
        .eventually("all nodes are ready", STEP_MAX, async || has_ended() || are_ready(args.nodes))
        .await?;
    ensure!(
        !has_ended(),
        "hollow agents have ended: {}",
        cluster.lab().host(HOLLOW)?.log_tail("hollow")
    );
    report.add_count("nodes", args.nodes);
    report.add("nodes_joined", started.elapsed().as_secs_f64(), "s");
    say("starting pods");
    let workload = Workload::new(client, args.pods());
    workload.create(args.addresses.into(), report).await?;
    say("joining the real agent");
    cluster.add_flags(REAL, &["--register-with-taints=real=true:NoSchedule"]);
    cluster.join(REAL, &cluster.create_token(REAL)?)?;
    cluster
        .eventually("the real node is ready", STEP_MAX, async || are_ready(args.nodes + 1))
        .await?;
    workload.run_real_pod(REAL).await?;
    Ok(hollow)
}

pub(crate) fn leader(cluster: &Cluster) -> Result<String> {
    let list = cluster.members()?;
    let leader = list["members"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|member| member["id"] == list["leader"]);
    Ok(leader
        .and_then(|member| member["name"].as_str())
        .with_context(|| format!("no leader: {list}"))?
        .to_owned())
}

/// Prints a progress message, because a run takes up to an hour.
fn say(step: &str) {
    let _ = writeln!(std::io::stderr(), "{step}");
}
