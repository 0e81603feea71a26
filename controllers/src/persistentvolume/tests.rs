//! Plans for binding, provisioning and reclaiming volumes.

mod convergence;
mod local;

use expect_test::{Expect, expect};

use super::{ClaimBinder, VolumeBinder};
use crate::{
    controller::Controller,
    testing::{Fake, cache, context, key, render},
};

/// Compares the next plan of the claim `data`.
fn check_claim(text: &str, expected: &Expect) {
    expected.assert_eq(&render(&ClaimBinder.plan(&cache(text), &key("data"), context())));
}

/// Compares the next plan of the volume `v`.
fn check_volume(text: &str, expected: &Expect) {
    let volume = crate::cluster_cache::Key::new("", "v");
    expected.assert_eq(&render(&VolumeBinder.plan(&cache(text), &volume, context())));
}

#[test]
fn claim_gets_the_smallest_volume_that_has_all_it_asks_for() {
    check_claim(
        "
        claim data class=s size=2Gi
        volume small class=s size=1Gi
        volume large class=s size=9Gi
        volume other class=t size=2Gi
        volume block class=s size=2Gi mode=Block
        volume fails class=s size=2Gi phase=Failed
        volume going class=s size=2Gi deleting
        volume taken class=s size=2Gi claim=other
        volume v class=s size=3Gi
        ",
        &expect![[r#"
            patch PersistentVolume v {spec:{claimRef:{apiVersion:v1 kind:PersistentVolumeClaim namespace:default name:data uid:PersistentVolumeClaim/data resourceVersion:101}} metadata:{annotations:{pv.kubernetes.io/bound-by-controller:yes}}}
            patch PersistentVolumeClaim data {spec:{volumeName:v} metadata:{annotations:{pv.kubernetes.io/bind-completed:yes pv.kubernetes.io/bound-by-controller:yes}}}"#]],
    );
}

#[test]
fn labels_of_volumes_are_selected() {
    check_claim(
        r#"
        claim data class=s {"spec": {"selector": {"matchLabels": {"disk": "ssd"}}}}
        volume a class=s labels=disk:hdd
        volume b class=s labels=disk:ssd
        "#,
        &expect![[r#"
            patch PersistentVolume b {spec:{claimRef:{apiVersion:v1 kind:PersistentVolumeClaim namespace:default name:data uid:PersistentVolumeClaim/data resourceVersion:101}} metadata:{annotations:{pv.kubernetes.io/bound-by-controller:yes}}}
            patch PersistentVolumeClaim data {spec:{volumeName:b} metadata:{annotations:{pv.kubernetes.io/bind-completed:yes pv.kubernetes.io/bound-by-controller:yes}}}"#]],
    );
}

#[test]
fn reserved_volume_is_taken_before_any_other() {
    check_claim(
        "
        claim data class=s
        volume a class=s
        volume b class=s size=5Gi reserved=data
        ",
        &expect![[r#"
            patch PersistentVolume b {spec:{claimRef:{uid:PersistentVolumeClaim/data resourceVersion:101}}}
            patch PersistentVolumeClaim data {spec:{volumeName:b} metadata:{annotations:{pv.kubernetes.io/bind-completed:yes pv.kubernetes.io/bound-by-controller:yes}}}"#]],
    );
}

#[test]
fn binding_that_was_interrupted_is_finished() {
    check_claim(
        "
        claim data class=s
        volume a class=s
        volume b class=s claim=data bycontroller
        ",
        &expect![
            "patch PersistentVolumeClaim data {spec:{volumeName:b} metadata:{annotations:{pv.kubernetes.io/bind-completed:yes pv.kubernetes.io/bound-by-controller:yes}}}"
        ],
    );
    check_claim(
        "
        claim data class=s volume=b bound
        volume b class=s claim=data size=2Gi
        ",
        &expect![[r#"
            status PersistentVolumeClaim data {status:{phase:Bound accessModes:[ReadWriteOnce] capacity:{storage:2Gi}}}
            because it is bound to the volume b"#]],
    );
}

#[test]
fn requested_volume_has_to_fit() {
    check_claim("claim data volume=v", &expect!["because the volume v does not exist"]);
    check_claim(
        "
        claim data volume=v size=5Gi
        volume v
        ",
        &expect![[r#"
            VolumeMismatch: Cannot bind to requested volume "v": requested PV is too small
            because Cannot bind to requested volume "v": requested PV is too small
            recheck after 900 s"#]],
    );
    check_claim(
        "
        claim data volume=v
        volume v claim=other
        ",
        &expect![[r#"
            FailedBinding: volume "v" already bound to a different claim.
            because volume "v" already bound to a different claim.
            recheck after 900 s"#]],
    );
}

#[test]
fn claim_whose_volume_is_gone_is_lost() {
    check_claim(
        "claim data volume=v bound phase=Bound capacity=1Gi",
        &expect![[r#"
        status PersistentVolumeClaim data {status:{capacity:null phase:Lost}}
          ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!
        because Bound claim has lost its PersistentVolume. Data on the volume is lost!"#]],
    );
    check_claim(
        "claim data bound phase=Bound",
        &expect![[r#"
        status PersistentVolumeClaim data {status:{phase:Lost}}
          ClaimLost: Bound claim has lost reference to PersistentVolume. Data on the volume is lost!
        because Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"#]],
    );
    check_claim(
        "
        claim data volume=v bound phase=Bound
        volume v claim=other
        ",
        &expect![[r#"
            status PersistentVolumeClaim data {status:{phase:Lost}}
              ClaimMisbound: Two claims are bound to the same volume, this one is bound incorrectly
            because Two claims are bound to the same volume, this one is bound incorrectly"#]],
    );
}

#[test]
fn claim_tells_what_it_waits_for() {
    check_claim(
        "claim data class=",
        &expect![[r#"
        FailedBinding: no persistent volumes available for this claim and no storage class is set
        because no persistent volumes available for this claim and no storage class is set
        recheck after 900 s"#]],
    );
    check_claim(
        "claim data class=s",
        &expect![[r#"
        ProvisioningFailed: storageclass.storage.k8s.io "s" not found
        because storageclass.storage.k8s.io "s" not found
        recheck after 900 s"#]],
    );
    let late = "
        class s late
        volume v class=s
        claim data class=s
        ";
    check_claim(
        late,
        &expect![[r#"
        WaitForFirstConsumer: waiting for first consumer to be created before binding
        because waiting for first consumer to be created before binding
        recheck after 900 s"#]],
    );
    check_claim(
        &format!("{late}\npod a claims=data"),
        &expect![[r#"
        WaitForPodScheduled: waiting for pod a to be scheduled
        because waiting for pod a to be scheduled
        recheck after 900 s"#]],
    );
    check_claim(
        &format!("{late}\npod a claims=data\npod b claims=data"),
        &expect![[r#"
        WaitForPodScheduled: waiting for pods a,b to be scheduled
        because waiting for pods a,b to be scheduled
        recheck after 900 s"#]],
    );
}

#[test]
fn external_provisioner_is_named_on_the_claim() {
    check_claim(
        "
        class s provisioner=example.com/s
        claim data class=s
        ",
        &expect![[r#"
            patch PersistentVolumeClaim data {metadata:{annotations:{volume.beta.kubernetes.io/storage-provisioner:example.com/s volume.kubernetes.io/storage-provisioner:example.com/s}}}
            ExternalProvisioning: Waiting for a volume to be created either by the external provisioner 'example.com/s' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered.
            because example.com/s makes its volume
            recheck after 900 s"#]],
    );
    check_claim(
        "
        class s provisioner=kubernetes.io/aws-ebs late
        claim data class=s selected=n1
        ",
        &expect![[r#"
            patch PersistentVolumeClaim data {metadata:{annotations:{volume.beta.kubernetes.io/storage-provisioner:ebs.csi.aws.com volume.kubernetes.io/storage-provisioner:ebs.csi.aws.com}}}
            ExternalProvisioning: Waiting for a volume to be created either by the external provisioner 'ebs.csi.aws.com' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered.
            because ebs.csi.aws.com makes its volume
            recheck after 900 s"#]],
    );
    check_claim(
        "
        class s provisioner=kubernetes.io/no-provisioner
        claim data class=s
        ",
        &expect![[r#"
            ProvisioningFailed: no volume plugin matched name: kubernetes.io/no-provisioner
            because no volume plugin matched name: kubernetes.io/no-provisioner
            recheck after 900 s"#]],
    );
}

#[test]
fn claim_without_a_class_gets_the_newest_default() {
    check_claim(
        "
        class old default age=900
        class new default age=100
        class newest age=1
        claim data
        ",
        &expect!["patch PersistentVolumeClaim data {spec:{storageClassName:new}}"],
    );
}

#[test]
fn volume_follows_its_claim() {
    check_volume(
        "volume v phase=Pending",
        &expect![[r#"
        status PersistentVolume v {status:{phase:Available lastPhaseTransitionTime:2033-05-18T03:33:20Z}}
        because its phase is Available"#]],
    );
    check_volume(
        "volume v phase=Pending reserved=data",
        &expect![[r#"
        status PersistentVolume v {status:{phase:Available lastPhaseTransitionTime:2033-05-18T03:33:20Z}}
        because its phase is Available"#]],
    );
    let bound = "
        claim data volume=v
        volume v claim=data
        ";
    check_volume(
        bound,
        &expect![[r#"
        status PersistentVolume v {status:{phase:Bound lastPhaseTransitionTime:2033-05-18T03:33:20Z}}
        because its phase is Bound"#]],
    );
    let elsewhere = "claim data volume=other\nvolume v claim=data";
    check_volume(elsewhere, &expect!["patch PersistentVolume v {spec:{claimRef:{uid:null}}}"]);
    check_volume(
        &format!("{elsewhere} bycontroller"),
        &expect![
            "patch PersistentVolume v {spec:{claimRef:null} metadata:{annotations:{pv.kubernetes.io/bound-by-controller:null}}}"
        ],
    );
    check_volume(
        &format!("{elsewhere} policy=Delete by=example.com/s"),
        &expect![[r#"
        status PersistentVolume v {status:{phase:Released lastPhaseTransitionTime:2033-05-18T03:33:20Z}}
        because its phase is Released"#]],
    );
}

#[test]
fn reclaim_policy_applies_once_the_claim_is_gone() {
    check_volume(
        "volume v claim=data phase=Bound",
        &expect![[r#"
        status PersistentVolume v {status:{phase:Released lastPhaseTransitionTime:2033-05-18T03:33:20Z}}
        because its phase is Released"#]],
    );
    let released = "volume v claim=data phase=Released";
    for (attributes, expected) in [
        ("", expect!["because it is retained"]),
        ("policy=Delete by=example.com/s", expect!["because example.com/s deletes it"]),
        ("policy=Delete csi=d", expect!["because d deletes it"]),
        ("policy=Delete by=kontiki.dev/local", expect!["delete PersistentVolume v"]),
        (
            "policy=Delete",
            expect![[r#"
            status PersistentVolume v {status:{phase:Failed lastPhaseTransitionTime:2033-05-18T03:33:20Z message:error getting deleter volume plugin for volume "v": no deletable volume plugin matched}}
              VolumeFailedDelete: error getting deleter volume plugin for volume "v": no deletable volume plugin matched
            because error getting deleter volume plugin for volume "v": no deletable volume plugin matched"#]],
        ),
        (
            "policy=Recycle",
            expect![[r#"
            status PersistentVolume v {status:{phase:Failed lastPhaseTransitionTime:2033-05-18T03:33:20Z message:No recycler plugin found for the volume!}}
              VolumeFailedRecycle: No recycler plugin found for the volume!
            because No recycler plugin found for the volume!"#]],
        ),
    ] {
        check_volume(&format!("{released} {attributes}"), &expected);
    }
}

#[test]
fn volume_is_not_released_before_the_cache_shows_all_claims() {
    let mut fake = Fake::new("volume v claim=data phase=Bound");
    fake.cache
        .set_revision_seen(crate::cluster_cache::Kind::PersistentVolumeClaim, Box::new(|| 100));
    let volume = crate::cluster_cache::Key::new("", "v");
    expect![[r#"
        because the cache may not show the PersistentVolumeClaim default/data yet
        awaits PersistentVolumeClaim at 101"#]]
    .assert_eq(&render(&VolumeBinder.plan(&fake.cache, &volume, context())));
}
