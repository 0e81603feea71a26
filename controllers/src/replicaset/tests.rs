//! Plans for ReplicaSets.

use expect_test::{Expect, expect};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;
use crate::{
    action::Failure,
    cluster_cache::Kind,
    testing::{self, Fake, context, key},
};

fn plan(cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
    super::plan::<ReplicaSet>(cache, key, context)
}

fn check(cache: &str, expected: &Expect) {
    testing::check(&plan(&testing::cache(cache), &key("web-a"), context()), expected);
}

#[test]
fn missing_pods_are_created() {
    check(
        "
        replicaset web-a replicas=3 pods=1 ready=1
        pod web-a-1 owner=web-a ready node=n1
        ",
        &expect![[r#"
            create Pod web-a-
              SuccessfulCreate: Created pod: {name}
            create Pod web-a-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn terminal_and_deleted_pods_are_replaced() {
    check(
        "
        replicaset web-a replicas=2 pods=2 ready=2
        pod web-a-1 owner=web-a ready node=n1 deleting
        pod web-a-2 owner=web-a node=n1 phase=Failed
        pod web-a-3 owner=web-a ready node=n2
        ",
        &expect![[r#"
            status ReplicaSet web-a {status:{availableReplicas:1 fullyLabeledReplicas:1 readyReplicas:1 replicas:1 terminatingReplicas:1}}
            create Pod web-a-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn drained_pods_are_replaced_as_requested_until_that_expires() {
    for (replicas, pods, created, deleted, recheck) in [
        (1, "before-eviction=20", 1, 0, Some(20)),
        (1, "before-eviction=20, phase=Pending", 0, 0, Some(20)),
        (1, "before-eviction=0, phase=Pending", 0, 1, None),
        (1, "before-eviction=20 deleting, ready", 0, 0, None),
        (1, "before-eviction=20, before-eviction=10", 0, 0, Some(10)),
        (0, "before-eviction=20", 0, 1, Some(20)),
        (1, "after-exit=20", 0, 0, None),
        (1, "after-exit=20 deleting", 0, 0, Some(20)),
        (2, "after-exit=20 deleting", 1, 0, Some(20)),
        (1, "after-exit=20 deleting, ready", 0, 0, Some(20)),
        (1, "after-exit=0 deleting", 1, 0, None),
        (1, "after-exit=20 deleting phase=Succeeded", 1, 0, None),
    ] {
        let mut text = format!("replicaset web-a replicas={replicas}");
        for (index, words) in pods.split(", ").enumerate() {
            text.push_str(&format!("\npod web-a-{index} owner=web-a node=n1 {words}"));
        }
        let plan = plan(&testing::cache(&text), &key("web-a"), context());
        let count = |action: &str| testing::render(&plan).matches(action).count();
        assert_eq!((count("create Pod"), count("delete Pod")), (created, deleted), "{text}");
        assert_eq!(plan.recheck_after.map(|after| after.as_secs()), recheck, "{text}");
    }
}

#[test]
fn surplus_pods_are_deleted_by_assignment_phase_readiness_and_node() {
    check(
        "
        replicaset web-a replicas=2 pods=6 ready=4
        pod web-a-1 owner=web-a ready=500 node=n1
        pod web-a-2 owner=web-a ready=500 node=n1
        pod web-a-3 owner=web-a ready=500 node=n2
        pod web-a-4 owner=web-a node=n2
        pod web-a-5 owner=web-a phase=Pending node=n3
        pod web-a-6 owner=web-a phase=Pending
        ",
        &expect![[r#"
            status ReplicaSet web-a {status:{availableReplicas:3 readyReplicas:3}}
            delete Pod web-a-6
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-a-5
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-a-4
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-a-1
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn a_pod_on_an_unreachable_node_is_deleted_before_a_living_one() {
    let cache = testing::cache(
        "
        node n1 ready taints=node.kubernetes.io/unreachable:NoSchedule
        node n2 ready
        pod lost ready=5000 node=n1
        pod living ready=5 node=n2
        ",
    );
    let active: Vec<_> = cache.pods.iter().map(|pod| &**pod).collect();
    let deleted = rank::to_delete(&cache, &active, &[].into(), 1, testing::now());
    assert_eq!(deleted[0].bound_node(), Some("n1"));
}

#[test]
fn surplus_pods_are_deleted_by_cost_age_and_restarts() {
    check(
        "
        replicaset web-a replicas=1 pods=4 ready=4
        pod web-a-1 owner=web-a ready=5000 node=n1
        pod web-a-2 owner=web-a ready=5000 node=n2 restarts=3
        pod web-a-3 owner=web-a ready=20 node=n3
        pod web-a-4 owner=web-a ready=5000 node=n4 cost=-10
        ",
        &expect![[r#"
            delete Pod web-a-4
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-a-3
              SuccessfulDelete: Deleted pod: {name}
            delete Pod web-a-2
              SuccessfulDelete: Deleted pod: {name}"#]],
    );
}

#[test]
fn matching_pods_are_adopted_and_others_released() {
    let mut fake = Fake::new(
        "
        replicaset web-a replicas=1 pods=1 ready=1
        pod web-a-1 owner=web-a ready node=n1
        pod stray ready node=n1
        ",
    );
    let kind = Kind::Pod;
    let mut pod = fake.get(kind, &key("web-a-1")).unwrap().clone();
    pod["metadata"]["labels"]["app"] = "other".into();
    fake.put(kind, pod);
    let mut pod = fake.get(kind, &key("stray")).unwrap().clone();
    pod["metadata"]["labels"] = kontiki_json::json!({"app": "web", "pod-template-hash": "a"});
    fake.put(kind, pod);
    testing::check(
        &plan(&fake.cache, &key("web-a"), context()),
        &expect![[r#"
            patch Pod web-a-1 {metadata:{ownerReferences:[]}}
            patch Pod stray {metadata:{ownerReferences:[{apiVersion:apps/v1 blockOwnerDeletion:true controller:true kind:ReplicaSet name:web-a uid:ReplicaSet/web-a}]}}"#]],
    );
}

#[test]
fn ready_pod_becomes_available_after_min_ready_seconds() {
    check(
        "
        replicaset web-a replicas=1 pods=1 ready=1 available=0 minready=30
        pod web-a-1 owner=web-a ready=10 node=n1
        ",
        &expect!["recheck after 20 s"],
    );
}

#[test]
fn refused_creation_sets_replica_failure() {
    let failure = Failure {
        verb: "Create",
        reason: "Forbidden".to_owned(),
        message: "exceeded quota".to_owned(),
    };
    let context = Context { last_failure: Some(&failure), ..context() };
    let cache = testing::cache("replicaset web-a replicas=1 pods=0");
    testing::check(
        &plan(&cache, &key("web-a"), context),
        &expect![[r#"
            status ReplicaSet web-a {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:exceeded quota reason:FailedCreate status:True type:ReplicaFailure}]}}
            create Pod web-a-
              SuccessfulCreate: Created pod: {name}"#]],
    );
}

#[test]
fn no_pods_are_created_during_deletion() {
    check(
        "
        namespace default deleting
        replicaset web-a replicas=1 pods=0
        ",
        &expect!["because its namespace is being deleted"],
    );
    check(
        "
        replicaset web-a replicas=1 pods=0 deleting
        ",
        &expect!["because it is being deleted"],
    );
}

/// The number of pods converges from any mixture of pods and changes, and no step overshoots it.
#[test]
fn any_mixture_of_pods_converges_to_the_desired_number() {
    for seed in 0..30 {
        let mut random = StdRng::seed_from_u64(seed);
        let desired: usize = random.random_range(0..9);
        let mut text = format!("replicaset web-a replicas={desired} pods=0\n");
        for number in 0..random.random_range(0..12) {
            let owner = ["owner=web-a", "owner=web-a", "owner=other-b"].choose(&mut random);
            let state = ["ready node=n1", "node=n2", "phase=Pending", "phase=Failed node=n1"];
            let (owner, state) = (owner.unwrap(), state.choose(&mut random).unwrap());
            text.push_str(&format!("pod p{number} {owner} {state}\n"));
        }
        let mut fake = Fake::new(&text);
        for round in 0..30 {
            let plan = plan(&fake.cache, &key("web-a"), context());
            if plan.is_idle() {
                assert!(round > 0 || active(&fake) == desired);
                break;
            }
            let before = active(&fake);
            fake.apply(plan, |fake| {
                let now = active(fake);
                assert!((before.min(desired)..=before.max(desired)).contains(&now), "seed {seed}");
            });
            if round < 5 && random.random_bool(0.3) {
                let pods = fake.list(Kind::Pod);
                if let Some(pod) = pods.choose(&mut random) {
                    let name = pod["metadata"]["name"].as_str().unwrap();
                    fake.remove(Kind::Pod, &key(name));
                }
            }
        }
        assert_eq!(active(&fake), desired, "seed {seed}");
        let status = &fake.get(Kind::ReplicaSet, &key("web-a")).unwrap()["status"];
        assert_eq!(status["replicas"], desired, "seed {seed}");
    }
}

fn active(fake: &Fake) -> usize {
    let ours = fake.cache.owned::<CachedPod>("ReplicaSet/web-a");
    ours.filter(|pod| pods::is_active(pod)).count()
}

#[test]
fn undecodable_pod_is_not_replaced_repeatedly() {
    let mut fake = Fake::new(
        "
        replicaset web-a replicas=2
        pod web-a-1 owner=web-a ready node=n1
        ",
    );
    let rs = fake.get(Kind::ReplicaSet, &key("web-a")).unwrap().clone();
    let owner = kontiki_json::json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-a", "controller": true,
        "uid": rs["metadata"]["uid"],
    });
    fake.put_undecodable(Kind::Pod, kontiki_json::json!({
        "metadata": {"namespace": "default", "name": "web-a-2", "uid": "2", "ownerReferences": [owner]},
        "spec": 5,
    }));
    let plan = plan(&fake.cache, &key("web-a"), context());
    let text = testing::render(&plan);
    assert!(text.contains("1 of its pods cannot be decoded") && !text.contains("create"), "{text}");
}

#[test]
fn replication_controller_keeps_its_pods() {
    let cache = testing::cache(
        r#"
        ReplicationController rc {"spec": {"replicas": 3, "selector": {"app": "web"}, "template": {"metadata": {"labels": {"app": "web"}}}}}
        pod web-1 owner=ReplicationController/rc labels=app:web ready node=n1
        pod web-2 owner=ReplicationController/rc labels=app:web ready node=n1 deleting
        pod stray labels=app:web node=n1
        pod other owner=ReplicationController/rc labels=app:other node=n1
        "#,
    );
    let plan = super::plan::<v1::ReplicationController>(&cache, &key("rc"), context());
    testing::check(
        &plan,
        &expect![[r#"
        status ReplicationController rc {status:{availableReplicas:1 fullyLabeledReplicas:2 observedGeneration:1 readyReplicas:1 replicas:2}}
        patch Pod other {metadata:{ownerReferences:[]}}
        patch Pod stray {metadata:{ownerReferences:[{apiVersion:v1 blockOwnerDeletion:true controller:true kind:ReplicationController name:rc uid:ReplicationController/rc}]}}
        create Pod rc-
          SuccessfulCreate: Created pod: {name}"#]],
    );
}
