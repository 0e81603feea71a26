//! Observes the leader during the load, from the viewpoints of other clients, the cluster and the
//! kernel.

use std::{fs, time::Duration};

use anyhow::{Context, Error, Result};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_lab::{
    cluster::Cluster,
    view::{View, is_node_ready},
};
use tokio::time::{Instant, sleep, timeout};

use super::{DURATION, SERVERS, clients::Site};
use crate::{latency::Latencies, process::Process};

const INTERVAL: Duration = Duration::from_millis(200);
const DROPPED: &str = "kontiki_ingress_dropped_connections_total ";

#[derive(Clone, Copy, Default)]
pub(super) struct Resources {
    pub(super) files: usize,
    /// Anonymous resident memory in bytes, which excludes the kernel's socket buffers.
    pub(super) memory: u64,
}

#[derive(Default)]
pub(super) struct Observations {
    pub(super) latencies: Latencies,
    pub(super) handshake_max: Duration,
    pub(super) failures: Vec<Error>,
    /// The peak usage of the process, minus its usage before the crowd arrived.
    pub(super) added: Resources,
    pub(super) stayed_ready: bool,
    /// The connections that the proxy has dropped to stay within its budget.
    pub(super) dropped: usize,
}

impl Resources {
    pub(super) fn read(process: &Process) -> Result<Resources> {
        let memory = process.usage()?.anonymous;
        Ok(Resources { files: fs::read_dir(format!("/proc/{}/fd", process.pid))?.count(), memory })
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    site: &Site,
    process: &Process,
    idle: Resources,
) -> Result<Observations> {
    let tasks = Tasks::new();
    let view = View::start(&cluster.client(&SERVERS)?, &tasks);
    let unready = view.until("a node is not ready", Instant::now(), DURATION, |view| {
        view.nodes.list().into_iter().find(|node| !is_node_ready(node))
    });
    let (unready, seen) = tokio::join!(unready, sample(site, process, idle));
    let stayed_ready = unready.is_err() && view.nodes.len() == SERVERS.len();
    tasks.stop().await;
    let dropped =
        timeout(DURATION, dropped(cluster, &process.name)).await.context("no metrics")??;
    Ok(Observations { stayed_ready, dropped, ..seen? })
}

async fn sample(site: &Site, process: &Process, idle: Resources) -> Result<Observations> {
    let mut seen = Observations::default();
    let start = Instant::now();
    while start.elapsed() < DURATION {
        let sent = Instant::now();
        match site.request().await {
            Ok(handshake) => seen.handshake_max = seen.handshake_max.max(handshake),
            Err(error) => seen.failures.push(error),
        }
        seen.latencies.record(sent.elapsed());
        let now = Resources::read(process)?;
        seen.added.files = seen.added.files.max(now.files.saturating_sub(idle.files));
        seen.added.memory = seen.added.memory.max(now.memory.saturating_sub(idle.memory));
        sleep(INTERVAL).await;
    }
    Ok(seen)
}

async fn dropped(cluster: &Cluster, node: &str) -> Result<usize> {
    let path = format!("/api/v1/nodes/{node}/proxy/metrics");
    let metrics = cluster.client(&SERVERS)?.call(Method::GET, &path, None).await?.body;
    let count = str::from_utf8(&metrics)?.lines().find_map(|line| line.strip_prefix(DROPPED));
    Ok(count.with_context(|| format!("the metrics lack {DROPPED}"))?.parse()?)
}
