//! Metrics of scheduled backups. Only servers that schedule backups have them.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus::{
    IntCounter, IntGauge, IntGaugeVec, Opts, PullingGauge,
    core::{Collector, Desc},
    proto::MetricFamily,
};

use super::{claims::Claims, record::Record};
use crate::runs::ClaimStatus;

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

pub(super) static LOST_CATALOGS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Backups that have lost their catalog of volumes; 0 unless this server leads.";
    prometheus::register_int_gauge!("kontiki_volume_backup_lost_catalogs", help)
        .expect("the name is free")
});

/// A gauge of the last backup: its name, its help, and its value for a record.
type Row = (&'static str, &'static str, fn(Option<&Record>) -> f64);

const GAUGES: [Row; 5] = [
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
    (
        "kontiki_backup_last_verified_timestamp_seconds",
        "When the last backup that was read back without an error was taken; 0 if there is none.",
        |last| last.and_then(|last| last.verified).unwrap_or_default().as_duration().as_secs_f64(),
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

pub(super) fn register_volumes(claims: &Claims) {
    for row in CLAIM_GAUGES {
        let collector = ClaimTimes { claims: claims.clone(), row, described: gauges_of(row) };
        prometheus::register(Box::new(collector)).expect("the name is free");
    }
    let claims = claims.clone();
    let help = "Bound claims on storage that Kontiki cannot back up, unless they opt out.";
    let count = Box::new(move || claims.count_uncovered() as f64);
    let uncovered = PullingGauge::new("kontiki_volume_backup_uncovered_claims", help, count)
        .expect("the name is valid");
    prometheus::register(Box::new(uncovered)).expect("the name is free");
    LazyLock::force(&LOST_CATALOGS);
    LazyLock::force(&VOLUME_FAILURES);
}

/// A gauge with a time for each claim: its name, its help, and its value.
type ClaimRow = (&'static str, &'static str, fn(&ClaimStatus) -> Option<Timestamp>);

const CLAIM_GAUGES: [ClaimRow; 2] = [
    (
        "kontiki_volume_backup_last_success_timestamp_seconds",
        "When the data of a claim was last backed up; 0 if it never was.",
        |status| status.last.as_ref().map(|last| last.time),
    ),
    (
        "kontiki_volume_backup_last_verified_timestamp_seconds",
        "When all data of a claim's backup was last read back; 0 if it never was.",
        |status| status.verified,
    ),
];

fn gauges_of((name, help, _): ClaimRow) -> IntGaugeVec {
    let labels = ["namespace", "persistentvolumeclaim"];
    IntGaugeVec::new(Opts::new(name, help), &labels).expect("the names are valid")
}

/// A collector that builds its series on each scrape, so that the series of a deleted claim
/// disappear.
struct ClaimTimes {
    claims: Claims,
    row: ClaimRow,
    described: IntGaugeVec,
}

impl Collector for ClaimTimes {
    fn desc(&self) -> Vec<&Desc> {
        self.described.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges_of(self.row);
        let (_, _, time_of) = self.row;
        for status in self.claims.statuses() {
            let seconds = time_of(&status).unwrap_or_default().as_second();
            gauges.with_label_values(&[status.namespace, status.claim]).set(seconds);
        }
        Collector::collect(&gauges)
    }
}
