//! The state of replicated volumes, as their records have it when metrics are read.

use kontiki_api::Object;
use kontiki_replication::{CatchUp, Standby, StoredRecord, Unpaired};
use prometheus::{GaugeVec, Opts};

use crate::cluster_cache::ClusterCache;

pub(super) fn families(cache: &ClusterCache) -> [GaugeVec; 3] {
    let gauge = |name: &str, help: &str| {
        let labels = ["namespace", "persistentvolumeclaim", "persistentvolume"];
        GaugeVec::new(Opts::new(name, help), &labels).expect("a valid metric")
    };
    let current = gauge(
        "kontiki_volume_current_copies",
        "Copies of a replicated volume that are known to have every write",
    );
    let lacking = gauge(
        "kontiki_volume_resync_remaining_bytes",
        "Bytes that a copy lacks while it is being resynchronised",
    );
    let compared = gauge(
        "kontiki_volume_last_comparison_timestamp_seconds",
        "When the copies of a replicated volume were last compared; 0 if they never were",
    );
    for volume in cache.persistent_volumes.iter() {
        let claim = &volume.spec()["claimRef"];
        let [namespace, name] = ["namespace", "name"].map(|key| claim[key].as_str().unwrap_or(""));
        let labels = [namespace, name, volume.name()];
        if let Some(unpaired) = Unpaired::of(&**volume) {
            let copies = u8::from(unpaired == Unpaired::Unconverted);
            current.with_label_values(&labels).set(f64::from(copies));
            continue;
        }
        let Some(stored) = StoredRecord::read(&**volume) else { continue };
        let has_writer = u8::from(!stored.record.is_restored);
        let has_standby = u8::from(stored.record.standby == Standby::Ready);
        current.with_label_values(&labels).set(f64::from(has_writer + has_standby));
        compared.with_label_values(&labels).set(stored.compared_at.unwrap_or_default() as f64);
        if let Some(CatchUp::Lacks(bytes)) = stored.catch_up {
            lacking.with_label_values(&labels).set(bytes as f64);
        }
    }
    [current, lacking, compared]
}

#[cfg(test)]
mod tests {
    use kontiki_api::{
        local_volumes::PROVISIONED_BY,
        replicated_volumes::{PROVISIONER, RECORD},
    };
    use kontiki_json::json;
    use prometheus::{TextEncoder, core::Collector};

    use super::*;
    use crate::testing;

    #[test]
    fn copy_that_is_catching_up_is_not_counted_as_current() {
        let stored = StoredRecord { catch_up: Some(CatchUp::Lacks(4096)), ..StoredRecord::new(0) };
        let volume = json!({
            "metadata": {"annotations": {RECORD: stored.encode_next()}},
            "spec": {"claimRef": {"namespace": "shop", "name": "data"}},
        });
        let damaged = json!({"metadata": {"annotations": {PROVISIONED_BY: PROVISIONER}}});
        let cache = testing::cache(&format!(
            "PersistentVolume a {volume}\nPersistentVolume b {{}}\nPersistentVolume c {damaged}"
        ));
        let all = Vec::from_iter(families(&cache).iter().flat_map(Collector::collect));
        let text = TextEncoder::new().encode_to_string(&all).unwrap();
        let mut lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
        lines.sort_unstable();
        expect_test::expect![[r#"
            kontiki_volume_current_copies{namespace="",persistentvolume="c",persistentvolumeclaim=""} 0
            kontiki_volume_current_copies{namespace="shop",persistentvolume="a",persistentvolumeclaim="data"} 1
            kontiki_volume_last_comparison_timestamp_seconds{namespace="shop",persistentvolume="a",persistentvolumeclaim="data"} 0
            kontiki_volume_resync_remaining_bytes{namespace="shop",persistentvolume="a",persistentvolumeclaim="data"} 4096"#]].assert_eq(&lines.join("\n"));
    }
}
