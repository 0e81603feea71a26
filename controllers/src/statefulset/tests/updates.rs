//! Updates of the template.

use expect_test::expect;
use kontiki_json::json;

use super::{Cluster, UpdateMode, template};
use crate::cluster_cache::Kind;

#[test]
fn update_replaces_one_pod_at_a_time_from_the_highest() {
    let mut cluster = Cluster::ready(&json!({}));
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.check(&expect![[r#"
        create ControllerRevision web-7db6d64c7c
        delete Pod web-2
          SuccessfulDelete: Delete Pod web-2 in StatefulSet web successful"#]]);
    cluster.check(&expect!["because web-2 is being deleted"]);
    cluster.kubelet();
    cluster.check(&expect![[r#"
        create Pod web-2
          SuccessfulCreate: Create Pod web-2 in StatefulSet web successful
        because web-2 is missing"#]]);
    cluster.check(&expect!["because web-2 is not ready"]);
    cluster.kubelet();
    cluster.check(&expect![[r#"
        delete Pod web-1
          SuccessfulDelete: Delete Pod web-1 in StatefulSet web successful"#]]);
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:2 web-1=web:2 web-2=web:2");
    expect![[r#"{"availableReplicas":3,"collisionCount":0,"currentRevision":"web-7db6d64c7c","observedGeneration":3,"replicas":3,"updateRevision":"web-7db6d64c7c","updatedReplicas":3,"readyReplicas":3,"currentReplicas":3}"#]].assert_eq(&cluster.status());
}

#[test]
fn pods_below_the_partition_keep_the_former_template() {
    let partition = |number: i32| json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": number}}});
    let mut cluster = Cluster::ready(&partition(2));
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=web:2");
    cluster.remove_pod("web-0");
    cluster.remove_pod("web-2");
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=web:2");
    cluster.edit(&partition(0));
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:2 web-1=web:2 web-2=web:2");
}

#[test]
fn pods_that_are_not_updated_yet_are_restored_without_a_partition() {
    let mut cluster = Cluster::ready(&json!({"updateStrategy": {"type": "RollingUpdate"}}));
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.check(&expect![[r#"
        create ControllerRevision web-7db6d64c7c
        delete Pod web-2
          SuccessfulDelete: Delete Pod web-2 in StatefulSet web successful"#]]);
    cluster.remove_pod("web-0");
    cluster.check(&expect![[r#"
        create Pod web-0
          SuccessfulCreate: Create Pod web-0 in StatefulSet web successful
        because web-0 is missing"#]]);
    assert!(cluster.pods().starts_with("web-0=web:1"), "{}", cluster.pods());
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:2 web-1=web:2 web-2=web:2");
}

#[test]
fn on_delete_updates_only_deleted_pods() {
    let mut cluster = Cluster::ready(&json!({"updateStrategy": {"type": "OnDelete"}}));
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=web:1");
    cluster.remove_pod("web-1");
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:2 web-2=web:1");
}

#[test]
fn corrected_template_gets_past_a_pod_that_does_not_start() {
    for policy in ["OrderedReady", "Parallel"] {
        let mut cluster = Cluster::ready(&json!({"podManagementPolicy": policy}));
        cluster.edit(&json!({"template": template("bad")}));
        for _ in 0..5 {
            let plan = cluster.plan();
            cluster.fake.apply(plan, |_| {});
            if cluster.pods().contains("web-2=bad") {
                cluster.set_pod("web-2", "Pending", false);
            } else {
                cluster.kubelet();
            }
        }
        assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=bad", "{policy}");
        cluster.edit(&json!({"template": template("web:3")}));
        cluster.settle();
        assert_eq!(cluster.pods(), "web-0=web:3 web-1=web:3 web-2=web:3", "{policy}");
    }
}

#[test]
fn first_template_can_be_corrected() {
    let mut cluster = Cluster::new(&json!({"template": template("bad")}));
    let plan = cluster.plan();
    cluster.fake.apply(plan, |_| {});
    cluster.set_pod("web-0", "Running", false);
    cluster.check(&expect!["because web-0 is not ready"]);
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.check(&expect![[r#"
        create ControllerRevision web-7db6d64c7c
        delete Pod web-0
          SuccessfulDelete: Delete Pod web-0 in StatefulSet web successful
        because web-0 has a template that never worked"#]]);
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:2 web-1=web:2 web-2=web:2");
}

#[test]
fn unready_pod_of_a_template_that_worked_is_left_alone() {
    let mut cluster = Cluster::ready(&json!({}));
    cluster.set_pod("web-1", "Running", false);
    cluster.edit(&json!({"template": template("web:2")}));
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=web:1");
    cluster.set_pod("web-1", "Running", true);
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:2 web-1=web:2 web-2=web:2");
}

#[test]
fn stuck_pods_outside_of_the_update_are_left_alone() {
    let strategies = [
        json!({"type": "OnDelete"}),
        json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}),
    ];
    for strategy in strategies {
        let mut cluster = Cluster::new(&json!({"updateStrategy": strategy}));
        let plan = cluster.plan();
        cluster.fake.apply(plan, |_| {});
        cluster.set_pod("web-0", "Pending", false);
        cluster.edit(&json!({"template": template("web:2")}));
        cluster.settle();
        assert_eq!(cluster.pods(), "web-0=web:1", "{strategy}");
    }
}

#[test]
fn undo_uses_the_former_revision_and_old_ones_are_deleted() {
    let mut cluster = Cluster::ready(&json!({"revisionHistoryLimit": 1}));
    for image in ["web:2", "web:3", "web:2", "web:4"] {
        cluster.edit(&json!({"template": template(image)}));
        cluster.settle();
    }
    let revisions = cluster.fake.list(Kind::ControllerRevision);
    let mut images: Vec<String> = revisions
        .iter()
        .map(|one| {
            let pod = &one["data"]["spec"]["template"]["spec"];
            format!("{} {}", one["revision"], pod["containers"][0]["image"])
        })
        .collect();
    images.sort();
    assert_eq!(images, ["4 \"web:2\"", "5 \"web:4\""]);
}

#[test]
fn max_unavailable_counts_only_with_its_gate() {
    // A row has the field, the partition, an unready pod, and the ordinals that are deleted first.
    for (mode, allowed, partition, unready, expected) in [
        (UpdateMode::OneByOne, json!(3), 0, None, "5"),
        (UpdateMode::UpToMaxUnavailable, json!(3), 0, None, "543"),
        (UpdateMode::UpToMaxUnavailable, json!(null), 0, None, "5"),
        (UpdateMode::UpToMaxUnavailable, json!("45%"), 0, None, "54"),
        (UpdateMode::UpToMaxUnavailable, json!("1%"), 0, None, "5"),
        (UpdateMode::UpToMaxUnavailable, json!(3), 4, None, "54"),
        (UpdateMode::UpToMaxUnavailable, json!(3), 9, None, ""),
        (UpdateMode::UpToMaxUnavailable, json!(3), 2, Some("web-0"), "54"),
        (UpdateMode::UpToMaxUnavailable, json!(1), 2, Some("web-0"), ""),
        (UpdateMode::UpToMaxUnavailable, json!(1), 0, Some("web-0"), ""),
    ] {
        let rolling = json!({"partition": partition, "maxUnavailable": allowed});
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": rolling});
        let spec =
            json!({"replicas": 6, "podManagementPolicy": "Parallel", "updateStrategy": strategy});
        let mut cluster = Cluster::ready(&spec);
        cluster.updates = mode;
        if let Some(name) = unready {
            cluster.set_pod(name, "Running", false);
        }
        cluster.edit(&json!({"template": template("web:2")}));
        let plan = crate::testing::render(&cluster.plan());
        let deleted = plan.lines().filter_map(|line| line.strip_prefix("delete Pod web-"));
        assert_eq!(String::from_iter(deleted), expected, "{rolling} {unready:?}");

        cluster.set_pod("web-0", "Running", true);
        cluster.settle();
        assert_eq!(cluster.pods().matches("web:1").count(), partition.min(6), "{rolling}");
    }
}

#[test]
fn a_bad_template_is_rolled_back_although_its_pod_uses_up_max_unavailable() {
    let mut cluster = Cluster::ready(&json!({"podManagementPolicy": "Parallel"}));
    cluster.updates = UpdateMode::UpToMaxUnavailable;
    cluster.edit(&json!({"template": template("bad")}));
    for _ in 0..2 {
        cluster.kubelet();
        cluster.fake.apply(cluster.plan(), |_| {});
    }
    cluster.set_pod("web-2", "Running", false);
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=bad");
    cluster.edit(&json!({"template": template("web:1")}));
    cluster.settle();
    assert_eq!(cluster.pods(), "web-0=web:1 web-1=web:1 web-2=web:1");
}
