//! Rolls out the app that gets the requests, again and again. The app exits at once on SIGTERM, and
//! no failed request is excused.

use std::{net::SocketAddr, thread, time::Duration};

use anyhow::{Result, ensure};
use kontiki_api::{Object, k8s_openapi::api::apps::v1::Deployment};
use kontiki_json::json;
use kontiki_lab::{
    prober::{Options, Prober},
    view::is_rolled_out,
};
use rand::{SeedableRng, rngs::StdRng};

use super::{Fault, Injection, Scope, WORKERS, disk_frozen, pause, peer_port_cut};
use crate::{
    history::{Effect, Probe, Workloads},
    testbed::{
        NODE_PORTS, Testbed,
        preload::{self, Setting},
    },
};

pub(super) const FAULT: Fault = Fault {
    name: "rollouts",
    description: "fifty rollouts, while slow requests enter the cluster at these workers",
    scope: Scope::Cluster,
    targets: WORKERS,
    effects: &[Effect::PodsReplaced],
    inject,
};

pub(super) const WITH_LAG: Fault = Fault {
    name: "rollouts-with-lag",
    description: "the same, while each change of these workers' rules takes half a second",
    inject: inject_with_lag,
    ..FAULT
};

pub(super) const WITH_FAILING_SERVERS: Fault = Fault {
    name: "rollouts-with-failing-servers",
    description: "pods end just after a server has lost its peers or its disk, or hangs",
    effects: &[Effect::PodsReplaced, Effect::NoQuorum, Effect::Exits],
    inject: inject_with_failing_servers,
    ..FAULT
};

const ROLLOUTS: usize = 50;
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/chaos/deployments/web";

fn inject_with_lag(fault: &mut Injection<'_>) -> Result<()> {
    fault
        .each(|testbed, host| preload::set(testbed, host, Setting::RulesDelayMilliseconds, 500))?;
    inject(fault)?;
    fault.each(|testbed, host| preload::set(testbed, host, Setting::RulesDelayMilliseconds, 0))
}

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let testbed = fault.testbed;
    fault.details.push(format!("{ROLLOUTS} rollouts"));
    // Every second rollout has a single replica, so that a proxy which misses the replacement pod
    // has no other endpoint.
    let mut sizes = [1, testbed.nodes.len()].into_iter().cycle().take(ROLLOUTS);
    with_requests(fault, |_| {
        sizes.try_for_each(|replicas| {
            roll_out(testbed, &testbed.servers[0], &testbed.now().to_string(), replicas)
        })
    })
}

/// Nodes choose their servers at random, so each server fails in each way.
fn inject_with_failing_servers(fault: &mut Injection<'_>) -> Result<()> {
    let mut seeds = fault.random.fork();
    with_requests(fault, |fault| {
        for failure in [peer_port_cut::FAULT, disk_frozen::FAULT, pause::FAULT] {
            for server in fault.testbed.servers.chunks(1) {
                end_pods_during(&failure, server, fault, seeds.fork())?;
            }
        }
        Ok(())
    })
}

/// Ends a pod on each node, and starts none: a node of the failing server would start it too late.
fn end_pods_during(
    failure: &Fault,
    server: &[String],
    outer: &Injection<'_>,
    random: StdRng,
) -> Result<()> {
    let testbed = outer.testbed;
    let version = testbed.now().to_string();
    let nodes = testbed.nodes.len();
    roll_out(testbed, &server[0], &version, 2 * nodes)?;
    let mut inner = Injection { hosts: server, random, details: Vec::new(), ..*outer };
    let other = inner.other_server()?;
    thread::scope(|scope| {
        let failing = scope.spawn(|| (failure.inject)(&mut inner));
        testbed.sleep(Duration::from_millis(200))?;
        roll_out(testbed, &other, &version, nodes)?;
        failing.join().expect("a fault does not panic")
    })?;
    // The next server may fail only when this one works again.
    roll_out(testbed, &server[0], &version, nodes)
}

/// Sends requests to the fault's hosts while `work` runs, and records them.
fn with_requests(
    fault: &Injection<'_>,
    work: impl FnOnce(&Injection<'_>) -> Result<()>,
) -> Result<()> {
    let testbed = fault.testbed;
    ensure!(testbed.history().workloads != Workloads::All, "it needs `workloads: requests`");
    let mut probers = Vec::new();
    for host in fault.hosts {
        for (way, port) in [("NodePort", *NODE_PORTS.start()), ("Ingress", 80)] {
            let target = SocketAddr::new(testbed.lab().host(host)?.address(), port);
            // The requests are slow, so that some are in flight whenever a pod stops.
            let path = "/wait/150".to_owned();
            let timeout = Duration::from_secs(5);
            let options = Options { path, timeout, ..Options::new(vec![target]) };
            let prober = Prober::start(testbed.lab().lan().network()?, options)?;
            probers.push((format!("{way} of {host}"), prober));
        }
    }
    work(fault)?;
    for (path, prober) in probers {
        let probes = prober.stop().into_iter().map(|record| {
            let began = testbed.now() - record.start.elapsed().as_secs_f64();
            Probe { began, ended: began + record.took.as_secs_f64(), error: record.outcome.err() }
        });
        let mut history = testbed.history();
        let all = history.probes.entry(path).or_default();
        all.extend(probes);
        all.sort_by(|left, right| left.ended.total_cmp(&right.ended));
    }
    Ok(())
}

/// Only a new `version` replaces the pods.
fn roll_out(testbed: &Testbed, server: &str, version: &str, replicas: usize) -> Result<()> {
    let runtime = &testbed.runtime;
    let annotations = json!({ "rollout": version });
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": "web" },
        "spec": { "replicas": replicas, "template": { "metadata": { "annotations": annotations } } },
    });
    testbed.until("a rollout to begin", || {
        runtime.block_on(testbed.apply(server, DEPLOYMENT, &deployment)).map(drop)
    })?;
    testbed.until("a rollout to end", || {
        let now = Deployment::from_value(runtime.block_on(testbed.get_json(server, DEPLOYMENT))?)?;
        ensure!(is_rolled_out(&now), "{:?}", now.status);
        Ok(())
    })
}
