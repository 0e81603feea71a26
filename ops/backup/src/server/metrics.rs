//! Metrics of scheduled backups. Only servers that schedule backups have them.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus::{
    IntCounter, IntGaugeVec, Opts, PullingGauge,
    core::{Collector, Desc},
    proto::MetricFamily,
};

use super::{claims::Claims, record::Record};

pub(super) static FAILURES: LazyLock<IntCounter> = LazyLock::new(|| {
    let help =
        "Attempts of this server to write a scheduled backup or to delete old ones that failed.";
    prometheus::register_int_counter!("kontiki_backup_failures_total", help)
        .expect("the name is free")
});

pub(super) static VOLUME_FAILURES: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Backups of volumes, their hooks, checks and deletions that failed on this server.";
    prometheus::register_int_counter!("kontiki_volume_backup_failures_total", help)
        .expect("the name is free")
});

/// A gauge of the last backup: its name, its help, and its value for a record.
type Row = (&'static str, &'static str, fn(Option<&Record>) -> f64);

const GAUGES: [Row; 4] = [
    (
        "kontiki_backup_last_success_timestamp_seconds",
        "When the cluster's last scheduled backup was taken; 0 if there is none.",
        |last| time(last).as_duration().as_secs_f64(),
    ),
    (
        "kontiki_backup_age_seconds",
        "Age of the cluster's last scheduled backup; the time since 1970 if there is none.",
        |last| Timestamp::now().duration_since(time(last)).as_secs_f64().max(0.0),
    ),
    ("kontiki_backup_size_bytes", "Size of the cluster's last scheduled backup.", |last| {
        last.map_or(0.0, |last| last.backup.bytes as f64)
    }),
    ("kontiki_backup_duration_seconds", "How long the last scheduled backup took.", |last| {
        last.map_or(0.0, |last| last.duration_seconds)
    }),
];

fn time(last: Option<&Record>) -> Timestamp {
    last.map(Record::time).unwrap_or_default()
}

pub(super) fn register(last: &Arc<Mutex<Option<Record>>>, interval: Duration) {
    let gauge = |name: &str, help: &str, value: Box<dyn Fn() -> f64 + Send + Sync>| {
        let gauge = PullingGauge::new(name, help, value).expect("the name is valid");
        prometheus::register(Box::new(gauge)).expect("the name is free");
    };
    for (name, help, value) in GAUGES {
        let last = last.clone();
        gauge(name, help, Box::new(move || value(last.lock().as_ref())));
    }
    let help = "The time between scheduled backups.";
    gauge("kontiki_backup_interval_seconds", help, Box::new(move || interval.as_secs_f64()));
    LazyLock::force(&FAILURES);
}

pub(super) fn register_volumes(claims: Claims) {
    let collector = LastBackups { claims, described: last_backups() };
    prometheus::register(Box::new(collector)).expect("the name is free");
    LazyLock::force(&VOLUME_FAILURES);
}

fn last_backups() -> IntGaugeVec {
    let options = Opts::new(
        "kontiki_volume_backup_last_success_timestamp_seconds",
        "When the data of a claim was last backed up; 0 if it never was.",
    );
    IntGaugeVec::new(options, &["namespace", "persistentvolumeclaim"]).expect("the names are valid")
}

/// Makes the series for each scrape, so that they end with their claims.
struct LastBackups {
    claims: Claims,
    described: IntGaugeVec,
}

impl Collector for LastBackups {
    fn desc(&self) -> Vec<&Desc> {
        self.described.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = last_backups();
        for status in self.claims.statuses() {
            let time = status.last.map_or(0, |last| last.time.as_second());
            gauges.with_label_values(&[status.namespace, status.claim]).set(time);
        }
        Collector::collect(&gauges)
    }
}
