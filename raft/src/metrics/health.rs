//! The store's health metrics that etcd does not have.

use std::sync::OnceLock;

use prometheus::{
    Gauge, IntCounter, IntGauge, register_gauge, register_int_counter, register_int_gauge,
};

/// The store's health metrics; members in one process share them.
pub(crate) struct HealthMetrics {
    pub(crate) proposals_rejected: IntCounter,
    pub(crate) reads_rejected: IntCounter,
    pub(crate) fsync_p99_seconds: Gauge,
    pub(crate) election_timeout_seconds: Gauge,
    pub(crate) handovers: IntCounter,
    pub(crate) disk_available_bytes: IntGauge,
    pub(crate) disk_full: IntGauge,
    pub(crate) takes_puts: IntGauge,
    pub(crate) hash_checks: IntCounter,
    pub(crate) hash_mismatches: IntCounter,
    pub(crate) corrupt: IntGauge,
    pub(crate) stalled_members: IntGauge,
}

/// The process's health metrics.
pub(crate) fn health() -> &'static HealthMetrics {
    static METRICS: OnceLock<HealthMetrics> = OnceLock::new();
    METRICS.get_or_init(|| {
        HealthMetrics::register().expect("every metric is registered once, under a valid name")
    })
}

impl HealthMetrics {
    fn register() -> prometheus::Result<HealthMetrics> {
        Ok(HealthMetrics {
            proposals_rejected: register_int_counter!(
                "kontiki_store_proposals_rejected_total",
                "Total number of proposals that were refused because this member's queue was full."
            )?,
            reads_rejected: register_int_counter!(
                "kontiki_store_reads_rejected_total",
                "Total number of linearizable reads that were refused because this member's queue was full."
            )?,
            fsync_p99_seconds: register_gauge!(
                "kontiki_store_fsync_p99_seconds",
                "The 99th percentile of the log's fsyncs over the last ten seconds."
            )?,
            election_timeout_seconds: register_gauge!(
                "kontiki_store_election_timeout_seconds",
                "The current election timeout of this member."
            )?,
            handovers: register_int_counter!(
                "kontiki_store_sick_leader_handovers_total",
                "Total number of times that this member handed leadership over because it was unhealthy."
            )?,
            disk_available_bytes: register_int_gauge!(
                "kontiki_store_disk_available_bytes",
                "Free space on the disk of the data folder."
            )?,
            disk_full: register_int_gauge!(
                "kontiki_store_disk_full",
                "0: enough free space, 1: puts are refused, 2: log entries are refused as well."
            )?,
            takes_puts: register_int_gauge!(
                "kontiki_store_takes_puts",
                "1 on a leader while a majority of the voters has free disk space, otherwise 0."
            )?,
            hash_checks: register_int_counter!(
                "kontiki_store_hash_checks_total",
                "Total number of hash checks of the members' states that this leader has made."
            )?,
            hash_mismatches: register_int_counter!(
                "kontiki_store_hash_mismatch_total",
                "Total number of hash checks in which members differed. Alert on any."
            )?,
            stalled_members: register_int_gauge!(
                "kontiki_store_stalled_members",
                "Number of members that lack log entries and receive none; 0 except on the leader."
            )?,
            corrupt: register_int_gauge!(
                "kontiki_store_corrupt",
                "1 when this member's state differs from the majority's: it refuses to serve."
            )?,
        })
    }
}
