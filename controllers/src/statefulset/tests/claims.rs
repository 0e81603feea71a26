//! Claims from `volumeClaimTemplates`.

use expect_test::expect;
use kontiki_json::{Value, json};

use super::Cluster;
use crate::{
    cluster_cache::Kind,
    testing::{age, key},
};

fn spec(when_deleted: &str, when_scaled: &str) -> Value {
    json!({
        "replicas": 2,
        "volumeClaimTemplates": [{
            "metadata": {"name": "data", "labels": {"tier": "db"}},
            "spec": {"accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}},
        }],
        "persistentVolumeClaimRetentionPolicy":
            {"whenDeleted": when_deleted, "whenScaled": when_scaled},
    })
}

fn owners(cluster: &Cluster, claim: &str) -> String {
    let claim = cluster.fake.get(Kind::PersistentVolumeClaim, &key(claim)).expect("it exists");
    let owners = claim["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
    let owners = owners.iter().map(|owner| format!("{}/{}", owner["kind"], owner["name"]));
    owners.collect::<Vec<_>>().join(" ").replace('"', "")
}

#[test]
fn claims_are_created_before_their_pod() {
    let mut cluster = Cluster::new(&spec("Retain", "Retain"));
    cluster.check(&expect![[r#"
        create ControllerRevision web-757795558b
        create PersistentVolumeClaim data-web-0
          SuccessfulCreate: Create Claim data-web-0 Pod web-0 in StatefulSet web success
        create Pod web-0
          SuccessfulCreate: Create Pod web-0 in StatefulSet web successful
        because web-0 is missing"#]]);
    let claim = cluster.fake.get(Kind::PersistentVolumeClaim, &key("data-web-0"));
    let claim = claim.expect("it was created");
    expect![[r#"{"app":"web","tier":"db"}"#]].assert_eq(&claim["metadata"]["labels"].to_string());
    expect![[r#"{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}"#]]
        .assert_eq(&claim["spec"].to_string());
    let pod = cluster.fake.get(Kind::Pod, &key("web-0")).expect("it was created");
    expect![[r#"[{"name":"data","persistentVolumeClaim":{"claimName":"data-web-0"}}]"#]]
        .assert_eq(&pod["spec"]["volumes"].to_string());
}

#[test]
fn claims_are_used_again_after_scaling() {
    let mut cluster = Cluster::ready(&spec("Retain", "Retain"));
    cluster.edit(&json!({"replicas": 1}));
    cluster.settle();
    assert_eq!(owners(&cluster, "data-web-1"), "");
    cluster.edit(&json!({"replicas": 2}));
    cluster.check(&expect![[r#"
        create Pod web-1
          SuccessfulCreate: Create Pod web-1 in StatefulSet web successful
        because web-1 is missing"#]]);
}

#[test]
fn claims_follow_the_retention_policy() {
    let mut cluster = Cluster::ready(&spec("Delete", "Delete"));
    assert_eq!(owners(&cluster, "data-web-1"), "StatefulSet/web");
    cluster.edit(&json!({"replicas": 1}));
    cluster.check(&expect![[r##"
        patch PersistentVolumeClaim data-web-1 {metadata:{ownerReferences:[{apiVersion:v1 blockOwnerDeletion:true controller:true kind:Pod name:web-1 uid:pods-109}]}}
        delete Pod web-1
          SuccessfulDelete: Delete Pod web-1 in StatefulSet web successful"##]]);
    assert_eq!(owners(&cluster, "data-web-1"), "Pod/web-1");
    cluster.kubelet();
    // The garbage collector has not deleted the claim yet.
    cluster.edit(&json!({"replicas": 2}));
    cluster.check(&expect![[r#"
        because web-1 is missing
        because the claim data-web-1 is deleted with the former web-1"#]]);
    cluster.fake.remove(Kind::PersistentVolumeClaim, &key("data-web-1"));
    cluster.check(&expect![[r#"
        create PersistentVolumeClaim data-web-1
          SuccessfulCreate: Create Claim data-web-1 Pod web-1 in StatefulSet web success
        create Pod web-1
          SuccessfulCreate: Create Pod web-1 in StatefulSet web successful
        because web-1 is missing"#]]);
    cluster.settle();
    cluster.edit(&spec("Retain", "Retain"));
    cluster.check(&expect![[r#"
        patch PersistentVolumeClaim data-web-0 {metadata:{ownerReferences:[]}}
          SuccessfulUpdate: Update Pod web-0 in StatefulSet web successful
        patch PersistentVolumeClaim data-web-1 {metadata:{ownerReferences:[]}}
          SuccessfulUpdate: Update Pod web-1 in StatefulSet web successful"#]]);
}

#[test]
fn lost_claim_of_a_pending_pod_is_created_again() {
    let mut cluster = Cluster::ready(&spec("Retain", "Retain"));
    cluster.set_pod("web-1", "Pending", false);
    cluster.fake.remove(Kind::PersistentVolumeClaim, &key("data-web-1"));
    cluster.check(&expect![[r#"
        create PersistentVolumeClaim data-web-1
          SuccessfulCreate: Create Claim data-web-1 Pod web-1 in StatefulSet web success
        because web-1 is not ready"#]]);
}

#[test]
fn pod_waits_until_its_claim_is_deleted() {
    let mut cluster = Cluster::ready(&spec("Retain", "Retain"));
    cluster.remove_pod("web-1");
    let claim = cluster.fake.get(Kind::PersistentVolumeClaim, &key("data-web-1"));
    let mut claim = claim.expect("it exists").clone();
    claim["metadata"]["deletionTimestamp"] = age(1);
    cluster.fake.put(Kind::PersistentVolumeClaim, claim);
    cluster.check(&expect![[r#"
        FailedCreate: Create Pod web-1 in StatefulSet web failed error: pvc data-web-1 is being deleted
        because web-1 is missing
        because pvc data-web-1 is being deleted"#]]);
}
