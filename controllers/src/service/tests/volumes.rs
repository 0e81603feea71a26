//! Volumes from a claim to their deletion.

use kontiki_json::{Value, json};

use super::Cluster;
use crate::{
    Options,
    cluster_cache::{Key, Kind},
    testing::{api::Objects, key},
};

const CLASS: &str = "class local provisioner=kontiki.dev/local late default";

/// Does what the scheduler does for a claim.
fn select_node(objects: &mut Objects, name: &str) {
    let mut claim =
        objects.get(Kind::PersistentVolumeClaim, &key(name)).expect("it exists").clone();
    claim["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": "n1"});
    objects.put(Kind::PersistentVolumeClaim, claim);
}

fn phases(objects: &Objects, kind: Kind) -> Vec<Value> {
    objects.list(kind, "").iter().map(|object| object["status"]["phase"].clone()).collect()
}

#[tokio::test]
async fn stateful_set_gets_local_volumes_that_go_with_it() {
    let cluster = Cluster::new();
    let api = cluster.api.clone();
    api.with(|objects| {
        let annotations = json!({"kontiki.dev/local-volumes": "/data"});
        let patch = json!({"metadata": {"annotations": annotations}});
        objects.patch(Kind::Node, &Key::new("", "n1"), &patch).expect("it exists");
    });
    api.apply(CLASS);
    let member = cluster.member(Options::default());
    cluster.lead(&member, 1);
    let spec = json!({
        "replicas": 2, "serviceName": "web", "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "web", "image": "web:1"}]}},
        "updateStrategy": {"type": "RollingUpdate"},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete", "whenScaled": "Retain"},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}],
    });
    api.apply(&format!("StatefulSet web {}", json!({ "spec": spec })));
    cluster
        .until("claims with the default class", |objects| {
            let claims = objects.list(Kind::PersistentVolumeClaim, "default");
            claims.len() == 2 && claims.iter().all(|c| c["spec"]["storageClassName"] == "local")
        })
        .await;
    api.with(|objects| ["data-web-0", "data-web-1"].map(|claim| select_node(objects, claim)));
    cluster
        .until("bound claims and volumes", |objects| {
            [Kind::PersistentVolumeClaim, Kind::PersistentVolume]
                .iter()
                .all(|kind| phases(objects, *kind) == ["Bound", "Bound"])
        })
        .await;
    api.with(|objects| objects.remove(Kind::StatefulSet, &key("web")));
    // The controllers have finished, and the kubelet has not removed the files.
    let is_left_to_kubelet = |volume: &Value| {
        let metadata = &volume["metadata"];
        metadata["deletionTimestamp"].is_string()
            && metadata["finalizers"] == json!(["kontiki.dev/local-volume"])
    };
    cluster
        .until("volumes that only wait for their kubelet", |objects| {
            objects.list(Kind::PersistentVolumeClaim, "").is_empty()
                && objects.list(Kind::PersistentVolume, "").iter().all(is_left_to_kubelet)
        })
        .await;
    assert_eq!(api.with(|objects| objects.list(Kind::PersistentVolume, "").len()), 2);
    cluster.end().await;
}

#[tokio::test]
async fn ephemeral_volume_is_bound_to_an_existing_volume_and_released_with_its_pod() {
    let cluster = Cluster::new();
    let member = cluster.member(Options::default());
    cluster.lead(&member, 1);
    let template = json!({"spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "",
        "resources": {"requests": {"storage": "1Gi"}}}});
    let volume = json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}});
    cluster.api.apply(&format!("pod web {}", json!({"spec": {"volumes": [volume]}})));
    cluster
        .until("its claim", |objects| {
            objects.get(Kind::PersistentVolumeClaim, &key("web-scratch")).is_some()
        })
        .await;
    // Someone adds a volume later.
    cluster.api.apply("volume v phase=Pending");
    cluster
        .until("the binding", |objects| phases(objects, Kind::PersistentVolumeClaim) == ["Bound"])
        .await;
    cluster.api.with(|objects| objects.remove(Kind::Pod, &key("web")));
    cluster
        .until("the release", |objects| {
            objects.list(Kind::PersistentVolumeClaim, "").is_empty()
                && phases(objects, Kind::PersistentVolume) == ["Released"]
        })
        .await;
    cluster.end().await;
}
