//! The tutorial's application, and the requests that show that the nodes work.

use anyhow::{Context, Result, ensure};

use crate::{
    cluster::{Cluster, apply, exec, get, pods, text},
    guest::{self, Guest, SERVER},
    lan,
};

const WEB: &str = include_str!("../../../../examples/tutorial/web.yaml");
const JOURNAL: &str = include_str!("../../../../examples/tutorial/journal.yaml");

/// A client with a host port on each node, and a NodePort for the tutorial's pods.
const PEERS: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: peer}
spec:
  selector: {matchLabels: {app: peer}}
  template:
    metadata: {labels: {app: peer}}
    spec:
      containers:
      - name: peer
        image: kontiki.dev/demo-web:v1
        ports: [{containerPort: 8080, hostPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: outside}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
";

const NIGHTLY: &str = "
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: 0 3 * * *
  timeZone: Europe/Berlin
  suspend: true
  jobTemplate:
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: none}]}}}
";

pub(super) fn deploy(cluster: &Cluster) -> Result<()> {
    apply(WEB)?;
    deploy_journal()?;
    apply(PEERS)?;
    apply(NIGHTLY).context("the guest has no time zones of its own")?;
    check(cluster)?;
    // This also checks that the bundled kubectl finds its credentials by itself.
    SERVER.expect("kubectl get pvc journal -o 'jsonpath={.status.phase}'", "Bound")
}

pub(super) fn deploy_journal() -> Result<()> {
    // Ten synced records a second would keep the emulator busy.
    apply(&JOURNAL.replace("args: [", "env: [{name: RATE, value: '1'}]\n        args: ["))
}

/// Waits until pods are reachable by every route, on all nodes.
pub(super) fn check(cluster: &Cluster) -> Result<()> {
    cluster.ready_pods("web", 2)?;
    cluster.ready_pods("peer", guest::running().count())?;
    cluster.wait("the volume is written", || {
        let Records { found, written } = records()?;
        ensure!(written > found, "there is no new record");
        Ok(())
    })?;
    for guest in guest::running() {
        let name = guest.name;
        cluster.wait(&format!("{name} serves the Ingress, a NodePort and a host port"), || {
            answered_by("web-", &lan::get(guest.address, 80)?)?;
            answered_by("web-", &lan::get(guest.address, 30080)?)?;
            answered_by("peer-", &lan::get(guest.address, 8080)?)
        })?;
        cluster.wait(&format!("a pod of {name} reaches a Service by its name"), || {
            answered_by("web-", &exec(&peer(guest)?.name, "get http://web/")?)
        })?;
        for other in guest::running().filter(|other| other.name != name) {
            cluster.wait(&format!("{name} and its pod reach a pod of {}", other.name), || {
                let Peer { name, url } = peer(other)?;
                answered_by(&name, &guest.run(&format!("curl -fsS --max-time 10 {url}"))?)?;
                answered_by(&name, &exec(&peer(guest)?.name, &format!("get {url}"))?)
            })?;
        }
    }
    Ok(())
}

pub(super) fn answered_by(pod: &str, body: &str) -> Result<()> {
    ensure!(body.starts_with(pod), "the response is {body:?}, and not from {pod}");
    Ok(())
}

struct Peer {
    name: String,
    url: String,
}

fn peer(guest: Guest) -> Result<Peer> {
    let pod = pods("app=peer")?.into_iter().find(|pod| pod["spec"]["nodeName"] == guest.name);
    let pod = pod.with_context(|| format!("{} has no pod of the DaemonSet", guest.name))?;
    let url = format!("http://{}:8080/", text(&pod, "/status/podIP")?);
    Ok(Peer { name: text(&pod, "/metadata/name")?.to_owned(), url })
}

/// The number of records that were on the volume when the container started, and the number synced
/// so far.
pub(super) struct Records {
    pub(super) found: u64,
    pub(super) written: u64,
}

pub(super) fn records() -> Result<Records> {
    let pod = pods("app=journal")?.pop().context("the journal has no pod")?;
    let name = text(&pod, "/metadata/name")?;
    let counts = get(&format!("namespaces/default/pods/{name}:8080/proxy/"))?;
    let count = |key: &str| counts[key].as_u64().with_context(|| format!("no {key}: {counts}"));
    Ok(Records { found: count("found")?, written: count("written")? })
}
