//! `workqueue_*` of the controllers inside the API server. Each has one item of work, into which it
//! collects changes for a moment.
//!
//! The controller manager has the same names, so these are in a registry of their own.

use std::{sync::LazyLock, time::Duration};

use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry, exponential_buckets,
    proto::MetricFamily,
};
use tokio::time::{Instant, sleep};

struct Queues {
    registry: Registry,
    adds: IntCounterVec,
    depth: IntGaugeVec,
    waited: HistogramVec,
}

static QUEUES: LazyLock<Queues> =
    LazyLock::new(|| Queues::new().expect("the names are valid and differ"));

impl Queues {
    fn new() -> prometheus::Result<Queues> {
        let adds = Opts::new("workqueue_adds_total", "Items that were added to a queue.");
        let depth = Opts::new("workqueue_depth", "Items in a queue.");
        let waited = HistogramOpts::new("workqueue_queue_duration_seconds", "Time in a queue.");
        let waited = waited.buckets(exponential_buckets(1e-8, 10.0, 10)?);
        let queues = Queues {
            registry: Registry::new(),
            adds: IntCounterVec::new(adds, &["name"])?,
            depth: IntGaugeVec::new(depth, &["name"])?,
            waited: HistogramVec::new(waited, &["name"])?,
        };
        queues.registry.register(Box::new(queues.adds.clone()))?;
        queues.registry.register(Box::new(queues.depth.clone()))?;
        queues.registry.register(Box::new(queues.waited.clone()))?;
        Ok(queues)
    }
}

/// Waits for further changes before a controller runs.
pub(crate) async fn wait_in_queue(name: &str, delay: Duration) {
    let (start, depth) = (Instant::now(), QUEUES.depth.with_label_values(&[name]));
    QUEUES.adds.with_label_values(&[name]).inc();
    depth.inc();
    sleep(delay).await;
    depth.dec();
    QUEUES.waited.with_label_values(&[name]).observe(start.elapsed().as_secs_f64());
}

pub(super) fn gather() -> Vec<MetricFamily> {
    QUEUES.registry.gather()
}
