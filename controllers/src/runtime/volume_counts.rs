//! How many volumes, claims and claims of devices there are (`pv_collector_*`,
//! `resourceclaim_controller_resource_claims`), counted when metrics are read.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
};

use kontiki_api::{Object, quota::EXTENDED_RESOURCE_CLAIM};
use parking_lot::{Mutex, RwLock};
use prometheus::{
    GaugeVec, Opts,
    core::{Collector, Desc},
    proto::MetricFamily,
};

use super::copy_metrics;
use crate::{
    cluster_cache::{ClusterCache, PersistentVolume, attributes_class, volume_mode},
    resourceclaim::{POD_CLAIM_NAME, wants_admin_access},
};

const CLASS: &str = "storage_class";
const CLAIM_LABELS: [&str; 3] = ["namespace", CLASS, "volume_attributes_class"];

/// The plugins whose volumes are counted by name.
const PLUGINS: [(&str, &str); 5] = [
    ("fc", "kubernetes.io/fc"),
    ("hostPath", "kubernetes.io/host-path"),
    ("iscsi", "kubernetes.io/iscsi"),
    ("local", "kubernetes.io/local-volume"),
    ("nfs", "kubernetes.io/nfs"),
];

/// A collector that counts cached objects. It reports nothing unless this process is the leader.
#[derive(Clone, Default)]
struct VolumeCounts {
    cache: Arc<Mutex<Weak<RwLock<ClusterCache>>>>,
}

/// Counts the volumes in this cache from now on; `None` if this process no longer leads.
pub(crate) fn count(cache: Option<&Arc<RwLock<ClusterCache>>>) {
    static COUNTS: OnceLock<VolumeCounts> = OnceLock::new();
    let counts = COUNTS.get_or_init(|| super::metrics::registered(VolumeCounts::default()));
    *counts.cache.lock() = cache.map(Arc::downgrade).unwrap_or_default();
}

impl Collector for VolumeCounts {
    fn desc(&self) -> Vec<&Desc> {
        // The descriptions belong to the gauges, which exist only while they are read.
        Vec::new()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Some(cache) = self.cache.lock().upgrade() else { return Vec::new() };
        let mut counts = families(&cache.read());
        counts.extend(copy_metrics::families(&cache.read()));
        counts.iter().flat_map(Collector::collect).collect()
    }
}

fn families(cache: &ClusterCache) -> Vec<GaugeVec> {
    let mut total = BTreeMap::new();
    let mut volumes = [BTreeMap::new(), BTreeMap::new()];
    for volume in cache.persistent_volumes.iter() {
        let labels = vec![plugin(volume), volume_mode(volume.spec()).to_owned()];
        *total.entry(labels).or_default() += 1;
        let of_phase = &mut volumes[usize::from(volume.phase() == "Bound")];
        *of_phase.entry(vec![volume.class().to_owned()]).or_default() += 1;
    }
    let mut claims = [BTreeMap::new(), BTreeMap::new()];
    for claim in cache.persistent_volume_claims.iter() {
        let labels = [claim.namespace(), claim.class(), attributes_class(claim.spec())];
        let of_phase = &mut claims[usize::from(claim.phase() == "Bound")];
        *of_phase.entry(labels.map(str::to_owned).to_vec()).or_default() += 1;
    }
    let ([unbound_volumes, bound_volumes], [unbound_claims, bound_claims]) = (volumes, claims);
    vec![
        gauge(
            "pv_collector_total_pv_count",
            "Gauge measuring total number of persistent volumes",
            &["plugin_name", "volume_mode"],
            total,
        ),
        gauge(
            "pv_collector_bound_pv_count",
            "Gauge measuring number of persistent volume currently bound",
            &[CLASS],
            bound_volumes,
        ),
        gauge(
            "pv_collector_unbound_pv_count",
            "Gauge measuring number of persistent volume currently unbound",
            &[CLASS],
            unbound_volumes,
        ),
        gauge(
            "pv_collector_bound_pvc_count",
            "Gauge measuring number of persistent volume claim currently bound",
            &CLAIM_LABELS,
            bound_claims,
        ),
        gauge(
            "pv_collector_unbound_pvc_count",
            "Gauge measuring number of persistent volume claim currently unbound",
            &CLAIM_LABELS,
            unbound_claims,
        ),
        gauge(
            "resourceclaim_controller_resource_claims",
            "Number of ResourceClaims, categorized by allocation status, admin access, and source. \
             Source can be 'resource_claim_template' (created from a template), \
             'extended_resource' (extended resources), or empty (manually created by a user).",
            &["allocated", "admin_access", "source"],
            resource_claims(cache),
        ),
    ]
}

fn resource_claims(cache: &ClusterCache) -> BTreeMap<Vec<String>, u32> {
    let mut counts = BTreeMap::new();
    for claim in cache.resource_claims.iter() {
        let is_allocated = claim.status()["allocation"].is_object();
        let source = if claim.annotation(EXTENDED_RESOURCE_CLAIM) == Some("true") {
            "extended_resource"
        } else if claim.annotation(POD_CLAIM_NAME).is_some_and(|name| !name.is_empty()) {
            "resource_claim_template"
        } else {
            ""
        };
        let labels = vec![
            is_allocated.to_string(),
            wants_admin_access(claim.spec()).to_string(),
            source.to_owned(),
        ];
        *counts.entry(labels).or_default() += 1;
    }
    counts
}

fn gauge(name: &str, help: &str, labels: &[&str], counts: BTreeMap<Vec<String>, u32>) -> GaugeVec {
    let gauge = GaugeVec::new(Opts::new(name, help), labels).expect("a valid metric");
    for (values, count) in counts {
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        gauge.with_label_values(&values).set(f64::from(count));
    }
    gauge
}

fn plugin(volume: &PersistentVolume) -> String {
    if let Some((driver, _)) = volume.csi() {
        return format!("kubernetes.io/csi:{driver}");
    }
    let source = PLUGINS.iter().find(|(source, _)| volume.spec()[source].is_object());
    source.map_or("N/A", |(_, name)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn volumes_and_claims_are_counted_by_class_and_phase() {
        let cache = testing::cache(
            r#"
            PersistentVolume a {"spec": {"storageClassName": "s", "csi": {"driver": "d"}}, "status": {"phase": "Bound"}}
            PersistentVolume b {"spec": {"storageClassName": "s", "nfs": {}}, "status": {"phase": "Available"}}
            PersistentVolumeClaim c {"spec": {"storageClassName": "s"}, "status": {"phase": "Bound"}}
            PersistentVolumeClaim d {"spec": {}, "status": {"phase": "Pending"}}
            ResourceClaim e {"metadata": {"annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"}}, "status": {"allocation": {}}}
            "#,
        );
        let families: Vec<MetricFamily> =
            families(&cache).iter().flat_map(Collector::collect).collect();
        let text = prometheus::TextEncoder::new().encode_to_string(&families).expect("text");
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        expect_test::expect![[r#"
            pv_collector_total_pv_count{plugin_name="kubernetes.io/nfs",volume_mode="Filesystem"} 1
            pv_collector_total_pv_count{plugin_name="kubernetes.io/csi:d",volume_mode="Filesystem"} 1
            pv_collector_bound_pv_count{storage_class="s"} 1
            pv_collector_unbound_pv_count{storage_class="s"} 1
            pv_collector_bound_pvc_count{namespace="default",storage_class="s",volume_attributes_class=""} 1
            pv_collector_unbound_pvc_count{namespace="default",storage_class="",volume_attributes_class=""} 1
            resourceclaim_controller_resource_claims{admin_access="false",allocated="true",source="resource_claim_template"} 1"#]].assert_eq(&lines.join("\n"));
    }
}
