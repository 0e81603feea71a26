//! Cycles for pods with PersistentVolumeClaims.

use kontiki_api::k8s_openapi::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment},
};
use kontiki_client::ObjectKey;

use super::*;
use crate::{
    pod::ClaimKey,
    volumes::{
        Volumes,
        csi::{Attachment, Capacity, Driver, VolumeLimits},
        objects::{Claim, Class, Volume},
    },
};

/// Sets an object by the short name of its kind. `spec` may have a `metadata` and a `status`.
pub(super) fn set(volumes: &mut Volumes, kind: &str, name: &str, mut spec: Value) {
    let fields = spec.as_object_mut().expect("a spec is an object");
    let mut metadata = fields.remove("metadata").unwrap_or_else(|| json!({}));
    metadata["name"] = json!(name);
    metadata["uid"] = json!(name);
    let status = fields.remove("status").unwrap_or_default();
    match kind {
        "claim" => {
            let size = fields.remove("size").unwrap_or_else(|| json!("1Gi"));
            fields.entry("accessModes").or_insert(json!(["ReadWriteOnce"]));
            fields.insert("resources".to_owned(), json!({ "requests": { "storage": size } }));
            let key = ClaimKey { namespace: "default".into(), name: name.into() };
            let object = json!({ "metadata": metadata, "spec": spec, "status": status });
            let claim = PersistentVolumeClaim::from_value(object).expect("a claim");
            volumes.set_claim(key, Some(Arc::new(Claim::new(&claim))));
        }
        "volume" => {
            let size = fields.remove("size").unwrap_or_else(|| json!("1Gi"));
            fields.entry("accessModes").or_insert(json!(["ReadWriteOnce"]));
            fields.insert("capacity".to_owned(), json!({ "storage": size }));
            if let Some(node) = fields.remove("node") {
                let host =
                    json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] });
                let terms = json!([{ "matchExpressions": [host] }]);
                let affinity = json!({ "required": { "nodeSelectorTerms": terms } });
                fields.insert("nodeAffinity".to_owned(), affinity);
            }
            let status = json!({ "phase": "Available" });
            let object = json!({ "metadata": metadata, "spec": spec, "status": status });
            let volume = PersistentVolume::from_value(object).expect("a volume");
            volumes.set_volume(&name.into(), Some(Arc::new(Volume::new(&volume))));
        }
        "class" => {
            fields.entry("volumeBindingMode").or_insert(json!("WaitForFirstConsumer"));
            fields.entry("provisioner").or_insert(json!("kubernetes.io/no-provisioner"));
            spec["metadata"] = metadata;
            let class = StorageClass::from_value(spec).expect("a class");
            volumes.set_class(name.into(), Some(Arc::new(Class::new(&class))));
        }
        "driver" => {
            let object = json!({ "metadata": metadata, "spec": spec });
            let driver = CSIDriver::from_value(object).expect("a driver");
            volumes.set_driver(name.into(), Some(Arc::new(Driver::new(&driver))));
        }
        "capacity" => {
            spec["metadata"] = metadata;
            let capacity = CSIStorageCapacity::from_value(spec).expect("a capacity");
            let key = ObjectKey::new("kube-system", name);
            volumes.set_capacity(&key, Some(Arc::new(Capacity::new(&capacity))));
        }
        "csinode" => {
            let object = json!({ "metadata": metadata, "spec": spec });
            let node = CSINode::from_value(object).expect("a CSINode");
            volumes.set_limits(name.into(), Some(Arc::new(VolumeLimits::new(&node))));
        }
        "attachment" => {
            let object = json!({ "metadata": metadata, "spec": spec });
            let attachment = VolumeAttachment::from_value(object).expect("an attachment");
            volumes.set_attachment(&name.into(), Some(Arc::new(Attachment::new(&attachment))));
        }
        _ => panic!("unknown kind {kind}"),
    }
}

/// `, CLAIM takes VOLUME` and `, CLAIM is provisioned`.
pub(super) fn describe(pod: &PodInfo, cluster: &Snapshot, slot: usize) -> String {
    let Some(plan) = cluster.plan_volumes(pod, slot) else { return String::new() };
    let taken = plan.bindings.iter().map(|b| format!(", {} takes {}", b.claim.key.name, b.volume));
    let new = plan.provisions.iter().map(|claim| format!(", {} is provisioned", claim.key.name));
    taken.chain(new).collect()
}

/// The overrides of a claim that is bound to a volume.
fn bound_to(volume: &str) -> Value {
    let annotations = json!({ "pv.kubernetes.io/bind-completed": "yes" });
    json!({ "volumeName": volume, "metadata": { "annotations": annotations } })
}

#[test]
fn bound_volumes_restrict_nodes() {
    let claim = bound_to("disk");
    check(
        &format!(
            r#"
            node a
            node b
            volume disk {{"node": "b"}}
            claim data {claim}
            schedule {{"claims": ["data"]}}
            "#
        ),
        &expect![[r#"
            a VolumeBinding for good: ["node(s) didn't match PersistentVolume's node affinity"]
            b 97
            => b"#]],
    );
}

#[test]
fn pods_whose_claims_are_not_ready_are_rejected_with_the_reason() {
    let cases = [
        ("class slow {}", "data"),
        (r#"claim data {"storageClassName": "missing"}"#, "data"),
        (r#"claim data {"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}"#, "data"),
        (r#"claim data {"volumeName": "disk", "status": {"phase": "Lost"}}"#, "data"),
        (r#"claim data {"volumeName": "disk"}"#, "data"),
    ];
    let mut answers = Vec::new();
    for (object, claim) in cases {
        let pod = format!(r#"schedule {{"claims": ["{claim}"]}}"#);
        answers.push(answer(&format!("node a\n{object}\n{pod}")));
    }
    let gone = bound_to("gone");
    answers
        .push(answer(&format!("node a\nclaim data {gone}\nschedule {{\"claims\": [\"data\"]}}")));
    let ephemeral = r#"schedule {"volumes": [{"name": "tmp", "ephemeral": {}}]}"#;
    answers.push(answer(&format!("node a\n{ephemeral}")));
    answers.push(answer(&format!("node a\nclaim new-tmp {{}}\n{ephemeral}")));
    let expected = expect![[r#"
        => 0/1 nodes are available: persistentvolumeclaim "data" not found.
        => 0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims.
        => 0/1 nodes are available: persistentvolumeclaim "data" is being deleted.
        => 0/1 nodes are available: persistentvolumeclaim "data" bound to non-existent persistentvolume "disk".
        => 0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims.
        => 0/1 nodes are available: persistentvolume "gone" not found.
        => 0/1 nodes are available: waiting for ephemeral volume controller to create the persistentvolumeclaim "new-tmp".
        => 0/1 nodes are available: PVC default/new-tmp was not created for pod default/new (pod is not owner)."#]];
    expected.assert_eq(&answers.join("\n"));
}

#[test]
fn unbound_claim_takes_the_smallest_suitable_volume_of_a_node() {
    check(
        r#"
        node a
        node b
        node c
        class disks
        volume small-a {"node": "a", "size": "1Gi", "storageClassName": "disks"}
        volume large-a {"node": "a", "size": "9Gi", "storageClassName": "disks"}
        volume fit-a {"node": "a", "size": "5Gi", "storageClassName": "disks"}
        volume block-a {"node": "a", "size": "5Gi", "storageClassName": "disks", "volumeMode": "Block"}
        volume other-b {"node": "b", "size": "5Gi", "storageClassName": "other"}
        volume shared {"size": "7Gi", "storageClassName": "disks", "accessModes": ["ReadOnlyMany"]}
        claim data {"size": "2Gi", "storageClassName": "disks"}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            a 97
            b VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            c VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            => a, data takes fit-a"#]],
    );
}

#[test]
fn claims_of_one_pod_take_different_volumes() {
    check(
        r#"
        node a
        node b
        class disks
        volume one {"node": "a", "size": "3Gi", "storageClassName": "disks"}
        volume two {"node": "a", "size": "8Gi", "storageClassName": "disks"}
        volume three {"node": "b", "size": "8Gi", "storageClassName": "disks"}
        claim large {"size": "3Gi", "storageClassName": "disks"}
        claim small {"size": "1Gi", "storageClassName": "disks"}
        schedule {"claims": ["large", "small"]}
        "#,
        &expect![[r#"
            a 97
            b VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            => a, small takes one, large takes two"#]],
    );
}

#[test]
fn volume_that_a_user_reserved_for_a_claim_is_preferred() {
    check(
        r#"
        node a
        node b
        class disks
        volume free {"size": "1Gi", "storageClassName": "disks"}
        volume mine {"node": "b", "size": "8Gi", "storageClassName": "disks", "claimRef": {"namespace": "default", "name": "data"}}
        claim data {"storageClassName": "disks"}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            a VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            b 97
            => b, data takes mine"#]],
    );
}

#[test]
fn volumes_are_provisioned_where_class_and_node_allow_it() {
    check(
        r#"
        node a {"labels": {"zone": "1"}}
        node b {"labels": {"zone": "2"}}
        node c {"labels": {"zone": "2"}}
        class fast {"provisioner": "disks.example.com", "allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": ["2", "3"]}]}]}
        driver disks.example.com {"storageCapacity": true}
        capacity b {"storageClassName": "fast", "capacity": "5Gi", "nodeTopology": {"matchLabels": {"kubernetes.io/hostname": "b"}}}
        capacity c {"storageClassName": "fast", "capacity": "9Gi", "maximumVolumeSize": "3Gi", "nodeTopology": {"matchLabels": {"kubernetes.io/hostname": "c"}}}
        claim data {"size": "4Gi", "storageClassName": "fast"}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            a VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            b 97
            c VolumeBinding for good: ["node(s) did not have enough free storage"]
            => b, data is provisioned"#]],
    );
}

#[test]
fn local_volumes_need_a_node_that_makes_them() {
    check(
        r#"
        node old
        node new {"annotations": {"kontiki.dev/local-volumes": "/var/lib/volumes"}}
        class local {"provisioner": "kontiki.dev/local"}
        claim data {"storageClassName": "local"}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            old VolumeBinding for good: ["node(s) did not have enough free storage"]
            new 97
            => new, data is provisioned"#]],
    );
}

#[test]
fn replicated_volumes_need_a_node_that_can_hold_a_copy() {
    check(
        r#"
        node old
        node new {"annotations": {"kontiki.dev/replication-key": "k"}}
        node full {"annotations": {"kontiki.dev/replication-key": "k", "kontiki.dev/replication-room": "0"}}
        class twice {"provisioner": "kontiki.dev/replicated"}
        claim data {"storageClassName": "twice", "resources": {"requests": {"storage": "1"}}}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            old VolumeBinding for good: ["node(s) cannot hold a copy of a replicated volume"]
            new 97
            full VolumeBinding for good: ["node(s) did not have enough free storage"]
            => new, data is provisioned"#]],
    );
}

#[test]
fn pod_avoids_the_copy_that_is_behind() {
    let record = kontiki_replication::StoredRecord::new(0).encode_next();
    let volume = json!({"metadata": {
        "annotations": {"kontiki.dev/replication": record},
        "labels": {"copy.kontiki.dev/a": "second", "copy.kontiki.dev/b": "first"},
    }});
    let claim = bound_to("disk");
    check(
        &format!(
            r#"
            node a
            node b
            volume disk {volume}
            claim data {claim}
            schedule {{"claims": ["data"]}}
            "#
        ),
        &expect![[r#"
            a VolumeBinding for good: ["node(s) had a copy of a volume that is not current"]
            b 97
            => b"#]],
    );
}

#[test]
fn pods_of_a_replicated_volume_share_a_node_unless_it_moves() {
    let mut stored = kontiki_replication::StoredRecord::new(0);
    stored.record.standby = kontiki_replication::Standby::Ready;
    let claim = bound_to("disk");
    for (wanted, user, expected) in [
        (
            "",
            "a",
            expect![[r#"
                a 95
                b VolumeRestrictions for good: ["node(s) had a copy of a volume that a pod uses on the other node"]
                => a"#]],
        ),
        (
            "",
            "b",
            expect![[r#"
                a VolumeRestrictions for good: ["node(s) had a copy of a volume that a pod uses on the other node"]
                b 95
                => b"#]],
        ),
        (
            r#"{"writer":"b"}"#,
            "a",
            expect![[r#"
            a VolumeBinding for good: ["node(s) had a volume that is moving to another node"]
            b 97
            => b"#]],
        ),
    ] {
        let volume = json!({"metadata": {
            "annotations": {
                "kontiki.dev/replication": stored.encode_next(),
                "kontiki.dev/replication-move": wanted,
            },
            "labels": {"copy.kontiki.dev/a": "first", "copy.kontiki.dev/b": "second"},
        }});
        let cluster = format!(
            r#"
            node a
            node b
            volume disk {volume}
            claim data {claim}
            pod first on {user} {{"claims": ["data"]}}
            schedule {{"claims": ["data"]}}
            "#
        );
        check(&cluster, &expected);
    }
}

#[test]
fn claim_stays_with_its_selected_node() {
    check(
        r#"
        node a
        node b
        class fast {"provisioner": "disks.example.com"}
        claim data {"storageClassName": "fast", "metadata": {"annotations": {"volume.kubernetes.io/selected-node": "b"}}}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            a VolumeBinding for good: ["node(s) didn't find available persistent volumes to bind"]
            b 97
            => b, data is provisioned"#]],
    );
}

#[test]
fn exclusive_claim_has_one_pod() {
    check(
        r#"
        node a
        node b
        class fast {"provisioner": "disks.example.com"}
        claim data {"storageClassName": "fast", "accessModes": ["ReadWriteOncePod"]}
        pod first on a {"claims": ["data"]}
        schedule {"claims": ["data"]}
        "#,
        &expect![[r#"
            a VolumeRestrictions: ["node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"]
            b VolumeRestrictions: ["node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"]
            => 0/2 nodes are available: 2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod."#]],
    );
}

#[test]
fn volumes_per_node_are_limited_by_driver() {
    let limits = r#"{"drivers": [{"name": "disks", "nodeID": "n", "allocatable": {"count": 2}}]}"#;
    let csi = |handle: &str| json!({ "driver": "disks", "volumeHandle": handle });
    let volume = |handle: &str| json!({ "csi": csi(handle) });
    let (one, two, three) = (volume("1"), volume("2"), volume("3"));
    let attached = |node: &str, volume: &str| {
        let source = json!({ "persistentVolumeName": volume });
        json!({ "attacher": "disks", "nodeName": node, "source": source })
    };
    check(
        &format!(
            r#"
            node full
            node shares
            node leaving
            node free
            node unlimited
            csinode full {limits}
            csinode shares {limits}
            csinode leaving {limits}
            csinode free {limits}
            volume one {one}
            volume two {two}
            volume three {three}
            class fast {{"provisioner": "disks"}}
            claim one {}
            claim two {}
            claim three {}
            claim new {{"storageClassName": "fast"}}
            pod x on full {{"claims": ["one", "new"]}}
            pod y on shares {{"claims": ["two", "three"]}}
            pod z on free {{"claims": ["one"]}}
            attachment one {}
            attachment same {}
            attachment other {}
            schedule {{"claims": ["two"]}}
            "#,
            bound_to("one"),
            bound_to("two"),
            bound_to("three"),
            attached("leaving", "one"),
            attached("free", "one"),
            attached("leaving", "three"),
        ),
        &expect![[r#"
            full NodeVolumeLimits: ["node(s) exceed max volume count"]
            shares 95
            leaving NodeVolumeLimits: ["node(s) exceed max volume count"]
            free 95
            unlimited 97
            => unlimited"#]],
    );
}

#[test]
fn node_must_be_in_the_zone_of_the_volume() {
    let claim = bound_to("disk");
    check(
        &format!(
            r#"
            node a {{"labels": {{"topology.kubernetes.io/zone": "1"}}}}
            node b {{"labels": {{"topology.kubernetes.io/zone": "2"}}}}
            node c {{"labels": {{"topology.kubernetes.io/region": "r"}}}}
            node d
            volume disk {{"metadata": {{"labels": {{"failure-domain.beta.kubernetes.io/zone": "2__3"}}}}}}
            claim data {claim}
            schedule {{"claims": ["data"]}}
            "#
        ),
        &expect![[r#"
            d 97
            a VolumeZone for good: ["node(s) had no available volume zone"]
            b 97
            c VolumeZone for good: ["node(s) had no available volume zone"]
            => d"#]],
    );
}
