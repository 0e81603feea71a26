//! Pods resolve names while the agent of their node is killed, stopped and started again.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_base::tasks::Tasks;
use kontiki_lab::{
    Signal,
    cluster::Cluster,
    progress::Progress,
    view::{View, is_ready},
};
use kontiki_testkit::eventually;
use tokio::time::Instant;

const SERVER: &str = "s1";
const WORKERS: [&str; 2] = ["w1", "w2"];
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(60);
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
    Cluster::builder().workers(WORKERS.len()).start()?.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let tasks = Tasks::new();
    let view = View::start(&cluster.client(&[SERVER])?, &tasks);
    cluster.apply(MANIFEST)?;
    let all_ready = |view: &View| {
        let pods = view.app_pods("default", "web");
        (pods.iter().filter(|pod| is_ready(pod)).count() == WORKERS.len()).then_some(())
    };
    view.until("all pods are ready", Instant::now(), STEP_MAX, all_ready).await?;

    let host = cluster.lab().host(WORKERS[0])?;
    let has_fallback =
        async || host.run(&["nft", "list", "chain", "inet", "kontiki-dns", "other-nodes"]).is_ok();
    eventually("another node can answer", STEP_MAX, has_fallback).await?;
    let pod = host.run(&["pgrep", "--exact", "demo-web"])?;
    let pod = pod.split_whitespace().next().context("the pod has a process")?.to_owned();
    let mut resolve = Command::new("nsenter");
    resolve.args(["--target", &pod, "--net", "unshare", "--mount", "sh", "-c", RESOLVE]);
    host.spawn("lookups", &mut resolve)?;
    let log = host.disk().join("lookups.log");
    let count = || fs::read_to_string(&log).unwrap_or_default().lines().count();
    eventually("names are resolved", STEP_MAX, async || count() > LOOKUPS / 10).await?;

    let progress = Progress::default();
    for signal in [Signal::Kill, Signal::Terminate] {
        let (before, agent) = (count(), cluster.daemon(WORKERS[0]).context("an agent")?);
        agent.signal(signal);
        agent.wait().await;
        let ended = count();
        eventually("names are resolved without the agent", STEP_MAX, async || {
            count() > ended + LOOKUPS
        })
        .await?;
        cluster.start_again(WORKERS[0])?;
        let metrics = format!("/api/v1/nodes/{}/proxy/metrics", WORKERS[0]);
        let answers = || {
            let text = cluster.kontiki(&["get", "--raw", &metrics]).ok()?;
            text.contains("coredns_dns_responses_total{rcode=\"NOERROR\"}").then_some(())
        };
        eventually("the next agent answers", STEP_MAX, async || answers().is_some()).await?;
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
