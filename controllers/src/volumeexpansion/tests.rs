//! Plans for claims that grow.

use expect_test::{Expect, expect};
use kontiki_json::json;

use super::{PRE_RESIZE_CAPACITY, VolumeExpander};
use crate::{
    cluster_cache::{Change, Delta, Key, Kind},
    controller::{Controller, Keys},
    testing::{Fake, cache, context, key, render},
};

fn check(text: &str, expected: &Expect) {
    expected.assert_eq(&render(&VolumeExpander.plan(&cache(text), &key("data"), context())));
}

#[test]
fn volumes_of_csi_drivers_are_left_to_their_resizers() {
    check(
        "
        claim data size=2Gi capacity=1Gi volume=v phase=Bound bound
        volume v claim=data csi=d
        ",
        &expect![[r#"
            ExternalExpanding: waiting for an external controller to expand this PVC
            because waiting for an external controller to expand this PVC"#]],
    );
}

/// A resizer annotates the volume too, which must not repeat the event.
#[test]
fn only_changes_of_local_volumes_wake_their_claims() {
    let woken_by = |provisioner: &str| {
        let cache = cache(&format!(
            "
            claim data size=2Gi capacity=1Gi volume=v phase=Bound bound
            volume v claim=data by={provisioner}
            "
        ));
        let mut volume = (**cache.persistent_volumes.get(&Key::new("", "v")).unwrap()).clone();
        volume.annotate(PRE_RESIZE_CAPACITY, "1Gi");
        let mut keys = Keys::new();
        let change = Change::PersistentVolume(Delta { old: None, new: Some(&volume) });
        VolumeExpander.wake(&cache, &change, &mut keys);
        keys
    };
    assert_eq!(woken_by("kontiki.dev/local"), Keys::from([key("data")]));
    assert_eq!(woken_by("csi.example.com"), Keys::new());
}

#[test]
fn only_bound_claims_that_ask_for_more_are_expanded() {
    let volume = "volume v claim=data by=kontiki.dev/local";
    let claim = "claim data size=1Gi capacity=1Gi volume=v phase=Bound bound";
    check(&format!("{claim}\n{volume}"), &expect!["because it has the requested size"]);
    check(&format!("claim data size=2Gi volume=v\n{volume}"), &expect!["because it is not bound"]);
    check(
        "claim data size=2Gi capacity=1Gi volume=v phase=Bound bound",
        &expect!["because it is not bound"],
    );
}

#[test]
fn local_volume_is_enlarged_and_its_node_finishes() {
    let mut fake = Fake::new(
        "
        claim data size=2Gi capacity=1Gi volume=v phase=Bound bound
        volume v claim=data by=kontiki.dev/local
        ",
    );
    let next = |fake: &mut Fake, expected: &Expect| {
        let plan = VolumeExpander.plan(&fake.cache, &key("data"), context());
        expected.assert_eq(&render(&plan));
        fake.apply(plan, |_| {});
    };
    next(
        &mut fake,
        &expect![[r#"
        status PersistentVolumeClaim data {status:{allocatedResources:{storage:2Gi} allocatedResourceStatuses:{storage:NodeResizePending} conditions:[{type:Resizing status:True lastProbeTime:null lastTransitionTime:2033-05-18T03:33:20Z}, {type:FileSystemResizePending status:True lastProbeTime:null lastTransitionTime:2033-05-18T03:33:20Z message:Waiting for user to (re-)start a pod to finish file system resize of volume on node.}]} metadata:{annotations:{volume.kubernetes.io/storage-resizer:kontiki.dev/local}}}
        patch PersistentVolume v {spec:{capacity:{storage:2Gi}} metadata:{annotations:{volume.alpha.kubernetes.io/pre-resize-capacity:1Gi}}}
        because the kubelet expands the file system of v"#]],
    );
    next(&mut fake, &expect!["because the kubelet expands the file system of v"]);
    // The kubelet has grown the file system.
    let mut claim = fake.get(Kind::PersistentVolumeClaim, &key("data")).expect("a claim").clone();
    claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "2Gi"}});
    fake.put(Kind::PersistentVolumeClaim, claim);
    next(
        &mut fake,
        &expect![
            "patch PersistentVolume v {metadata:{annotations:{volume.alpha.kubernetes.io/pre-resize-capacity:null}}}"
        ],
    );
    next(&mut fake, &expect!["because it has the requested size"]);
    let volume = fake.get(Kind::PersistentVolume, &Key::new("", "v")).expect("a volume");
    assert_eq!(volume["spec"]["capacity"]["storage"], "2Gi");
}
