//! Steady requests to a Deployment with one pod on each node, and little else: a light load, under
//! which the times of a fail-over can be measured.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use http::Method;
use kontiki_json::json;
use kontiki_lab::prober;
use tokio::time::{MissedTickBehavior, interval};

use super::{Client, NAMESPACE, Workload, apply, observers, probes, registers};
use crate::{
    history::{Api, Pod, Probe},
    testbed::{NODE_PORTS, Testbed},
};

/// The entry points of each node, with their ports and the milliseconds between two requests.
const PATHS: [(&str, u16, u64); 2] = [("NodePort", *NODE_PORTS.start(), 100), ("Ingress", 80, 250)];

pub(super) fn clients(
    testbed: &Arc<Testbed>,
    workload: &mut impl FnMut() -> Workload,
) -> Result<Vec<Client>> {
    // Wait until all nodes are ready, or the first ready node would get all pods.
    testbed.until("all nodes", || {
        let history = testbed.history();
        let nodes = &history.objects.last().context("nodes were not listed")?.nodes;
        let ready = nodes.iter().filter(|node| node.is_ready).count();
        ensure!(ready == testbed.nodes.len(), "{ready} nodes are ready");
        Ok(())
    })?;
    let nodes = testbed.nodes.len().to_string();
    apply(testbed, &include_str!("steady.yaml").replace("$NODES", &nodes))?;
    let mut all = Vec::new();
    for server in &testbed.servers {
        all.push(observers::member(workload(), server.clone()).boxed());
        all.push(registers::run(workload(), Api::Etcd, server.clone()).boxed());
    }
    for node in &testbed.nodes {
        all.extend(PATHS.map(|path| node_requests(testbed.clone(), node.clone(), path).boxed()));
    }
    Ok(all)
}

async fn node_requests(testbed: Arc<Testbed>, node: String, path: (&'static str, u16, u64)) {
    let (name, port, milliseconds) = path;
    let host = testbed.lab().host(&node).expect("nodes are hosts");
    let target = || SocketAddr::new(host.address(), port);
    requests(&testbed, format!("{name} of {node}"), target, milliseconds).await;
}

/// Sends requests on a fixed schedule, so that a hanging request does not hide later failures.
pub(super) async fn requests(
    testbed: &Testbed,
    path: String,
    target: impl Fn() -> SocketAddr,
    milliseconds: u64,
) {
    let options = prober::Options { timeout: probes::TIMEOUT, ..prober::Options::new(Vec::new()) };
    let mut ticks = interval(Duration::from_millis(milliseconds));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut pending = FuturesUnordered::new();
    loop {
        tokio::select! { biased;
            Some(probe) = pending.next() => {
                testbed.history().probes.entry(path.clone()).or_default().push(probe);
            }
            _ = ticks.tick() => {
                pending.push(request(testbed, target(), &options));
            }
        }
    }
}

async fn request(testbed: &Testbed, target: SocketAddr, options: &prober::Options) -> Probe {
    let began = testbed.now();
    let error = prober::probe(target, options).await.outcome.err();
    Probe { began, ended: testbed.now(), error }
}

/// Fails unless each node has one pod, which ensures that the next fault hits a pod. If a node has
/// two, one is deleted so that a later call can succeed.
pub(crate) fn spread(testbed: &Testbed) -> Result<()> {
    let objects = testbed.history().objects.last().cloned().context("pods were not listed")?;
    // Pods that a kubelet has evicted stay listed. They are not recorded as deleted by the suite,
    // which would excuse their eviction.
    for pod in objects.pods.iter().filter(|pod| pod.is_terminal && !pod.is_deleting) {
        testbed.runtime.block_on(request_deletion(testbed, &testbed.servers[0], pod))?;
    }
    if let Some(Pod { name, node, .. }) = objects.pods.iter().find(|pod| !pod.is_ready) {
        bail!("{name} on {node:?} is not ready or is terminating");
    }
    let mut pods: Vec<&Pod> = objects.ready("web").collect();
    ensure!(pods.len() == testbed.nodes.len(), "web has {} pods", pods.len());
    pods.sort_by_key(|pod| &pod.node);
    let Some(pair) = pods.windows(2).find(|pair| pair[0].node == pair[1].node) else {
        return Ok(());
    };
    testbed.runtime.block_on(delete_pod(testbed, &testbed.servers[0], pair[0]))?;
    bail!("{} has two pods", pair[0].node)
}

pub(super) async fn delete_pod(testbed: &Testbed, server: &str, pod: &Pod) -> Result<()> {
    // The pod is recorded first, because a request without a response may still delete it.
    testbed.history().deleted_pods.insert(pod.uid.clone());
    request_deletion(testbed, server, pod).await
}

async fn request_deletion(testbed: &Testbed, server: &str, pod: &Pod) -> Result<()> {
    let path = format!("{NAMESPACE}/pods/{}", pod.name);
    testbed.send(server, Method::DELETE, &path, &json!({})).await.map(drop)
}
