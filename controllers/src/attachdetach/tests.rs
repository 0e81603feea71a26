//! Plans for attaching and detaching volumes.

mod convergence;

use expect_test::{Expect, expect};

use super::AttachDetach;
use crate::{
    action::Plan,
    cluster_cache::Key,
    controller::Controller,
    testing::{Fake, context_at, render},
};

const VOLUME: &str = "
    claim data volume=v phase=Bound bound
    volume v claim=data csi=d
    ";
const IN_USE: &str = r#"{"status": {"volumesInUse": ["kubernetes.io/csi/d^h"]}}"#;
const LISTED: &str =
    r#"{"status": {"volumesAttached": [{"name": "kubernetes.io/csi/d^h", "devicePath": ""}]}}"#;

fn plan(fake: &Fake) -> Plan {
    AttachDetach::default().plan(&fake.cache, &Key::new("", "v"), context_at(fake.moment()))
}

fn check(text: &str, expected: &Expect) {
    expected.assert_eq(&render(&plan(&Fake::new(&format!("{VOLUME}\n{text}")))));
}

#[test]
fn volume_is_attached_to_the_node_of_its_pod() {
    check(
        "node n1 ready\npod a node=n1 claims=data",
        &expect![
            "create VolumeAttachment csi-8e3bb36fda804646cae96ea9b03b4b77d9b692e45ea0ddda23cccc30a6b1c3fe"
        ],
    );
    check(
        "node n1 ready\npod a claims=data",
        &expect!["because it is attached where pods need it"],
    );
    check(
        "node n1 ready\npod a node=n1 claims=data phase=Succeeded",
        &expect!["because it is attached where pods need it"],
    );
    let driver = r#"CSIDriver d {"spec": {"attachRequired": false}}"#;
    check(
        &format!("{driver}\nnode n1 ready\npod a node=n1 claims=data"),
        &expect!["because d needs no attachment"],
    );
}

#[test]
fn attachment_that_its_driver_does_not_need_is_deleted_unless_it_is_mounted() {
    let objects = r#"CSIDriver d {"spec": {"attachRequired": false}}
        pod a node=n1 claims=data
        attachment x volume=v node=n1"#;
    check(&format!("node n1 ready\n{objects}"), &expect!["delete VolumeAttachment x"]);
    check(&format!("node n1 ready {IN_USE}\n{objects}"), &expect!["because d attaches it to n1"]);
}

#[test]
fn kubelet_may_mount_what_is_attached() {
    let pod = "pod a node=n1 claims=data";
    check(
        &format!("node n1 ready\n{pod}\nattachment x volume=v node=n1"),
        &expect!["because d attaches it to n1"],
    );
    let attached = "attachment x volume=v node=n1 attached";
    check(
        &format!("node n1 ready\n{pod}\n{attached}"),
        &expect![[r#"
        status Node n1 {status:{volumesAttached:[{devicePath: name:kubernetes.io/csi/d^h}]}}
          SuccessfulAttachVolume: AttachVolume.Attach succeeded for volume "v" "#]],
    );
    check(
        &format!("node n1 ready {LISTED}\n{pod}\n{attached}"),
        &expect!["because it is attached where pods need it"],
    );
    let failed = r#"attachment x volume=v node=n1 {"status": {"attachError": {"message": "no"}}}"#;
    check(
        &format!("node n1 ready\n{pod}\n{failed}"),
        &expect![[r#"
        FailedAttachVolume: AttachVolume.Attach failed for volume "v" : no
        because d attaches it to n1"#]],
    );
}

#[test]
fn volume_for_one_node_is_not_attached_to_two() {
    let nodes = "node n1 ready\nnode n2 ready";
    check(
        &format!("{nodes}\npod a node=n1 claims=data\npod b node=n2 claims=data"),
        &expect![[r#"
            create VolumeAttachment csi-8e3bb36fda804646cae96ea9b03b4b77d9b692e45ea0ddda23cccc30a6b1c3fe
            FailedAttachVolume: Multi-Attach error for volume "v" Volume is already used by pod(s) a
            because it is on another node than n2"#]],
    );
    check(
        &format!("{nodes}\npod b node=n2 claims=data\nattachment x volume=v node=n1 attached"),
        &expect![[r#"
            delete VolumeAttachment x
            FailedAttachVolume: Multi-Attach error for volume "v" Volume is already exclusively attached to one node and can't be attached to another
            because it is on another node than n2"#]],
    );
}

#[test]
fn volume_is_detached_once_it_is_unmounted() {
    let attached = "attachment x volume=v node=n1 attached";
    check(
        &format!("node n1 ready {IN_USE}\n{attached}"),
        &expect!["because it is still mounted on n1"],
    );
    check(
        &format!("node n1 ready {LISTED}\n{attached}"),
        &expect!["status Node n1 {status:{volumesAttached:null}}"],
    );
    check(&format!("node n1 ready\n{attached}"), &expect!["delete VolumeAttachment x"]);
    check(
        &format!("node n1 ready {LISTED}\n{attached} deleting finalizers=f"),
        &expect![[r#"
        status Node n1 {status:{volumesAttached:null}}
        because d detaches it from n1"#]],
    );
}

#[test]
fn without_the_timeout_only_the_taint_forces_a_detach() {
    let lost = format!("node n1 ready=Unknown {IN_USE}");
    let off = lost.replace("Unknown", "Unknown taints=node.kubernetes.io/out-of-service:NoExecute");
    let stays = "because it is still mounted on n1";
    let leaves = "delete VolumeAttachment x";
    for (node, expected) in [(&*lost, stays), ("", stays), (&off, leaves)] {
        let mut fake =
            Fake::new(&format!("{VOLUME}\n{node}\nattachment x volume=v node=n1 attached"));
        fake.cache.leading_since = Some(fake.moment().instant);
        fake.now += jiff::SignedDuration::from_secs(1000);
        let controller = AttachDetach { never_times_out: true };
        let plan = controller.plan(&fake.cache, &Key::new("", "v"), context_at(fake.moment()));
        assert_eq!(render(&plan), expected, "{node}");
    }
}

#[test]
fn volume_leaves_a_node_that_cannot_unmount_it() {
    let attached = "attachment x volume=v node=n1 attached";
    let taint = "taints=node.kubernetes.io/out-of-service:NoExecute";
    check(
        &format!("node n1 ready=Unknown {taint} {IN_USE}\n{attached}"),
        &expect!["delete VolumeAttachment x"],
    );

    let pod = "pod a node=n1 claims=data";
    let mut fake =
        Fake::new(&format!("{VOLUME}\nnode n1 ready=Unknown {IN_USE}\n{attached}\n{pod}"));
    fake.cache.leading_since = Some(fake.moment().instant);
    expect![[r#"
        status Node n1 {status:{volumesAttached:[{devicePath: name:kubernetes.io/csi/d^h}]}}
          SuccessfulAttachVolume: AttachVolume.Attach succeeded for volume "v" "#]]
    .assert_eq(&render(&plan(&fake)));
    fake.now += jiff::SignedDuration::from_secs(1000);
    fake.remove(crate::cluster_cache::Kind::Pod, &Key::new("default", "a"));
    fake.now += jiff::SignedDuration::from_secs(60);
    expect![[r#"
        because it is still mounted on n1
        recheck after 300 s"#]]
    .assert_eq(&render(&plan(&fake)));
    fake.now += jiff::SignedDuration::from_secs(300);
    expect!["delete VolumeAttachment x"].assert_eq(&render(&plan(&fake)));
}
