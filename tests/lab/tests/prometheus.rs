//! Prometheus, with the configuration of the manual, gets the series that the public rules and
//! dashboards use: each of them once, also after the leader has changed.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_api::k8s_openapi::api::core::v1::Secret;
use kontiki_lab::{
    cluster::Cluster,
    prometheus::{self, Prometheus},
};
use kontiki_testkit::eventually;

/// The last is a node too.
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// Five jobs for each server, four for each node.
const TARGETS: usize = 3 * 5 + 2 * 4;
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(120);

/// Queries that must have a result.
const SERIES: &str = include_str!("prometheus/series.txt");
const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");
const MANIFEST: &str = include_str!("prometheus/shop.yaml");
/// Metrics that more than one job has, apart from those that describe a process.
const REPEATED: &str = r#"count by (__name__) (count by (__name__, job) ({
    __name__!~"up|(scrape|go|process|rest_client|kubernetes_build|kontiki_task|workqueue)_.*", job!=""
})) > 1"#;

#[test]
fn prometheus_gets_every_series_once() -> Result<()> {
    let cluster = Cluster::builder().servers(3).agents_on(&SERVERS[2..]).workers(1).build()?;
    cluster.add_flags(SERVERS[2], &["--metrics-bind-address=0.0.0.0"]);
    // All hosts start before Prometheus, which looks for targets once a minute.
    cluster.form()?;
    cluster.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let prometheus = start_prometheus(cluster).await?;
    let all_up = async || {
        ensure!(prometheus.targets_up()? == TARGETS, "targets are missing: {}", prometheus.log());
        Ok(())
    };
    eventually("all targets are up", STEP_MAX, all_up).await?;
    cluster.apply(MANIFEST)?;
    eventually("an etcd client is served", STEP_MAX, async || etcdctl(cluster, &["get", "a"]))
        .await?;
    eventually("all series are there", STEP_MAX, async || {
        let queries = SERIES.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let is_missing = |query: &&str| !prometheus.query(query).is_ok_and(|all| !all.is_empty());
        let missing = Vec::from_iter(queries.filter(is_missing));
        ensure!(missing.is_empty(), "no result:\n{}", missing.join("\n"));
        Ok(())
    })
    .await?;
    let repeated = prometheus.query(REPEATED)?;
    ensure!(repeated.is_empty(), "sums would count these several times: {repeated:?}");
    the_reference_has_all_metrics(&prometheus)?;
    for leader in [SERVERS[2], SERVERS[0]] {
        let move_leader = async || cluster.kontiki(&["member", "move-leader", leader]);
        eventually("the leader has moved", STEP_MAX, move_leader).await?;
        eventually("only the leader reports", STEP_MAX, async || {
            reports(cluster, &prometheus, leader)
        })
        .await?;
    }
    ports_of_components_have_their_own_metrics(cluster)?;
    hung_scrapes_are_ended(cluster).await?;
    eventually("all targets are still up", STEP_MAX, all_up).await?;
    access_follows_rbac(cluster, &prometheus).await
}

/// Checks that the reference page, which is generated from the source, lists every metric that the
/// cluster serves.
fn the_reference_has_all_metrics(prometheus: &Prometheus) -> Result<()> {
    let metadata = prometheus.get("metadata", &[])?;
    let metrics = metadata.as_object().context("a map of metrics")?;
    ensure!(metrics.contains_key("apiserver_request_total"), "{metadata}");
    let mut missing = Vec::new();
    for (name, descriptions) in metrics {
        let kind = descriptions[0]["type"].as_str().context("a type")?;
        // Object state metrics are listed without a type.
        let entry = if name.starts_with("kube_") {
            format!("`{name}`")
        } else {
            format!("`{name}` | {kind} |")
        };
        if !REFERENCE.contains(&entry) {
            missing.push(entry);
        }
    }
    ensure!(missing.is_empty(), "the reference lacks {missing:#?}");
    Ok(())
}

/// Fails unless the state of objects comes from this server alone.
fn reports(cluster: &Cluster, prometheus: &Prometheus, leader: &str) -> Result<()> {
    let found = prometheus.query(r#"scrape_samples_scraped{job="kube-state-metrics"} > 0"#)?;
    let instances = Vec::from_iter(found.iter().map(|sample| &sample.metric["instance"]));
    let expected = format!("{}:6443", cluster.lab().host(leader)?.address());
    ensure!(instances == [&expected], "{instances:?} report");
    let nodes = prometheus.query(r#"kube_node_info{instance=""}"#)?;
    ensure!(nodes.len() == 2, "{nodes:?}");
    Ok(())
}

fn ports_of_components_have_their_own_metrics(cluster: &Cluster) -> Result<()> {
    const ADMIN: &str =
        "--cert /var/lib/kontiki/pki/admin.crt --key /var/lib/kontiki/pki/admin.key";
    let host = cluster.lab().host(SERVERS[2])?;
    for (url, credentials, expected) in [
        ("http://HOST:2381/metrics", "", "\netcd_server_has_leader 1"),
        ("http://HOST:10249/metrics", "", "\nkubeproxy_sync_"),
        ("http://HOST:10256/metrics", "", "metrics need a token"),
        ("https://HOST:10257/metrics", ADMIN, "\nworkqueue_depth"),
        ("https://HOST:10259/metrics", ADMIN, "\nscheduler_"),
        ("https://HOST:10259/metrics", "", r#""code":403"#),
        ("https://HOST:10259/api/v1/pods", ADMIN, r#""code":404"#),
    ] {
        let url = url.replace("HOST", &host.address().to_string());
        let command =
            format!("curl -s --noproxy * --cacert /var/lib/kontiki/pki/ca.crt {credentials} {url}");
        let text = host.run(&Vec::from_iter(command.split_whitespace()))?;
        ensure!(text.contains(expected) && !text.contains("\napiserver_"), "{url}: {text}");
    }
    Ok(())
}

async fn hung_scrapes_are_ended(cluster: &Cluster) -> Result<()> {
    let (hanging, healthy) = (cluster.client(&SERVERS[..1])?, cluster.client(&SERVERS[..1])?);
    let log = cluster.lab().host(SERVERS[0])?.disk().join("kontiki.log");
    let mut unread = Vec::new();
    // Keep opening scrapes: the first responses fit into the connection's buffers and do not block.
    while !fs::read_to_string(&log)?.contains("ended a scrape whose client does not read") {
        ensure!(unread.len() < 200, "no scrape is ended");
        unread.push(hanging.stream("/metrics").await?);
    }
    let text = healthy.call(Method::GET, "/metrics/state", None).await?.body;
    ensure!(String::from_utf8_lossy(&text).contains("kube_node_info{"), "no nodes are reported");
    Ok(())
}

async fn access_follows_rbac(cluster: &Cluster, prometheus: &Prometheus) -> Result<()> {
    let client = cluster.client(&SERVERS[..1])?;
    let text = client.call(Method::GET, "/metrics/state", None).await?.body;
    let text = String::from_utf8_lossy(&text);
    let data = client.get::<Secret>("shop", "password").await?.data.context("no data")?;
    ensure!(text.contains(r#"secret="password""#) && data["key"].0 == b"swordfish");
    ensure!(!text.contains("swordfish") && !text.contains("c3dvcmRmaXNo"), "a Secret shows");
    cluster.kontiki(&["delete", "clusterrolebinding", "prometheus-servers"])?;
    eventually("servers refuse the account without its role", STEP_MAX, async || {
        let data = prometheus.get("targets", &[("state", "active")])?.to_string();
        ensure!(data.matches("403 Forbidden").count() == 3 * 5, "{data}");
        Ok(())
    })
    .await
}

/// `PROMETHEUS_WITH_KUBERNETES` may name a build that has `kubernetes_sd_configs`, to test those.
async fn start_prometheus(cluster: &Cluster) -> Result<Prometheus> {
    cluster.apply(prometheus::RBAC)?;
    let other = std::env::var_os("PROMETHEUS_WITH_KUBERNETES");
    let options = prometheus::Options {
        kubernetes_discovery: other.is_some(),
        program: other.unwrap_or_else(|| "prometheus".into()).into(),
        interval_seconds: 5,
    };
    let (lab, client) = (cluster.lab(), cluster.client(&SERVERS)?);
    let server = lab.host(SERVERS[0])?.address();
    let install = async || Prometheus::install(lab, &options, server, &client).await;
    let prometheus = eventually("the account has a token", STEP_MAX, install).await?;
    prometheus.start(lab)?;
    Ok(prometheus)
}

fn etcdctl(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let host = cluster.lab().host(SERVERS[0])?;
    let mut command = vec!["etcdctl".to_owned(), format!("--endpoints={}:2379", host.address())];
    for (flag, file) in [("cacert", "ca.crt"), ("cert", "client.crt"), ("key", "client.key")] {
        command.push(format!("--{flag}=/var/lib/kontiki/pki/store/{file}"));
    }
    host.run(&Vec::from_iter(command.iter().map(String::as_str).chain(words.iter().copied())))
}
