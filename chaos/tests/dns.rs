//! Pods resolve names while the agent of their node is killed, stopped and started again.

use std::{fs, net::SocketAddr, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_base::tasks::Tasks;
use kontiki_chaos::{
    cluster::{Cluster, product},
    lab::{Lab, Options, SHARED_DISK, Signal},
    prober,
    progress::Progress,
    view::{View, is_ready},
};
use tokio::time::{Instant, sleep};

const SERVER: &str = "s1";
const WORKERS: [&str; 2] = ["w1", "w2"];
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many names are resolved while no agent runs.
const LOOKUPS: usize = 100;

/// A pod on each worker, which may only send DNS queries.
const MANIFEST: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed, namespace: default}
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress:
  - to:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
      podSelector: {matchLabels: {k8s-app: kube-dns}}
"#;

/// Resolves a name again and again with the C library, and prints its exit code and milliseconds.
const RESOLVE: &str = r#"
printf 'nameserver 10.43.0.10\nsearch default.svc.cluster.local svc.cluster.local\n' > /run/resolv.conf
mount --bind /run/resolv.conf /etc/resolv.conf
while sleep 0.02; do
  start=$(date +%s%3N)
  getent ahosts web > /dev/null
  echo "$? $(($(date +%s%3N) - start))"
done
"#;

#[test]
fn pods_resolve_names_while_their_agent_is_gone() -> Result<()> {
    let hosts = [SERVER].into_iter().chain(WORKERS).map(str::to_owned).collect();
    let lab = Lab::start(&Options { hosts, folder: PathBuf::from("/var/tmp"), keep_disks: false })?;
    let cluster = Cluster::new(lab, product()?, &[SERVER], &WORKERS)?;
    cluster.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let agents = start(cluster).await?;
    let tasks = Tasks::new();
    let view = View::start(&cluster.client(&[SERVER])?, &tasks);
    let manifest = cluster.lab().folder().join("web.yaml");
    fs::write(&manifest, MANIFEST)?;
    cluster.kontiki(&["apply", "-f", &manifest.display().to_string()])?;
    let all_ready = |view: &View| {
        let pods = view.app_pods("default", "web");
        (pods.iter().filter(|pod| is_ready(pod)).count() == WORKERS.len()).then_some(())
    };
    view.until("all pods are ready", Instant::now(), STEP_MAX, all_ready).await?;

    let host = cluster.lab().host(WORKERS[0])?;
    let has_fallback =
        || host.run(&["nft", "list", "chain", "inet", "kontiki-dns", "other-nodes"]).is_ok();
    until("another node can answer", has_fallback).await?;
    let pod = host.run(&["pgrep", "--exact", "demo-web"])?;
    let pod = pod.split_whitespace().next().context("the pod has a process")?.to_owned();
    let mut resolve = Command::new("nsenter");
    resolve.args(["--target", &pod, "--net", "unshare", "--mount", "sh", "-c", RESOLVE]);
    host.spawn("lookups", &mut resolve)?;
    let log = host.disk().join("lookups.log");
    let count = || fs::read_to_string(&log).unwrap_or_default().lines().count();
    until("names are resolved", || count() > LOOKUPS / 10).await?;

    let progress = Progress::default();
    for signal in [Signal::Kill, Signal::Terminate] {
        let (before, agent) = (count(), cluster.daemon(WORKERS[0]).context("an agent")?);
        agent.signal(signal);
        agent.wait().await;
        let ended = count();
        until("names are resolved without the agent", || count() > ended + LOOKUPS).await?;
        cluster.start(WORKERS[0], &agents)?;
        let health = SocketAddr::new(host.address(), 10256);
        let answers = || {
            let network = host.network().ok()?;
            let text = prober::get(&network, health, "/metrics", Duration::from_secs(1)).ok()?;
            text.contains("coredns_dns_responses_total{rcode=\"NOERROR\"}").then_some(())
        };
        until("the next agent answers", || answers().is_some()).await?;
        let text = fs::read_to_string(&log)?;
        let lookups: Vec<(&str, u64)> = text
            .lines()
            .skip(before)
            .filter_map(|line| line.split_once(' '))
            .filter_map(|(code, time)| Some((code, time.parse().ok()?)))
            .collect();
        let failed = lookups.iter().filter(|(code, _)| *code != "0").count();
        let longest = lookups.iter().map(|(_, time)| *time).max().unwrap_or_default();
        progress.log(&format!(
            "{signal:?}: {} names resolved, {failed} not; the longest took {longest} ms",
            lookups.len() - failed
        ));
        ensure!(failed == 0, "{failed} of {} look-ups failed", lookups.len());
    }
    tasks.stop().await;
    Ok(())
}

/// Starts a server and its workers. Returns the agents' arguments.
async fn start(cluster: &Cluster) -> Result<Vec<String>> {
    cluster.start(SERVER, &["server", "--no-agent"].map(str::to_owned))?;
    let deadline = Instant::now() + STEP_MAX;
    let token = loop {
        match cluster.kontiki(&["token", "create"]) {
            Ok(token) => break token,
            Err(error) => ensure!(Instant::now() < deadline, "there is no token: {error:#}"),
        }
        sleep(POLL_INTERVAL).await;
    };
    let mut first = Vec::new();
    for name in WORKERS.into_iter().rev() {
        let host = cluster.lab().host(name)?;
        first = vec![
            "agent".to_owned(),
            format!("--join={}", cluster.lab().host(SERVER)?.address()),
            format!("--token={}", token.trim()),
            format!("--cgroup-root={}", host.pods_cgroup()),
        ];
        first.extend(SHARED_DISK.map(str::to_owned));
        cluster.start(name, &first)?;
    }
    Ok(first)
}

async fn until(what: &str, mut reached: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + STEP_MAX;
    while !reached() {
        ensure!(Instant::now() < deadline, "timeout waiting until {what}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
