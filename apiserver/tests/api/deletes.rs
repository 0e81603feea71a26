//! Delete: grace periods, finalizers, preconditions, namespaces.

use std::sync::{Arc, atomic::Ordering};

use http::Method;
use kontiki_json::{Value, json};
use kontiki_raft::types::{Op, Put, Txn};

use crate::{
    faulty_store::FaultyStore,
    quotas::quota,
    support::{CONFIG_MAPS, Caller, Cluster, config_map},
};

const PODS: &str = "/api/v1/namespaces/default/pods";

async fn pod(admin: &Caller, name: &str) -> Value {
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, &json!({"metadata": {"name": "default"}})).await;
    let pod = json!({
        "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "x"}]},
    });
    admin.create(PODS, &pod).await.ok()
}

async fn bind(admin: &Caller, name: &str) {
    let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
    admin.create(&format!("{PODS}/{name}/binding"), &binding).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bound_pod_is_deleted_with_grace_period() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    pod(&admin, "waiting").await;
    admin.delete(&format!("{PODS}/waiting")).await.ok();
    assert_eq!(
        admin.get(&format!("{PODS}/waiting")).await.code,
        404,
        "a pod without a node is removed at once"
    );
    pod(&admin, "bound").await;
    bind(&admin, "bound").await;
    let uri = format!("{PODS}/bound");
    let marked = admin.delete(&uri).await.ok();
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 30);
    let shorter = admin.delete(&format!("{uri}?gracePeriodSeconds=5")).await.ok();
    assert_eq!(shorter["metadata"]["deletionGracePeriodSeconds"], 5);
    let longer = admin.delete(&format!("{uri}?gracePeriodSeconds=60")).await.ok();
    assert_eq!(longer["metadata"]["deletionGracePeriodSeconds"], 5);
    assert_eq!(longer["metadata"]["generation"], marked["metadata"]["generation"]);
    admin.delete(&format!("{uri}?gracePeriodSeconds=0")).await.ok();
    assert_eq!(admin.get(&uri).await.code, 404);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_grace_period_ends_after_136_years_and_can_be_shortened() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    pod(&admin, "bound").await;
    bind(&admin, "bound").await;
    let end_with = async |seconds: i64| -> jiff::Timestamp {
        let marked = admin.delete(&format!("{PODS}/bound?gracePeriodSeconds={seconds}")).await.ok();
        marked["metadata"]["deletionTimestamp"].as_str().unwrap().parse().unwrap()
    };
    let longest = end_with(i64::MAX).await;
    let shortened = end_with(5).await;
    assert_eq!(longest.duration_since(shortened).as_secs(), i64::from(u32::MAX) - 5);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubelet_learns_of_a_forced_deletion_and_an_ended_pod_needs_one_write() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    for (name, phase, expected) in [
        ("running", "Running", vec![("MODIFIED", Some(0)), ("DELETED", Some(0))]),
        ("ended", "Failed", vec![("DELETED", None)]),
    ] {
        pod(&admin, name).await;
        bind(&admin, name).await;
        let uri = format!("{PODS}/{name}");
        let status = json!({"status": {"phase": phase}});
        let revision = admin.merge(&format!("{uri}/status"), &status).await.revision;
        let mut watch = admin.watch(&format!("{PODS}?watch=true&resourceVersion={revision}")).await;
        admin.delete(&format!("{uri}?gracePeriodSeconds=0&dryRun=All")).await.ok();
        admin.delete(&format!("{uri}?gracePeriodSeconds=0")).await.ok();
        assert_eq!(admin.get(&uri).await.code, 404);
        for (kind, grace) in expected {
            let event = watch.next().await.unwrap();
            assert_eq!(event["type"], kind);
            assert_eq!(event["object"]["metadata"]["deletionGracePeriodSeconds"].as_i64(), grace);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finalizers_delay_deletion() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let mut object = config_map("held");
    object["metadata"]["finalizers"] = json!(["example.com/hold"]);
    let created = admin.create(CONFIG_MAPS, &object).await.ok();
    let uri = format!("{CONFIG_MAPS}/held");
    let marked = admin.delete(&uri).await.ok();
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
    let more = json!({"metadata": {"finalizers": ["example.com/hold", "example.com/more"]}});
    assert_eq!(admin.merge(&uri, &more).await.code, 422);
    let released = admin.merge(&uri, &json!({"metadata": {"finalizers": null}})).await;
    assert!(released.revision > 0);
    assert_eq!(admin.get(&uri).await.code, 404);
    admin.create(CONFIG_MAPS, &config_map("held")).await.ok();
    let body = json!({"preconditions": {"uid": created["metadata"]["uid"]}}).to_string();
    let wrong = admin.call(Method::DELETE, &uri, "application/json", body).await;
    assert_eq!(wrong.code, 409, "a successor of the same name is another object");
    let body = json!({"propagationPolicy": "Foreground"}).to_string();
    let held = admin.call(Method::DELETE, &uri, "application/json", body).await.ok();
    assert_eq!(held["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespace_is_removed_when_finalized() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let namespaces = "/api/v1/namespaces";
    admin.create(namespaces, &json!({"metadata": {"name": "gone"}})).await.ok();
    let uri = format!("{namespaces}/gone");
    let mut namespace = admin.delete(&uri).await.ok();
    assert_eq!(namespace["status"]["phase"], "Terminating");
    let refused = admin.create(&format!("{uri}/configmaps"), &config_map("late")).await;
    assert_eq!(
        refused.refusal(),
        "403 Forbidden: configmaps \"late\" is forbidden: unable to create new content in \
         namespace gone because it is being terminated"
    );
    namespace["spec"]["finalizers"] = json!([]);
    admin.update(&format!("{uri}/finalize"), &namespace).await.ok();
    assert_eq!(admin.get(&uri).await.code, 404);
    let immortal = admin.delete(&format!("{namespaces}/default")).await;
    assert_eq!(
        immortal.refusal(),
        "403 Forbidden: namespaces \"default\" is forbidden: this namespace may not be deleted"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_collection_honours_selector() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    for name in ["a", "b", "c"] {
        let mut object = config_map(name);
        object["metadata"]["labels"] = json!({"first": (name == "a").to_string()});
        admin.create(CONFIG_MAPS, &object).await.ok();
    }
    admin.delete(&format!("{CONFIG_MAPS}?labelSelector=first%3Dfalse")).await.ok();
    let left = admin.get(CONFIG_MAPS).await.ok();
    assert_eq!(left["items"].as_array().unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_object_is_skipped_and_can_be_deleted() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    admin.create(CONFIG_MAPS, &config_map("good")).await.ok();
    let key = "/registry/configmaps/default/bad";
    let put = Op::Put(Put::new(key, "nonsense"));
    cluster.store.txn(Txn::from_ops([put])).await.unwrap();
    let list = admin.get(CONFIG_MAPS).await.ok();
    assert_eq!(list["items"].as_array().unwrap().len(), 1);
    let uri = format!("{CONFIG_MAPS}/bad");
    assert_eq!(admin.get(&uri).await.code, 404);
    admin.delete(&uri).await.ok();
    assert_eq!(admin.delete(&uri).await.code, 404);
    admin.create(CONFIG_MAPS, &config_map("bad")).await.ok();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_refuses_no_step_of_a_deletion() {
    let cluster = Cluster::start().await;
    let store = Arc::new(FaultyStore::new(&cluster.store));
    let admin = cluster.another_on(store.clone()).await;
    for name in ["first", "second"] {
        quota(&admin, name, json!({"configmaps": "5"})).await;
    }
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/a"]}});
    admin.create(CONFIG_MAPS, &held).await.ok();
    pod(&admin, "bound").await;
    bind(&admin, "bound").await;
    admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "old"}})).await.ok();

    store.is_full.store(true, Ordering::Relaxed);
    let refusal = admin.create(CONFIG_MAPS, &config_map("new")).await.refusal();
    assert!(refusal.contains("database space exceeded"), "{refusal}");
    let held = format!("{CONFIG_MAPS}/held");
    let bound = format!("{PODS}/bound");
    let old = "/api/v1/namespaces/old";
    admin.delete(&held).await.ok();
    admin.merge(&held, &json!({"metadata": {"finalizers": null}})).await.ok();
    admin.delete(&bound).await.ok();
    admin.merge(&format!("{bound}/status"), &json!({"status": {"phase": "Failed"}})).await.ok();
    admin.delete(&format!("{bound}?gracePeriodSeconds=0")).await.ok();
    let mut namespace = admin.delete(old).await.ok();
    namespace["spec"] = json!({"finalizers": []});
    admin.update(&format!("{old}/finalize"), &namespace).await.ok();
    for path in [&held, &bound, old] {
        assert_eq!(admin.get(path).await.code, 404, "{path}");
    }
    cluster.stop().await;
}
