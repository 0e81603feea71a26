//! Volumes on the nodes' own disks.

use expect_test::expect;
use kontiki_json::json;

use super::check_claim;
use crate::{
    cluster_cache::{Key, Kind},
    controller::Controller,
    persistentvolume::{ClaimBinder, VolumeBinder},
    testing::{Fake, context, context_at, key, render},
};

const CLASS: &str = "class local provisioner=kontiki.dev/local late";
const NODE: &str = r#"node n1 {"metadata": {"annotations": {"kontiki.dev/local-volumes": "/data"}, "labels": {"kubernetes.io/hostname": "host-1"}}}"#;

#[test]
fn volume_is_created_on_the_selected_node() {
    let mut fake = Fake::new(&format!("{CLASS}\n{NODE}\nclaim data class=local selected=n1"));
    let plan = ClaimBinder.plan(&fake.cache, &key("data"), context());
    expect![[r#"
        patch PersistentVolumeClaim data {metadata:{annotations:{volume.beta.kubernetes.io/storage-provisioner:kontiki.dev/local volume.kubernetes.io/storage-provisioner:kontiki.dev/local}}}
        create PersistentVolume pvc-PersistentVolumeClaim/data
          ProvisioningSucceeded: Successfully provisioned volume pvc-PersistentVolumeClaim/data using kontiki.dev/local"#]].assert_eq(&render(&plan));
    fake.apply(plan, |_| {});
    let volume = fake.list(Kind::PersistentVolume).remove(0);
    let metadata = ["annotations", "labels", "finalizers"].map(|field| &volume["metadata"][field]);
    expect![[r#"
        [
          [
            {
              "pv.kubernetes.io/provisioned-by": "kontiki.dev/local"
            },
            {
              "kontiki.dev/node": "n1"
            },
            [
              "kontiki.dev/local-volume"
            ]
          ],
          {
            "accessModes": [
              "ReadWriteOnce"
            ],
            "capacity": {
              "storage": "1Gi"
            },
            "claimRef": {
              "apiVersion": "v1",
              "kind": "PersistentVolumeClaim",
              "namespace": "default",
              "name": "data",
              "uid": "PersistentVolumeClaim/data",
              "resourceVersion": "103"
            },
            "local": {
              "path": "/data/pvc-PersistentVolumeClaim/data"
            },
            "nodeAffinity": {
              "required": {
                "nodeSelectorTerms": [
                  {
                    "matchExpressions": [
                      {
                        "key": "kubernetes.io/hostname",
                        "operator": "In",
                        "values": [
                          "host-1"
                        ]
                      }
                    ]
                  }
                ]
              }
            },
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": "local",
            "volumeMode": "Filesystem"
          }
        ]"#]]
    .assert_eq(&format!("{:#}", json!([metadata, volume["spec"]])));
}

#[test]
fn claim_with_a_data_source_is_handed_over_and_gets_no_empty_volume() {
    for (group, kind) in
        [("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot")]
    {
        let source =
            json!({"spec": {"dataSource": {"apiGroup": group, "kind": kind, "name": "s"}}});
        let fake =
            Fake::new(&format!("{CLASS}\n{NODE}\nclaim data class=local selected=n1 {source}"));
        let plan = render(&ClaimBinder.plan(&fake.cache, &key("data"), context()));
        assert!(plan.contains("storage-provisioner:kontiki.dev/local"), "{plan}");
        assert!(!plan.contains("create PersistentVolume"), "{plan}");
    }
}

#[test]
fn node_without_a_directory_is_given_back_to_the_scheduler() {
    let claim = format!("{CLASS}\nclaim data class=local selected=n1");
    check_claim(
        &format!("node n1\n{claim}"),
        &expect![[r#"
        patch PersistentVolumeClaim data {metadata:{annotations:{volume.kubernetes.io/selected-node:null}}}
          ProvisioningFailed: Failed to provision volume with StorageClass "local": node "n1" has no directory for local volumes in its annotation kontiki.dev/local-volumes. Update Kontiki on it, or use other nodes
        because Failed to provision volume with StorageClass "local": node "n1" has no directory for local volumes in its annotation kontiki.dev/local-volumes. Update Kontiki on it, or use other nodes"#]],
    );
    check_claim(
        &claim,
        &expect![[r#"
        patch PersistentVolumeClaim data {metadata:{annotations:{volume.kubernetes.io/selected-node:null}}}
          ProvisioningFailed: Failed to get target node: node "n1" not found
        because Failed to get target node: node "n1" not found"#]],
    );
}

#[test]
fn claims_that_need_more_than_a_disk_are_refused() {
    for (attributes, expected) in [
        (
            "modes=RWX",
            expect![[r#"
            ProvisioningFailed: Failed to provision volume with StorageClass "local": access mode ReadWriteMany needs storage that several nodes reach. Use ReadWriteOnce or another StorageClass
            because Failed to provision volume with StorageClass "local": access mode ReadWriteMany needs storage that several nodes reach. Use ReadWriteOnce or another StorageClass
            recheck after 900 s"#]],
        ),
        (
            r#"{"spec": {"dataSource": {"kind": "VolumeSnapshot", "name": "s"}}}"#,
            expect![[r#"
            ProvisioningFailed: Failed to provision volume with StorageClass "local": the data source has to be a claim, or a VolumeSnapshot of snapshot.storage.k8s.io
            because Failed to provision volume with StorageClass "local": the data source has to be a claim, or a VolumeSnapshot of snapshot.storage.k8s.io
            recheck after 900 s"#]],
        ),
        (
            r#"{"spec": {"selector": {"matchLabels": {"a": "b"}}}}"#,
            expect![[r#"
            ProvisioningFailed: Failed to provision volume with StorageClass "local": claim Selector is not supported
            because Failed to provision volume with StorageClass "local": claim Selector is not supported
            recheck after 900 s"#]],
        ),
    ] {
        let claim = format!("claim data class=local selected=n1 {attributes}");
        check_claim(&format!("{CLASS}\n{NODE}\n{claim}"), &expected);
    }
    let immediate = "class local provisioner=kontiki.dev/local";
    check_claim(
        &format!("{immediate}\nclaim data class=local"),
        &expect![[r#"
        ProvisioningFailed: Failed to provision volume with StorageClass "local": its volumeBindingMode has to be WaitForFirstConsumer
        because Failed to provision volume with StorageClass "local": its volumeBindingMode has to be WaitForFirstConsumer
        recheck after 900 s"#]],
    );
}

#[test]
fn deletion_ends_without_the_kubelet_if_the_node_is_gone() {
    let mut fake = Fake::new(&format!(
        "{NODE}
        volume v claim=data by=kontiki.dev/local policy=Delete phase=Released deleting \
        labels=kontiki.dev/node:n1 finalizers=kontiki.dev/local-volume,kubernetes.io/pv-protection"
    ));
    let volume = Key::new("", "v");
    let plan =
        |fake: &Fake| render(&VolumeBinder.plan(&fake.cache, &volume, context_at(fake.moment())));
    expect!["because the kubelet of n1 removes its files first"].assert_eq(&plan(&fake));
    fake.remove(Kind::Node, &Key::new("", "n1"));
    expect![[r#"
        because the node n1 may be created again
        recheck after 40 s"#]]
    .assert_eq(&plan(&fake));
    fake.now += jiff::SignedDuration::from_secs(40);
    expect!["patch PersistentVolume v {metadata:{finalizers:[kubernetes.io/pv-protection]}}"]
        .assert_eq(&plan(&fake));
}
