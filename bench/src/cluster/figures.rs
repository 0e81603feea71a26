//! Measures the resource usage of servers and agents while pods are replaced.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;
use kontiki_lab::{Daemon, cluster::Cluster};
use tokio::time::sleep;

use super::REAL;
use crate::{
    process::{Meter, Process},
    report::Report,
};

pub(super) const FEED_BYTES: &str = "kubeproxy_feed_received_bytes_total";

/// Processes that are reported together.
struct Group {
    name: String,
    processes: Vec<Process>,
    meter: Meter,
    cores: f64,
    anonymous: u64,
    rss: u64,
}

pub(super) struct Figures<'a> {
    cluster: &'a Cluster,
    servers: Vec<&'a str>,
    groups: Vec<Group>,
    /// The metrics of the servers and the real agent at the start of the measurement.
    before: String,
}

pub(super) fn process(cluster: &Cluster, host: &str) -> Result<Process> {
    Ok(Process { name: host.to_owned(), pid: cluster.daemon(host).context("no service")?.pid })
}

impl<'a> Figures<'a> {
    /// Starts measuring the real agent, the load generator, and all servers except `killed`.
    pub(super) async fn start(
        cluster: &'a Cluster,
        killed: Option<&str>,
        hollow: &[Daemon],
    ) -> Result<Figures<'a>> {
        let servers = Vec::from_iter(
            cluster.servers().iter().map(String::as_str).filter(|name| Some(*name) != killed),
        );
        let mut figures = Figures { cluster, servers, groups: Vec::new(), before: String::new() };
        figures.before = figures.metrics().await?;
        for server in figures.servers.clone() {
            figures.add(server, vec![process(cluster, server)?])?;
        }
        figures.add("real_agent", vec![process(cluster, REAL)?])?;
        let pids = hollow.iter().map(|daemon| daemon.pid).chain([std::process::id()]);
        figures
            .add("generator", pids.map(|pid| Process { name: pid.to_string(), pid }).collect())?;
        Ok(figures)
    }

    fn add(&mut self, name: &str, processes: Vec<Process>) -> Result<()> {
        let meter = Meter::start(&processes)?;
        self.groups.push(Group {
            name: name.to_owned(),
            processes,
            meter,
            cores: 0.0,
            anonymous: 0,
            rss: 0,
        });
        Ok(())
    }

    /// Records the mean CPU usage and the peak memory over `duration`.
    pub(super) async fn sample(&mut self, duration: Duration) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < duration {
            sleep(Duration::from_secs(1)).await;
            for group in &mut self.groups {
                let usages =
                    group.processes.iter().map(Process::usage).collect::<Result<Vec<_>>>()?;
                group.anonymous =
                    group.anonymous.max(usages.iter().map(|usage| usage.anonymous).sum());
                group.rss = group.rss.max(usages.iter().map(|usage| usage.rss).sum());
                group.cores = group.meter.cpu_seconds()? / started.elapsed().as_secs_f64();
            }
        }
        Ok(())
    }

    async fn metrics(&self) -> Result<String> {
        let mut text = String::new();
        let of_node = format!("/api/v1/nodes/{REAL}/proxy/metrics");
        let of_servers = self
            .servers
            .iter()
            .flat_map(|server| [(*server, "/metrics/apiserver"), (*server, "/metrics/store")]);
        for (server, path) in of_servers.chain([(self.servers[0], of_node.as_str())]) {
            text += str::from_utf8(
                &self.cluster.client(&[server])?.call(Method::GET, path, None).await?.body,
            )?;
        }
        Ok(text)
    }

    pub(super) async fn report(&self, changes: usize, report: &mut Report) -> Result<()> {
        for Group { name, cores, anonymous, rss, .. } in &self.groups {
            report.add(&format!("{name}_cpu"), *cores, "cores");
            report.add(&format!("{name}_anonymous"), *anonymous as f64 / 1e6, "MB");
            report.add(&format!("{name}_resident"), *rss as f64 / 1e6, "MB");
        }
        let after = self.metrics().await?;
        let growth = |name: &str, labels: &[&str]| {
            sum(&after, name, labels) - sum(&self.before, name, labels)
        };
        let writes = |limit: &str| -> f64 {
            let verbs = ["\"POST\"", "\"PUT\"", "\"PATCH\"", "\"DELETE\""];
            verbs
                .iter()
                .map(|verb| growth("apiserver_request_duration_seconds_bucket", &[verb, limit]))
                .sum()
        };
        let all = writes("le=\"+Inf\"");
        report.add("all_writes", all, "");
        report.add("all_writes_over_100ms", 100.0 * (1.0 - writes("le=\"0.1\"") / all), "%");
        let refused = growth("apiserver_flowcontrol_rejected_requests_total", &[]);
        report.add("requests_refused", refused, "");
        let dropped = growth("kontiki_overload_held_requests_total", &["\"event\"", "\"refused\""]);
        report.add("events_refused", dropped, "");
        report.add("watches_ended", growth("apiserver_request_total", &["\"WATCH\""]), "");
        report.add("leader_changes_seen", growth("etcd_server_leader_changes_seen_total", &[]), "");
        report.add("feed_per_change", growth(FEED_BYTES, &[]) / changes as f64, "bytes");
        report.add("feed_snapshots", growth("kontiki_feed_snapshots_total", &[]), "");
        // Other kinds are left out, because new pods cause lists of ConfigMaps, and a new leader
        // lists namespaces and volumes.
        let watched = [
            "csidrivers",
            "endpointslices",
            "ingressclasses",
            "ingresses",
            "nodes",
            "pods",
            "services",
        ];
        let lists = watched.map(|resource| {
            growth("apiserver_request_total", &["\"LIST\"", &format!("resource=\"{resource}\"")])
        });
        report.add("lists_of_watched_kinds", lists.iter().sum(), "");
        for (resource, count) in watched.into_iter().zip(lists).filter(|(_, count)| *count > 0.0) {
            report.add(&format!("lists_of_{resource}"), count, "");
        }
        Ok(())
    }
}

/// Returns the sum of a metric's series whose labels contain all of `texts`.
pub(super) fn sum(metrics: &str, name: &str, texts: &[&str]) -> f64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    let chosen = series.filter(|(labels, _)| texts.iter().all(|text| labels.contains(text)));
    chosen.filter_map(|(_, value)| value.parse::<f64>().ok()).sum()
}
