//! Deletes pods at a steady rate, and times the deletions and the starts of the replacements.

use std::{collections::HashMap, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use futures::{StreamExt, stream::FuturesUnordered};
use kontiki_api::{Object, k8s_openapi::api::core::v1::ConfigMap, slim::Pod};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, Error, Informer, ListOptions, ObjectKey};
use kontiki_lab::cluster::Cluster;
use kontiki_testkit::eventually;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    say,
    workload::SERVED,
    writes::{create, delete},
};
use crate::{latency::Latencies, objects, report::Report};

/// The timeout after which pending pod starts and deletions are reported as unfinished.
const END_MAX: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The latencies of what has finished during some time.
#[derive(Default)]
pub(super) struct Period {
    pub(super) writes: Latencies,
    pub(super) starts: Latencies,
    pub(super) ends: Latencies,
}

impl Period {
    /// Returns how many pods have both ended and been replaced.
    pub(super) fn completed(&self) -> usize {
        self.starts.len().min(self.ends.len())
    }

    pub(super) fn report(&self, suffix: &str, report: &mut Report) {
        for (name, latencies) in
            [("write", &self.writes), ("pod_start", &self.starts), ("pod_end", &self.ends)]
        {
            for percent in [50, 99] {
                report.add_ms(&format!("{name}_p{percent}{suffix}"), latencies.percentile(percent));
            }
        }
    }
}

#[derive(Default)]
struct Pods {
    running: Vec<ObjectKey>,
    /// When the watch showed each new pod.
    starting: HashMap<ObjectKey, Instant>,
    ending: HashMap<ObjectKey, Instant>,
    period: Period,
    /// What has finished since the last line of progress.
    recent: Period,
    deleted: usize,
    replaced: usize,
    repeated: usize,
    /// The deletions that did not happen, including the refused and the unsent ones.
    failed: usize,
    refused: usize,
    /// The deletions for which no pod was running. They lower the offered rate.
    unsent: usize,
}

impl Pods {
    fn take_running(&mut self) -> Option<ObjectKey> {
        if self.running.is_empty() {
            self.unsent += 1;
            return None;
        }
        Some(self.running.swap_remove(rand::random_range(0..self.running.len())))
    }

    fn record(&mut self, kind: fn(&mut Period) -> &mut Latencies, latency: Duration) {
        kind(&mut self.period).record(latency);
        kind(&mut self.recent).record(latency);
    }
}

pub(super) struct Changes {
    client: Client,
    pods: Arc<Mutex<Pods>>,
}

impl Changes {
    pub(super) async fn follow(client: &Client, tasks: &Tasks) -> Changes {
        let store =
            Informer::start::<Pod>(client.clone(), ListOptions::default().labels(SERVED), tasks);
        store.synced().await;
        let changes = Changes { client: client.clone(), pods: Arc::default() };
        let pods = changes.pods.clone();
        store.on_change(move |change| {
            let mut pods = pods.lock();
            let key = change.key.clone();
            let runs = |pod: &Pod| {
                pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running")
            };
            match (change.old.as_deref().map(runs), change.new.as_deref().map(runs)) {
                (None, Some(false)) => drop(pods.starting.insert(key, Instant::now())),
                (None | Some(false), Some(true)) => {
                    if let Some(created) = pods.starting.remove(&key) {
                        pods.replaced += 1;
                        pods.record(|period| &mut period.starts, created.elapsed());
                    }
                    pods.running.push(key);
                }
                (_, None) => {
                    if let Some(deleted) = pods.ending.remove(&key) {
                        pods.record(|period| &mut period.ends, deleted.elapsed());
                    }
                }
                _ => {}
            }
        });
        changes
    }

    /// Deletes pods at `rate` per second. Each latency counts from the deletion's scheduled time,
    /// and deletions do not wait for each other.
    pub(super) async fn make(&self, rate: f64, duration: Duration) {
        let started = Instant::now();
        let due = |number| started + Duration::from_secs_f64(f64::from(number) / rate);
        let mut all: FuturesUnordered<_> = (1..=(rate * duration.as_secs_f64()) as u32)
            .map(|number| async move {
                sleep_until(due(number)).await;
                Box::pin(self.delete(due(number))).await
            })
            .collect();
        while let Some(outcome) = all.next().await {
            let mut pods = self.pods.lock();
            match outcome {
                Some(latency) => {
                    pods.deleted += 1;
                    pods.record(|period| &mut period.writes, latency);
                }
                None => pods.failed += 1,
            }
        }
    }

    /// Returns what has finished since the last call.
    pub(super) fn take_period(&self) -> Period {
        std::mem::take(&mut self.pods.lock().period)
    }

    /// Prints the rates and latencies of each interval, until the future is dropped.
    pub(super) async fn show_progress(&self) -> ! {
        let started = Instant::now();
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let recent = std::mem::take(&mut self.pods.lock().recent);
            let rate = |count: usize| count as f64 / PROGRESS_INTERVAL.as_secs_f64();
            let percentiles = |latencies: &Latencies| {
                let [median, tail] = [50, 99].map(|percent| latencies.percentile(percent));
                format!("p50 {:.2} s, p99 {:.2} s", median.as_secs_f64(), tail.as_secs_f64())
            };
            say(&format!(
                "{} s: {:.1}/s accepted, {:.1}/s completed, {} pods wait; write {}; start {}",
                started.elapsed().as_secs(),
                rate(recent.writes.len()),
                rate(recent.completed()),
                self.unfinished(),
                percentiles(&recent.writes),
                percentiles(&recent.starts),
            ));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.pods.lock().deleted
    }

    /// Returns the number of pods that have yet to end or to start.
    pub(super) fn unfinished(&self) -> usize {
        let pods = self.pods.lock();
        pods.deleted.saturating_sub(pods.replaced) + pods.ending.len()
    }

    async fn delete(&self, due: Instant) -> Option<Duration> {
        let key = self.pods.lock().take_running()?;
        self.pods.lock().ending.insert(key.clone(), due);
        match delete::<Pod>(&self.client, &key).await {
            Ok(repeats) => self.pods.lock().repeated += usize::from(repeats > 0),
            Err(Error::Api { code: 429, .. }) => {
                let mut pods = self.pods.lock();
                pods.ending.remove(&key);
                pods.running.push(key);
                pods.refused += 1;
                return None;
            }
            Err(error) => {
                tracing::warn!("a deletion has failed after {:.1?}: {error}", due.elapsed());
                self.pods.lock().ending.remove(&key);
                return None;
            }
        }
        Some(due.elapsed())
    }

    pub(super) async fn report(&self, report: &mut Report) {
        let unfinished = || self.unfinished();
        let ended = Instant::now();
        let _ = eventually("all changes are done", END_MAX, async || unfinished() == 0).await;
        report.add_count("changes", self.count());
        report.add_count("changes_unfinished", unfinished());
        // Keep waiting, to measure whether an overloaded cluster catches up by itself.
        match eventually("all changes are done", super::STEP_MAX, async || unfinished() == 0).await
        {
            Ok(()) => report.add("changes_done_after", ended.elapsed().as_secs_f64(), "s"),
            Err(_) => report.add_count("changes_never_done", unfinished()),
        }

        let pods = self.pods.lock();
        report.add_count("changes_repeated", pods.repeated);
        report.add_count("changes_refused", pods.refused);
        report.add_count("changes_unsent", pods.unsent);
        report.add_count("changes_failed", pods.failed - pods.refused - pods.unsent);
        if pods.unsent > 0 {
            say(&format!("{} deletions found no running pod; raise --pods", pods.unsent));
        }
    }
}

/// Powers the leader off. Returns the time until another server has acknowledged a write.
pub(super) async fn kill(cluster: &Cluster, leader: &str) -> Result<Duration> {
    let others = cluster.servers().iter().map(String::as_str).filter(|name| *name != leader);
    let client = cluster.client(&Vec::from_iter(others))?;
    client
        .read_index()
        .await
        .context("the servers are too slow to time a fail-over; lower --rate")?;
    tracing::warn!("cutting off the leader {leader}");
    let started = Instant::now();
    cluster.lab().set_link(leader, false)?;
    create(&client, &ConfigMap::read(&objects::config_map("default", "after-kill", 1))?).await?;
    let gap = started.elapsed();
    // Powering off waits until the kernel has freed the server's memory, so the measurement above
    // cuts the link instead.
    cluster.lab().power_off(leader)?;
    Ok(gap)
}
