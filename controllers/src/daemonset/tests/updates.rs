//! Updates of the template and its history.

use expect_test::expect;
use kontiki_json::{Value, json};

use super::{check, start, surge, unavailable};
use crate::{
    cluster_cache::Kind,
    daemonset::plan,
    testing::{self, Fake, context, key},
};

#[test]
fn update_deletes_unavailable_old_pods_and_then_as_many_as_allowed() {
    check(
        &unavailable(&json!("50%")),
        "
        node n1
        node n2
        node n3
        node n4
        node n5
        old web-1 node=n1 ready
        old web-2 node=n2 ready
        old web-3 node=n3
        old web-4 node=n4 ready
        new web-5 node=n5 ready
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:5 desiredNumberScheduled:5 numberAvailable:4 numberMisscheduled:0 numberReady:4 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}
            delete Pod web-3
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-1
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-2
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn update_waits_for_new_pods() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        node n2
        old web-1 node=n1 ready
        new web-2 node=n2
        ",
        &expect![
            "status DaemonSet web {status:{currentNumberScheduled:2 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}"
        ],
    );
}

#[test]
fn surge_creates_new_pods_first_and_deletes_old_ones_when_they_are_available() {
    check(
        &surge(&json!(2)),
        "
        node n1
        node n2
        node n3
        node n4
        old web-1 node=n1 ready
        old web-2 node=n2 ready
        old web-3 node=n3 ready
        new web-3b node=n3
        old web-4 node=n4
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:4 desiredNumberScheduled:4 numberAvailable:3 numberMisscheduled:0 numberReady:3 numberUnavailable:1 observedGeneration:1}}
            create Pod web-
              SuccessfulCreate: Created pod: {name}
            create Pod web-
              SuccessfulCreate: Created pod: {name}"#]],
    );
    check(
        &surge(&json!(1)),
        "
        node n1
        node n2
        old web-1 node=n1 ready
        new web-1b node=n1 ready
        old web-2 node=n2
        new web-2b node=n2
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:2 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1}}
            delete Pod web-1
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-2
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn surge_removes_pods_of_nodes_without_a_successor_when_enough_others_are_available() {
    let others = "
        node n1
        node n2 taints=a:NoSchedule
        old web-2 node=n2 ready
        ";
    check(
        &surge(&json!(1)),
        &format!("{others}\nnew web-1 node=n1"),
        &expect![
            "status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:1 numberMisscheduled:1 numberReady:0 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}"
        ],
    );
    check(
        &surge(&json!(1)),
        &format!("{others}\nnew web-1 node=n1 ready"),
        &expect![[r#"
        status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:1 numberAvailable:1 numberMisscheduled:1 numberReady:1 observedGeneration:1 updatedNumberScheduled:1}}
        delete Pod web-2
          SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn old_pods_stay_until_they_are_deleted_with_the_strategy_on_delete() {
    check(
        &json!({"type": "OnDelete"}),
        "
        node n1
        node n2
        old web-1 node=n1 ready
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1}}
            create Pod web-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

/// Changes the template as `kubectl set image` and `kubectl rollout undo` do.
fn set_image(fake: &mut Fake, image: &str) {
    let mut set = fake.get(Kind::DaemonSet, &key("web")).unwrap().clone();
    set["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
    set["spec"]["revisionHistoryLimit"] = json!(1);
    set["metadata"]["annotations"] = Value::Null;
    fake.put(Kind::DaemonSet, set);
}

/// The image and number of each revision.
fn revisions(fake: &Fake) -> Vec<String> {
    let mut all: Vec<String> = fake
        .list(Kind::ControllerRevision)
        .iter()
        .map(|one| {
            let image = &one["data"]["spec"]["template"]["spec"]["containers"][0]["image"];
            format!("{} {}", one["revision"], image.as_str().unwrap())
        })
        .collect();
    all.sort();
    all
}

#[test]
fn undo_gives_the_old_revision_a_new_number_and_the_limit_spares_those_of_pods() {
    let mut fake = start(&json!({"type": "OnDelete"}), "node n1");
    let apply = |fake: &mut Fake| {
        let plan = plan(&fake.cache, &key("web"), context());
        fake.apply(plan, |_| {});
    };
    apply(&mut fake);
    assert_eq!(revisions(&fake), ["1 web:A"]);
    for image in ["web:B", "web:C", "web:D"] {
        set_image(&mut fake, image);
        apply(&mut fake);
        apply(&mut fake);
    }
    assert_eq!(revisions(&fake), ["1 web:A", "4 web:D"], "the pod is of A");
    set_image(&mut fake, "web:A");
    apply(&mut fake);
    assert_eq!(revisions(&fake), ["4 web:D", "5 web:A"]);
    let rest = plan(&fake.cache, &key("web"), context());
    assert!(rest.is_idle(), "the pod is up to date: {}", testing::render(&rest));
}
