//! Plans for DaemonSets.

mod convergence;
mod fit;
mod updates;

use std::{fmt::Write, time::Duration};

use expect_test::{Expect, expect};
use kontiki_json::{Value, json};

use super::{DaemonSetController, plan};
use crate::{
    action::{Plan, Write as PlannedWrite},
    cluster_cache::{Change, Delta, Kind},
    controller::{Controller, Keys},
    testing::{self, Fake, context, context_at, key},
};

/// A DaemonSet whose template has generation 2.
fn set(strategy: &Value) -> String {
    let object = json!({
        "metadata": {"annotations": {"deprecated.daemonset.template.generation": "2"}},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "updateStrategy": strategy,
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "web:A"}]},
            },
        },
    });
    format!("DaemonSet web {object}")
}

/// A cache in which the revision of the template exists. `new` and `old` are pods of the current and
/// the former template.
fn start(strategy: &Value, objects: &str) -> Fake {
    let mut text = format!("namespace default\n{}\n", set(strategy));
    for line in objects.lines().map(str::trim) {
        let line = match line.split_once(' ') {
            Some(("new", rest)) => pod(rest, 2),
            Some(("old", rest)) => pod(rest, 1),
            _ => line.to_owned(),
        };
        writeln!(text, "{line}").unwrap();
    }
    let mut fake = Fake::new(&text);
    let first = plan(&fake.cache, &key("web"), context());
    let revision = first.steps.into_iter().take(1).collect();
    fake.apply(Plan { steps: revision, ..Plan::default() }, |_| {});
    fake
}

fn pod(rest: &str, generation: u8) -> String {
    format!("pod {rest} owner=DaemonSet/web labels=app:web,pod-template-generation:{generation}")
}

fn check(strategy: &Value, objects: &str, expected: &Expect) {
    let fake = start(strategy, objects);
    testing::check(&plan(&fake.cache, &key("web"), context()), expected);
}

fn unavailable(max: &Value) -> Value {
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": max, "maxSurge": 0}})
}

fn surge(max: &Value) -> Value {
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": max}})
}

#[test]
fn nodes_get_one_pod_each_and_lose_it_when_they_no_longer_fit() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        node n2
        node n3 taints=a:NoSchedule
        node n4 taints=a:NoSchedule
        node n5 taints=a:NoExecute
        new web-2 node=n2 ready
        new web-4 node=n4 ready
        new web-5 node=n5 ready
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:2 numberReady:1 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}
            delete Pod web-5
              SuccessfulDelete: Deleted pod: {name}
            create Pod web-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn only_the_oldest_pod_of_a_node_stays() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        new web-1 node=n1 age=50 ready
        new web-2 node=n1 age=60 ready
        new web-3 node=n1 age=40 ready
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:1 numberAvailable:1 numberMisscheduled:0 numberReady:1 observedGeneration:1 updatedNumberScheduled:1}}
            delete Pod web-1
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-3
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn pod_is_created_when_the_former_one_is_gone() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        node n2
        new web-1 node=n1 deleting ready
        new web-2 node=n2 deleting phase=Failed
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}
            create Pod web-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn ended_pods_are_deleted_with_an_event() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        node n2
        new web-1 node=n1 phase=Failed
        new web-2 node=n2 phase=Succeeded
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:2 desiredNumberScheduled:2 numberMisscheduled:0 numberReady:0 numberUnavailable:2 observedGeneration:1 updatedNumberScheduled:2}}
            delete Pod web-1
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-2
              SuccessfulDelete: Deleted pod: {name}
            FailedDaemonPod: Found failed daemon pod default/web-1 on node n1, will try to kill it
            SucceededDaemonPod: Found succeeded daemon pod default/web-2 on node n2, will try to delete it"#]],
    );
}

#[test]
fn failing_pods_are_replaced_less_and_less_often() {
    for strategy in [unavailable(&json!(1)), surge(&json!(1))] {
        let mut fake = start(&strategy, "node n1");
        let next = |fake: &Fake| plan(&fake.cache, &key("web"), context_at(fake.moment()));
        let mut waits = Vec::new();
        for _ in 0..5 {
            let create = next(&fake);
            fake.apply(create, |_| {});
            let mut pod = fake.list(Kind::Pod)[0].clone();
            pod["spec"]["nodeName"] = json!("n1");
            pod["status"] = json!({"phase": "Failed"});
            fake.put(Kind::Pod, pod.clone());
            let wait = next(&fake).recheck_after.unwrap_or_default();
            let mut writes = next(&fake);
            writes.steps.retain(|step| step.actions[0].kind() == Some(Kind::Pod));
            assert!(wait.is_zero() || writes.is_idle(), "{}", testing::render(&writes));
            waits.push(wait.as_secs());
            fake.now += wait;
            assert!(next(&fake).notes.iter().any(|note| note.reason == "FailedDaemonPod"));
            fake.remove(Kind::Pod, &key(pod["metadata"]["name"].as_str().unwrap()));
        }
        assert_eq!(waits, [0, 1, 2, 4, 8]);
    }
}

#[test]
fn pod_that_waits_for_a_deleted_node_is_deleted() {
    let affinity = json!({"spec": {"affinity": {"nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{
            "matchFields": [{"key": "metadata.name", "operator": "In", "values": ["gone"]}],
        }]},
    }}}});
    let pod = format!("{} {affinity}", pod("web-1 phase=Pending", 2));
    let bound = "new web-2 node=gone ready";
    check(
        &unavailable(&json!(1)),
        &format!("{pod}\n{bound}"),
        &expect![[r#"
        status DaemonSet web {status:{currentNumberScheduled:0 desiredNumberScheduled:0 numberMisscheduled:0 numberReady:0 observedGeneration:1}}
        delete Pod web-1
          SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn pod_names_its_node_and_tolerates_problems_of_it() {
    let fake = start(&unavailable(&json!(1)), "node n1");
    let plan = plan(&fake.cache, &key("web"), context());
    let pod = plan.actions().find_map(|action| match &action.write {
        PlannedWrite::Create { object, .. } => Some(object),
        _ => None,
    });
    let pod = pod.unwrap();
    let mut text = format!("{}\n{}\n", pod["metadata"]["labels"], pod["spec"]["affinity"]);
    for one in pod["spec"]["tolerations"].as_array().unwrap() {
        writeln!(text, "{one}").unwrap();
    }
    expect![[r#"
        {"app":"web","controller-revision-hash":"76fdb9ffb6","pod-template-generation":"2"}
        {"nodeAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":{"nodeSelectorTerms":[{"matchFields":[{"key":"metadata.name","operator":"In","values":["n1"]}]}]}}}
        {"effect":"NoExecute","key":"node.kubernetes.io/not-ready","operator":"Exists"}
        {"effect":"NoExecute","key":"node.kubernetes.io/unreachable","operator":"Exists"}
        {"effect":"NoSchedule","key":"node.kubernetes.io/disk-pressure","operator":"Exists"}
        {"effect":"NoSchedule","key":"node.kubernetes.io/memory-pressure","operator":"Exists"}
        {"effect":"NoSchedule","key":"node.kubernetes.io/pid-pressure","operator":"Exists"}
        {"effect":"NoSchedule","key":"node.kubernetes.io/unschedulable","operator":"Exists"}
    "#]].assert_eq(&text);
}

#[test]
fn pods_are_adopted_and_released_by_their_labels() {
    check(
        &unavailable(&json!(1)),
        "
        node n1
        node n2
        pod stray node=n1 ready labels=app:web,pod-template-generation:2
        pod other node=n2 ready labels=app:other owner=DaemonSet/web
        ",
        &expect![[r#"
            status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:2 numberAvailable:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}
            patch Pod other {metadata:{ownerReferences:[]}}
            patch Pod stray {metadata:{ownerReferences:[{apiVersion:apps/v1 blockOwnerDeletion:true controller:true kind:DaemonSet name:web uid:DaemonSet/web}]}}
            create Pod web-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn node_with_an_undecodable_pod_gets_no_second_one() {
    let mut fake = start(&unavailable(&json!(1)), "node n1\nnode n2");
    let pod = json!({
        "metadata": {"name": "web-1", "namespace": "default", "uid": "u", "ownerReferences": [{
            "apiVersion": "apps/v1", "kind": "DaemonSet", "name": "web", "uid": "DaemonSet/web",
            "controller": true,
        }]},
        "spec": {"nodeName": "n1", "containers": 7},
    });
    fake.put_undecodable(Kind::Pod, pod);
    testing::check(
        &plan(&fake.cache, &key("web"), context()),
        &expect![[r#"
        status DaemonSet web {status:{currentNumberScheduled:0 desiredNumberScheduled:2 numberMisscheduled:0 numberReady:0 numberUnavailable:2 observedGeneration:1}}
        create Pod web-
          SuccessfulCreate: Created pod: {name}
        because 1 of its pods cannot be decoded
        recheck after 30 s"#]],
    );
}

#[test]
fn pod_becomes_available_with_time() {
    let mut fake = start(&unavailable(&json!(1)), "node n1\nnew web-1 node=n1 ready=10");
    let mut set = fake.get(Kind::DaemonSet, &key("web")).unwrap().clone();
    set["spec"]["minReadySeconds"] = json!(30);
    fake.put(Kind::DaemonSet, set);
    testing::check(
        &plan(&fake.cache, &key("web"), context()),
        &expect![[r#"
        status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:1 numberMisscheduled:0 numberReady:1 numberUnavailable:1 observedGeneration:1 updatedNumberScheduled:1}}
        recheck after 20 s"#]],
    );
    fake.now += Duration::from_secs(20);
    testing::check(
        &plan(&fake.cache, &key("web"), context_at(fake.moment())),
        &expect![
            "status DaemonSet web {status:{currentNumberScheduled:1 desiredNumberScheduled:1 numberAvailable:1 numberMisscheduled:0 numberReady:1 observedGeneration:1 updatedNumberScheduled:1}}"
        ],
    );
}

#[test]
fn node_wakes_only_the_daemon_sets_for_which_it_changes() {
    let selecting = |name: &str, label: &str| {
        let object = json!({"spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"nodeSelector": {label: "yes"}, "containers": []},
            },
        }});
        format!("DaemonSet {name} {object}\n")
    };
    let wakes = |old: Option<&str>, new: Option<&str>| {
        let text = selecting("disks", "disk") + &selecting("gpus", "gpu");
        let node = |line: Option<&str>| {
            let fake = Fake::new(line.unwrap_or_default());
            fake.cache.nodes.iter().next().cloned()
        };
        let (old, new) = (node(old), node(new));
        let mut keys = Keys::new();
        let change = Change::Node(Delta { old: old.as_deref(), new: new.as_deref() });
        DaemonSetController.wake(&testing::cache(&text), &change, &mut keys);
        keys.into_iter().map(|key| key.name).collect::<Vec<_>>().join(" ")
    };
    let gpu = Some("node n labels=gpu:yes");
    assert_eq!(wakes(None, gpu), "gpus");
    assert_eq!(wakes(gpu, None), "gpus");
    assert_eq!(wakes(gpu, Some("node n labels=gpu:yes,x:y ready")), "");
    assert_eq!(wakes(gpu, Some("node n labels=gpu:yes taints=a:NoSchedule")), "gpus");
    assert_eq!(wakes(gpu, Some("node n labels=disk:yes")), "disks gpus");
}

#[test]
fn created_revision_wakes_nothing_so_that_users_may_create_some() {
    let fake = start(&unavailable(&json!(1)), "");
    let revision = fake.cache.controller_revisions.iter().next().unwrap().clone();
    let wakes = |old, new| {
        let mut keys = Keys::new();
        let change = Change::ControllerRevision(Delta { old, new });
        DaemonSetController.wake(&fake.cache, &change, &mut keys);
        keys.len()
    };
    assert_eq!(wakes(None, Some(&revision)), 0);
    assert_eq!(wakes(Some(&revision), Some(&revision)), 1);
    assert_eq!(wakes(Some(&revision), None), 1);
}
