//! Plans for StatefulSets.

mod claims;
mod convergence;
mod updates;

use expect_test::{Expect, expect};
use kontiki_json::{Value, json};

use super::{plan, rolling::UpdateMode};
use crate::{
    action::Plan,
    cluster_cache::{Key, Kind},
    testing::{self, Fake, age, context, key},
};

/// A fake API server with the StatefulSet `web`, and a kubelet.
struct Cluster {
    fake: Fake,
    updates: UpdateMode,
}

impl Cluster {
    /// Starts with fields of the spec.
    fn new(spec: &Value) -> Cluster {
        let base = json!({
            "replicas": 3, "serviceName": "web", "podManagementPolicy": "OrderedReady",
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "web:1"}]}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
        });
        let fake = Fake::new(&format!("StatefulSet web {}", json!({ "spec": base })));
        let mut cluster = Cluster { fake, updates: UpdateMode::OneByOne };
        cluster.edit(spec);
        cluster
    }

    /// A cluster whose pods are all ready.
    fn ready(spec: &Value) -> Cluster {
        let mut cluster = Cluster::new(spec);
        cluster.settle();
        cluster
    }

    /// Changes fields of the spec, as a client does.
    fn edit(&mut self, spec: &Value) {
        let mut set = self.fake.get(Kind::StatefulSet, &key("web")).expect("it exists").clone();
        for (name, value) in spec.as_object().into_iter().flatten() {
            set["spec"][name] = value.clone();
        }
        let generation = set["metadata"]["generation"].as_i64().unwrap_or(0);
        set["metadata"]["generation"] = json!(generation + 1);
        self.fake.put(Kind::StatefulSet, set);
    }

    fn plan(&self) -> Plan {
        plan(&self.fake.cache, &key("web"), context(), self.updates)
    }

    /// Compares the plan without status writes, and executes it.
    fn check(&mut self, expected: &Expect) {
        let plan = self.plan();
        let rendered = testing::render(&plan);
        let lines = rendered.lines().filter(|line| !line.starts_with("status"));
        expected.assert_eq(&lines.collect::<Vec<_>>().join("\n"));
        self.fake.apply(plan, |_| {});
    }

    /// Plans, and starts and stops pods, until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            let plan = self.plan();
            if plan.is_idle() && !self.kubelet() {
                return;
            }
            self.fake.apply(plan, |_| {});
            self.kubelet();
        }
        panic!("not complete: {}", testing::render(&self.plan()));
    }

    /// Makes new pods ready and removes deleted ones. Returns whether there were any.
    fn kubelet(&mut self) -> bool {
        let mut is_busy = false;
        for pod in self.fake.list(Kind::Pod) {
            let name = pod["metadata"]["name"].as_str().expect("a name");
            if pod["metadata"]["deletionTimestamp"].is_string() {
                self.fake.remove(Kind::Pod, &key(name));
            } else if pod["status"].is_null() {
                self.set_pod(name, "Running", true);
            } else {
                continue;
            }
            is_busy = true;
        }
        is_busy
    }

    /// Sets phase and readiness of a pod.
    fn set_pod(&mut self, name: &str, phase: &str, is_ready: bool) {
        let mut pod = self.fake.get(Kind::Pod, &key(name)).expect("the pod exists").clone();
        pod["spec"]["nodeName"] = json!("n1");
        let ready = if is_ready { "True" } else { "False" };
        pod["status"] = json!({"phase": phase, "conditions":
            [{"type": "Ready", "status": ready, "lastTransitionTime": age(10)}]});
        self.fake.put(Kind::Pod, pod);
    }

    /// Removes a pod as if someone deleted it.
    fn remove_pod(&mut self, name: &str) {
        self.fake.remove(Kind::Pod, &key(name));
    }

    /// Pods with their images.
    fn pods(&self) -> String {
        let pods = self.fake.list(Kind::Pod);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let pods = pods.iter().map(|pod| {
            let image = text(&pod["spec"]["containers"][0]["image"]);
            format!("{}={image}", text(&pod["metadata"]["name"]))
        });
        pods.collect::<Vec<_>>().join(" ")
    }

    fn status(&self) -> String {
        let set = self.fake.get(Kind::StatefulSet, &key("web")).expect("it exists");
        set["status"].to_string()
    }
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "web", "image": image}]}})
}

#[test]
fn next_pod_is_created_when_those_before_are_available() {
    let mut cluster = Cluster::new(&json!({"replicas": 2, "minReadySeconds": 30}));
    cluster.check(&expect![[r#"
        create ControllerRevision web-757795558b
        create Pod web-0
          SuccessfulCreate: Create Pod web-0 in StatefulSet web successful
        because web-0 is missing"#]]);
    cluster.check(&expect!["because web-0 is not ready"]);
    cluster.set_pod("web-0", "Running", false);
    cluster.check(&expect!["because web-0 is not ready"]);
    cluster.set_pod("web-0", "Running", true);
    cluster.check(&expect![[r#"
        because web-0 is not available yet
        recheck after 20 s"#]]);
    cluster.edit(&json!({"minReadySeconds": 5}));
    cluster.check(&expect![[r#"
        create Pod web-1
          SuccessfulCreate: Create Pod web-1 in StatefulSet web successful
        because web-1 is missing"#]]);
}

#[test]
fn pods_have_a_stable_identity() {
    let mut cluster = Cluster::new(&json!({"replicas": 1, "ordinals": {"start": 5}}));
    let first = cluster.plan();
    cluster.fake.apply(first, |_| {});
    let pod = cluster.fake.get(Kind::Pod, &key("web-5")).expect("it was created");
    expect![[r#"{"app":"web","apps.kubernetes.io/pod-index":"5","controller-revision-hash":"web-757795558b","statefulset.kubernetes.io/pod-name":"web-5"}"#]].assert_eq(&pod["metadata"]["labels"].to_string());
    expect![[
        r#"{"containers":[{"image":"web:1","name":"web"}],"hostname":"web-5","subdomain":"web"}"#
    ]]
    .assert_eq(&pod["spec"].to_string());
    expect![[r#"[{"apiVersion":"apps/v1","blockOwnerDeletion":true,"controller":true,"kind":"StatefulSet","name":"web","uid":"StatefulSet/web"}]"#]].assert_eq(&pod["metadata"]["ownerReferences"].to_string());
}

#[test]
fn parallel_pods_are_created_at_once() {
    let mut cluster = Cluster::new(&json!({"podManagementPolicy": "Parallel"}));
    cluster.check(&expect![[r#"
        create ControllerRevision web-757795558b
        create Pod web-0
          SuccessfulCreate: Create Pod web-0 in StatefulSet web successful
        create Pod web-1
          SuccessfulCreate: Create Pod web-1 in StatefulSet web successful
        create Pod web-2
          SuccessfulCreate: Create Pod web-2 in StatefulSet web successful
        because the update waits: web-2 is missing"#]]);
    cluster.settle();
    cluster.edit(&json!({"replicas": 1}));
    cluster.check(&expect![[r#"
        delete Pod web-2
          SuccessfulDelete: Delete Pod web-2 in StatefulSet web successful
        delete Pod web-1
          SuccessfulDelete: Delete Pod web-1 in StatefulSet web successful"#]]);
}

#[test]
fn highest_pod_is_deleted_first_and_only_if_the_others_are_ready() {
    let mut cluster = Cluster::ready(&json!({}));
    cluster.edit(&json!({"replicas": 1}));
    cluster.set_pod("web-0", "Running", false);
    cluster.check(&expect!["because web-0 is not ready"]);
    cluster.set_pod("web-0", "Running", true);
    cluster.set_pod("web-1", "Running", false);
    cluster.check(&expect![[r#"
        delete Pod web-2
          SuccessfulDelete: Delete Pod web-2 in StatefulSet web successful"#]]);
    cluster.check(&expect!["because web-2 is being deleted"]);
    cluster.kubelet();
    cluster.check(&expect![[r#"
        delete Pod web-1
          SuccessfulDelete: Delete Pod web-1 in StatefulSet web successful"#]]);
}

#[test]
fn unready_surplus_pod_waits_for_the_unready_one_below_it() {
    let mut cluster = Cluster::ready(&json!({}));
    cluster.edit(&json!({"replicas": 1}));
    cluster.set_pod("web-1", "Running", false);
    cluster.set_pod("web-2", "Running", false);
    cluster.check(&expect!["because web-1 is not ready"]);
}

#[test]
fn other_start_moves_the_pods() {
    let mut cluster = Cluster::ready(&json!({"replicas": 2}));
    cluster.edit(&json!({"ordinals": {"start": 1}}));
    cluster.check(&expect![[r#"
        create Pod web-2
          SuccessfulCreate: Create Pod web-2 in StatefulSet web successful
        because web-2 is missing"#]]);
    cluster.settle();
    assert_eq!(cluster.pods(), "web-1=web:1 web-2=web:1");
}

#[test]
fn ended_pod_is_replaced() {
    for phase in ["Failed", "Succeeded"] {
        let mut cluster = Cluster::ready(&json!({"replicas": 2}));
        cluster.set_pod("web-0", phase, false);
        cluster.check(&expect![[r#"
            delete Pod web-0
              SuccessfulDelete: Delete Pod web-0 in StatefulSet web successful
            because web-0 has ended"#]]);
        cluster.kubelet();
        cluster.check(&expect![[r#"
            create Pod web-0
              SuccessfulCreate: Create Pod web-0 in StatefulSet web successful
            because web-0 is missing"#]]);
    }
}

#[test]
fn pods_are_adopted_and_released_by_labels_and_name() {
    let mut cluster = Cluster::ready(&json!({"replicas": 2}));
    let mut pod = cluster.fake.get(Kind::Pod, &key("web-0")).expect("it exists").clone();
    pod["metadata"]["labels"]["app"] = json!("other");
    cluster.fake.put(Kind::Pod, pod.clone());
    cluster.check(&expect![[r#"
        patch Pod web-0 {metadata:{ownerReferences:[]}}
        because pods and revisions are adopted and released first"#]]);
    // Its name is taken until it is gone or matches again.
    cluster.check(&expect![[r#"
        because web-0 is missing
        because a pod web-0 exists that is not its own"#]]);
    pod["metadata"]["labels"]["app"] = json!("web");
    pod["metadata"]["ownerReferences"] = json!([]);
    cluster.fake.put(Kind::Pod, pod);
    cluster.check(&expect![[r#"
        patch Pod web-0 {metadata:{ownerReferences:[{apiVersion:apps/v1 blockOwnerDeletion:true controller:true kind:StatefulSet name:web uid:StatefulSet/web}]}}
        because pods and revisions are adopted and released first"#]]);
    cluster.check(&expect![[""]]);
}

#[test]
fn pod_gets_its_label_back() {
    let mut cluster = Cluster::ready(&json!({"replicas": 1}));
    let mut pod = cluster.fake.get(Kind::Pod, &key("web-0")).expect("it exists").clone();
    pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!("x");
    cluster.fake.put(Kind::Pod, pod);
    cluster.check(&expect![[r#"
        patch Pod web-0 {metadata:{labels:{statefulset.kubernetes.io/pod-name:web-0}}}
          SuccessfulUpdate: Update Pod web-0 in StatefulSet web successful"#]]);
}

#[test]
fn undecodable_pod_stops_the_plan() {
    let mut cluster = Cluster::ready(&json!({"replicas": 1}));
    let mut pod = cluster.fake.get(Kind::Pod, &key("web-0")).expect("it exists").clone();
    pod["spec"] = json!(5);
    cluster.remove_pod("web-0");
    cluster.fake.put_undecodable(Kind::Pod, pod);
    cluster.check(&expect![[r#"
        because its pod web-0 cannot be decoded
        recheck after 30 s"#]]);
}

#[test]
fn nothing_but_the_status_is_written_during_deletion() {
    let mut cluster = Cluster::ready(&json!({"replicas": 2}));
    cluster.remove_pod("web-1");
    let mut set = cluster.fake.get(Kind::StatefulSet, &key("web")).expect("it exists").clone();
    set["metadata"]["deletionTimestamp"] = age(1);
    cluster.fake.put(Kind::StatefulSet, set);
    testing::check(
        &cluster.plan(),
        &expect![[r#"
        status StatefulSet web {status:{availableReplicas:1 currentReplicas:1 readyReplicas:1 replicas:1 updatedReplicas:1}}
        because it or its namespace is being deleted"#]],
    );
}

#[test]
fn status_counts_pods() {
    let mut cluster = Cluster::ready(&json!({"minReadySeconds": 5}));
    expect![[r#"{"availableReplicas":3,"collisionCount":0,"currentRevision":"web-757795558b","observedGeneration":2,"replicas":3,"updateRevision":"web-757795558b","currentReplicas":3,"readyReplicas":3,"updatedReplicas":3}"#]].assert_eq(&cluster.status());
    cluster.edit(&json!({"template": template("web:2"), "minReadySeconds": 20}));
    cluster.set_pod("web-0", "Running", false);
    cluster.check(&expect![[r#"
        create ControllerRevision web-7db6d64c7c
        because web-0 is not ready
        recheck after 10 s"#]]);
    expect![[r#"{"availableReplicas":0,"collisionCount":0,"currentRevision":"web-757795558b","observedGeneration":3,"replicas":3,"updateRevision":"web-7db6d64c7c","currentReplicas":3,"readyReplicas":2}"#]].assert_eq(&cluster.status());
}

#[test]
fn changes_wake_the_stateful_set() {
    use super::StatefulSetController;
    use crate::{
        cluster_cache::{Change, Delta},
        controller::{Controller, Keys},
    };
    let cluster = Cluster::ready(&json!({"replicas": 1, "volumeClaimTemplates":
        [{"metadata": {"name": "data"}, "spec": {}}]}));
    let cache = &cluster.fake.cache;
    let woken = |change: Change<'_>| {
        let mut keys = Keys::new();
        StatefulSetController::new(&crate::Options::default()).wake(cache, &change, &mut keys);
        keys.into_iter().collect::<Vec<Key>>()
    };
    let pod = cache.pods.get(&key("web-0")).expect("a pod");
    let claim = cache.persistent_volume_claims.get(&key("data-web-0")).expect("a claim");
    let revision = cache.controller_revisions.iter().next().expect("a revision");
    let expected = [key("web")];
    assert_eq!(woken(Change::Pod(Delta { old: Some(&**pod), new: None })), expected);
    let change = Change::PersistentVolumeClaim(Delta { old: Some(&**claim), new: None });
    assert_eq!(woken(change), expected);
    let change = Change::ControllerRevision(Delta { old: Some(&**revision), new: None });
    assert_eq!(woken(change), expected);
}
