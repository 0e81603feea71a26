//! `kontiki-bench`: load generators for any Kubernetes API server and any store that speaks etcd's
//! API.

use std::{process::ExitCode, time::SystemTime};

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};
use kontiki_base::{
    tasks::Tasks,
    telemetry::{self, LogFormat},
};
use kontiki_bench::{
    addresses::{self, AddressArgs},
    admission::{self, AdmissionArgs},
    api::{
        self, ApiArgs, peer,
        servers::{self, ServerArgs},
    },
    cluster::{self, ClusterArgs},
    crowd::{self, CrowdArgs},
    custom::{self, CustomArgs},
    envtest::{self, EnvtestArgs},
    failover::{self, FailoverArgs},
    idle::{self, IdleArgs},
    ingress::{self, IngressArgs},
    node::{self, NodeArgs},
    page::{self, PageArgs},
    schedule::{self, ScheduleArgs},
    scrape::{self, ScrapeArgs},
    sizing::{self, SizingArgs},
    store::{self, StoreVerb},
    target::{Target, TargetArgs},
    tunnels::{self, TunnelArgs},
    volumes::{self, VolumeArgs},
    workloads::{self, WorkloadArgs},
};
use tokio::signal::unix::{SignalKind, signal};

/// Load generators that speak only public protocols. A table goes to stderr, one line of JSON
/// to stdout.
#[derive(Parser)]
#[command(name = "kontiki-bench", version)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// How long addresses of Services and of the API are silent when they move; needs root
    Addresses(AddressArgs),
    /// What a policy, and a webhook for other kinds, add to a create
    Admission {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: AdmissionArgs,
    },
    /// Creates, gets, lists and watches against an API server
    Api {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        servers: ServerArgs,
        #[command(flatten)]
        args: ApiArgs,
    },
    /// Servers with thousands of hollow agents and their pods, under changes; needs root
    Cluster(ClusterArgs),
    /// A leader whose Ingress has 50,000 silent, slow and non-reading clients; needs root
    Crowd(CrowdArgs),
    /// What custom resources cost compared with pods, and what 1,000 definitions cost
    Custom {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: CustomArgs,
    },
    /// The start under envtest, and times and results of Go suites, next to etcd and kube-apiserver
    Envtest(EnvtestArgs),
    /// How long clients of the API cannot write after the leader has lost power; needs root
    Failover(FailoverArgs),
    /// What a cluster without pods writes to the device of a server; needs root
    Idle(IdleArgs),
    /// Requests per second, latency and memory of the Ingress compared with nginx and Traefik
    Ingress(IngressArgs),
    /// What an agent adds to the start of a pod, and its memory; needs root
    Node {
        #[command(flatten)]
        args: NodeArgs,
    },
    /// Measures the figures of docs/benchmarks.md, and writes them there; needs root
    Page(PageArgs),
    /// Pods per second that a scheduler places on nodes without machines
    Schedule {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: ScheduleArgs,
    },
    /// Time, CPU and memory that Prometheus' scrapes cost a server with many pods
    Scrape {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: ScrapeArgs,
    },
    /// What the hosts of a small cluster need, and the least memory that is enough; needs root
    Sizing(SizingArgs),
    /// Puts, reads, watches and transactions against stores that speak etcd's API
    Store {
        #[command(subcommand)]
        verb: StoreVerb,
    },
    /// Memory and CPU that idle tunnels of agents cost a server
    Tunnels {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: TunnelArgs,
    },
    /// Pauses, uploads and memory of snapshots, moves and backups of 1 GiB; needs root
    Volumes(VolumeArgs),
    /// Time and CPU that controllers need for the pods of workloads, on nodes without machines
    Workloads {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        args: WorkloadArgs,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let outcome = match telemetry::init("warn", LogFormat::Text) {
        Ok(()) => start(arguments.verb),
        Err(error) => Err(anyhow::Error::msg(error)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start(verb: Verb) -> Result<()> {
    // The store's generator does with one thread, so that the servers have the others.
    let mut runtime = match verb {
        Verb::Store { .. } => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    runtime.enable_all().build()?.block_on(async {
        // Processes that the generator has started are killed with it, also after a signal.
        tokio::select! { biased;
            outcome = Box::pin(run(verb)) => outcome,
            signal = stopped() => bail!("stopped by {}", signal?),
        }
    })
}

async fn stopped() -> Result<&'static str> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! { biased;
        interrupted = tokio::signal::ctrl_c() => interrupted.map(|()| "SIGINT").map_err(Into::into),
        _ = terminated.recv() => Ok("SIGTERM"),
    }
}

async fn run(verb: Verb) -> Result<()> {
    let tasks = Tasks::new();
    let seconds = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
    let name = format!("bench-{seconds:x}");
    // Connections end with the process.
    match verb {
        Verb::Addresses(args) => addresses::run(&args).await,
        Verb::Admission { target, args } => {
            admission::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
        Verb::Api { target, servers, args } => match (servers.kontiki.clone(), &servers.peer) {
            (Some(program), Some(folder)) => peer::run(program, folder, &args, &tasks).await,
            (Some(program), None) => servers::run(program, &servers, &args, &name, &tasks).await,
            (None, _) => api::run(&Target::new(&target)?, &args, &name, &tasks).await?.print(),
        },
        Verb::Custom { target, args } => {
            custom::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
        Verb::Cluster(args) => cluster::run(args).await,
        Verb::Crowd(args) => crowd::run(args).await,
        Verb::Envtest(args) => envtest::run(&args).await,
        Verb::Failover(args) => failover::run(args).await,
        Verb::Idle(args) => idle::run(&args).await,
        Verb::Ingress(args) => ingress::run(&args).await,
        Verb::Node { args } => node::run(&args, &tasks).await?.print(),
        Verb::Page(args) => page::run(&args, &tasks).await,
        Verb::Schedule { target, args } => {
            schedule::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
        Verb::Scrape { target, args } => {
            scrape::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
        Verb::Sizing(args) => sizing::run(args).await,
        Verb::Store { verb } => store::run(&verb, &tasks).await,
        Verb::Tunnels { target, args } => {
            tunnels::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
        Verb::Volumes(args) => volumes::run(&args).await,
        Verb::Workloads { target, args } => {
            workloads::run(&Target::new(&target)?, &args, &name, &tasks).await?.print()
        }
    }
}
