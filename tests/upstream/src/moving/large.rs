//! Times the import of a cluster with many pods, on nodes that exist only as objects.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use kontiki_bench::report::Report;
use kontiki_json::{Value, json};

use super::site::Site;
use crate::server::{Request, Server};

const PODS: usize = 10_000;
const NODES: usize = 100;
const IMPORT_MAX: Duration = Duration::from_mins(1);
const WRITERS: usize = 32;
const POD_PATH: &str = "/api/v1/namespaces/crowd/pods";

pub(super) fn run(site: &Site) -> Result<()> {
    site.progress.heading("Fill the cluster");
    let network = site.lab.lan().network()?;
    let kubeconfig = site.file("admin.conf");
    network.run(|| Ok(network.runtime(1)?.block_on(fill(Path::new(&kubeconfig)))))??;
    let before = list_pods(site)?;
    site.progress.log(&format!("the cluster has {PODS} pods on {NODES} nodes"));

    site.progress.heading("Import");
    for host in &site.control_nodes()[1..] {
        site.kontiki(host, "import pause")?;
    }
    let started = Instant::now();
    site.kontiki(site.first(), "import")?;
    let took = started.elapsed();
    ensure!(list_pods(site)? == before, "the pods are not those of the old cluster");
    site.progress.log(&format!("ok: all {PODS} pods have kept their UID, node and address"));
    ensure!(took <= IMPORT_MAX, "the import took {took:.1?}, which is over {IMPORT_MAX:?}");
    let mut report = Report::new("large");
    report.add("import", took.as_secs_f64(), "s");
    report.print()
}

fn list_pods(site: &Site) -> Result<String> {
    let columns = "UID:.metadata.uid,NODE:.spec.nodeName,ADDRESS:.status.podIP";
    let table =
        site.kubectl(&format!("-n crowd get pods --no-headers -o custom-columns={columns}"))?;
    ensure!(table.lines().count() == PODS, "there are {} pods", table.lines().count());
    Ok(table)
}

async fn fill(kubeconfig: &Path) -> Result<()> {
    let server = &Server::new(kubeconfig)?;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "crowd"}});
    server.apply("/api/v1/namespaces", namespace).await?;
    server.document("/api/v1/namespaces/crowd/serviceaccounts/default").await?;
    for number in 0..NODES {
        let metadata = json!({"name": format!("absent-{number}")});
        server
            .apply(
                "/api/v1/nodes",
                json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}),
            )
            .await?;
    }
    let create = |number| async move {
        server.apply(POD_PATH, pod(number)).await?;
        let path = format!("{POD_PATH}/pod-{number}/status");
        let request = Request::new(Method::PATCH, &path, status(number));
        server.until(&request, |response| response.is_success()).await.map(drop)
    };
    stream::iter(0..PODS).map(Ok).try_for_each_concurrent(WRITERS, create).await
}

/// A pod of a usual size. It tolerates everything, because its node is never ready.
fn pod(number: usize) -> Value {
    let variables =
        (0..8).map(|index| json!({"name": format!("SETTING_{index}"), "value": "some text"}));
    let amounts = json!({"cpu": "100m", "memory": "64Mi"});
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("pod-{number}"), "labels": {"app": format!("app-{}", number / 10)}},
        "spec": {
            "nodeName": format!("absent-{}", number % NODES),
            "tolerations": [{"operator": "Exists"}],
            "containers": [{
                "name": "main", "image": "example.com/app:1", "env": Value::from_iter(variables),
                "ports": [{"containerPort": 8080}],
                "resources": {"requests": amounts, "limits": amounts},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
            }],
        },
    })
}

fn status(number: usize) -> Value {
    let started = "2026-01-01T00:00:00Z";
    let kinds = ["PodScheduled", "Initialized", "PodReadyToStartContainers", "ContainersReady"];
    let condition = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": started});
    json!({"status": {
        "phase": "Running", "startTime": started, "conditions": kinds.map(condition),
        "podIP": format!("10.244.{}.{}", 10 + number % NODES, 2 + number / NODES),
        "containerStatuses": [{
            "name": "main", "image": "example.com/app:1", "imageID": "", "ready": true, "restartCount": 0,
            "containerID": format!("containerd://{number:064}"), "state": {"running": {"startedAt": started}},
        }],
    }})
}
