//! Requests that conflict with what is stored: clients get upstream's text, which several causes
//! share; metrics tell them apart.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use kontiki_base::Fence;
use kontiki_json::json;

use crate::{
    faulty_store::FaultyStore,
    support::{Caller, Cluster},
};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const SCALE: &str = "/apis/apps/v1/namespaces/default/deployments/web/scale";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const MERGE: &str = "application/merge-patch+json";
const METRIC: &str = "kontiki_apiserver_request_conflicts_total";

/// `VERB RESOURCE/SUBRESOURCE REASON` of all conflicts so far.
async fn conflicts(admin: &Caller) -> BTreeMap<String, u64> {
    let metrics = admin.get("/metrics").await.ok();
    let lines = metrics.as_str().unwrap().lines().filter(|line| line.starts_with(METRIC));
    let read = |line: &str| {
        let (labels, count) = line.rsplit_once(' ').unwrap();
        let label = |name: &str| {
            let (_, rest) = labels.split_once(&format!("{name}=\"")).unwrap();
            rest.split('"').next().unwrap().to_owned()
        };
        let resource = [label(",resource"), label("subresource")].join("/");
        (format!("{} {resource} {}", label("verb"), label("reason")), count.parse().unwrap())
    };
    lines.map(read).collect()
}

async fn create_objects(admin: &Caller) {
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let deployment = json!({"metadata": {"name": "web"}, "spec": {
        "replicas": 1, "selector": {"matchLabels": labels}, "template": template,
    }});
    admin.create(&format!("{DEPLOYMENTS}?fieldManager=owner"), &deployment).await.ok();
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, &json!({"metadata": {"name": "default"}})).await.ok();
    let mut pod = template.clone();
    pod["metadata"]["name"] = "p".into();
    pod["spec"]["nodeName"] = "n1".into();
    admin.create(PODS, &pod).await.ok();
    let service = json!({"metadata": {"name": "a"}, "spec": {
        "clusterIP": "10.43.0.77", "ports": [{"port": 80}],
    }});
    admin.create(SERVICES, &service).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_cause_of_a_conflict_has_its_reason_in_metrics() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    create_objects(&admin).await;
    let store = Arc::new(FaultyStore::new(&cluster.store));
    store.lost_races.store(usize::MAX, Ordering::Relaxed);
    let contended = cluster.another_on(store).await;
    let apply = "application/apply-patch+yaml";
    let scale = json!({
        "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"},
        "spec": {"replicas": 5},
    });
    let replicas = json!({"spec": {"replicas": 5}});
    let (applied, deployment) =
        (format!("{SCALE}?fieldManager=other"), format!("{DEPLOYMENTS}/web"));
    let binding = format!("{PODS}/p/binding");
    let (json, post, patch) = ("application/json", Method::POST, Method::PATCH);
    let existing = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
    let same_address = json!({"metadata": {"name": "b"}, "spec": {
        "clusterIP": "10.43.0.77", "ports": [{"port": 80}],
    }});
    let to_node = json!({"target": {"kind": "Node", "name": "n2"}});
    let old_version = json!({"metadata": {"resourceVersion": "1"}, "spec": {"replicas": 5}});
    let other_uid = json!({"metadata": {"uid": "x"}, "spec": {"replicas": 5}});
    let delete = json!({"preconditions": {"uid": "x"}});
    for (method, uri, media_type, body, expected) in [
        (&patch, SCALE, MERGE, &old_version, "PATCH deployments/scale precondition_failed"),
        (&patch, SCALE, MERGE, &other_uid, "PATCH deployments/scale precondition_failed"),
        (&patch, &*applied, apply, &scale, "PATCH deployments/scale apply_conflict"),
        (&patch, SCALE, MERGE, &replicas, "PATCH deployments/scale retries_exhausted"),
        (&patch, SCALE, MERGE, &replicas, "PATCH deployments/scale leadership_lost"),
        (&Method::DELETE, &*deployment, json, &delete, "DELETE deployments/ precondition_failed"),
        (&post, SERVICES, json, &existing, "POST services/ already_exists"),
        (&post, SERVICES, json, &same_address, "POST services/ already_allocated"),
        (&post, &*binding, json, &to_node, "POST pods/binding object_state"),
    ] {
        let body = Full::new(Bytes::from(body.to_string()));
        let request = Request::builder().method(method).uri(uri).header("content-type", media_type);
        let mut request = request.body(body).unwrap();
        if expected.ends_with("leadership_lost") {
            request.extensions_mut().insert(Fence { term: 0, member: 1 });
        }
        let caller = if expected.ends_with("retries_exhausted") { &contended } else { &admin };
        let mut before = conflicts(&admin).await;
        let code = caller.send(request).await.status();
        // A value that is in use is an invalid field upstream.
        let is_invalid = expected.ends_with("already_allocated");
        let refused =
            if is_invalid { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::CONFLICT };
        assert_eq!(code, refused, "{expected}");
        *before.entry(expected.to_owned()).or_default() += 1;
        assert_eq!(conflicts(&admin).await, before, "{expected}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patch_without_resource_version_is_retried_63_times() {
    let cluster = Cluster::start().await;
    create_objects(&cluster.admin()).await;
    let store = Arc::new(FaultyStore::new(&cluster.store));
    let contended = cluster.another_on(store.clone()).await;
    for (lost_races, replicas, code) in [(63, 2, StatusCode::OK), (64, 3, StatusCode::CONFLICT)] {
        store.lost_races.store(lost_races, Ordering::Relaxed);
        let patched = contended.merge(SCALE, &json!({"spec": {"replicas": replicas}})).await;
        assert_eq!(patched.code, code, "{lost_races} lost races: {}", patched.value);
        assert_eq!(store.lost_races.load(Ordering::Relaxed), 0);
    }
    cluster.stop().await;
}
