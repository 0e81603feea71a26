//! Resource quotas with concurrent writers.

use std::time::Duration;

use http::StatusCode;
use kontiki_json::{Value, json};
use kontiki_testkit::eventually;

use crate::support::{CONFIG_MAPS, Caller, Cluster, config_map};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

/// Creates a quota and waits until it is counted.
pub(crate) async fn quota(admin: &Caller, name: &str, hard: Value) {
    let mut watch =
        admin.watch(&format!("{QUOTAS}?watch=1&fieldSelector=metadata.name={name}")).await;
    let object = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
    admin.create(QUOTAS, &object).await.ok();
    loop {
        let event = watch.next().await.expect("an event");
        if event["object"]["status"]["used"].is_object() {
            return;
        }
    }
}

async fn used(admin: &Caller, name: &str) -> Value {
    admin.get(&format!("{QUOTAS}/{name}")).await.ok()["status"]["used"].clone()
}

async fn prepare_gpus(admin: &Caller) {
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.io/gpu"}});
    admin.create("/apis/resource.k8s.io/v1/deviceclasses", &class).await.ok();
    let account = json!({"metadata": {"name": "default"}});
    admin.create("/api/v1/namespaces/default/serviceaccounts", &account).await.ok();
}

async fn pod(admin: &Caller, name: &str, limits: &Value) -> Value {
    let container = json!({"name": "c", "image": "i", "resources": {"limits": limits}});
    let pod = json!({"metadata": {"name": name}, "spec": {"containers": [container]}});
    admin.create(PODS, &pod).await.ok()
}

fn claim(metadata: &Value, count: i64) -> Value {
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu", "count": count}});
    json!({"metadata": metadata, "spec": {"devices": {"requests": [request]}}})
}

/// Returns the metadata of a claim as the scheduler makes it for a pod's extended resources.
fn claim_metadata(name: &str, pod: &Value) -> Value {
    let owner = json!({
        "apiVersion": "v1", "kind": "Pod", "controller": true,
        "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"],
    });
    let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    json!({"name": name, "annotations": annotations, "ownerReferences": [owner]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn device_counts_once_as_an_extended_resource_however_it_is_requested() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    prepare_gpus(&admin).await;
    let names = ["requests.a.io/gpu", "requests.deviceclass.resource.kubernetes.io/gpu"];
    quota(&admin, "gpus", json!({(names[0]): "6", (names[1]): "6"})).await;
    let usage =
        |explicit: &str, implicit: &str| json!({(names[0]): explicit, (names[1]): implicit});

    let limits = json!({"a.io/gpu": "1", "deviceclass.resource.kubernetes.io/gpu": "2"});
    let pod = pod(&admin, "p", &limits).await;
    assert_eq!(used(&admin, "gpus").await, usage("1", "2"));
    let of_pod = |name: &str| claim_metadata(name, &pod);
    admin.create(CLAIMS, &claim(&of_pod("first"), 3)).await.ok();
    assert_eq!(used(&admin, "gpus").await, usage("3", "3"));
    admin.create(CLAIMS, &claim(&json!({"name": "plain"}), 1)).await.ok();
    assert_eq!(used(&admin, "gpus").await, usage("4", "4"));
    let refusal = admin.create(CLAIMS, &claim(&of_pod("second"), 3)).await.refusal();
    assert!(refusal.contains("exceeded quota: gpus, requested: requests.a.io/gpu=3,"), "{refusal}");

    let mut empty = claim(&of_pod("empty"), 1);
    empty["spec"] = json!({});
    admin.create(CLAIMS, &empty).await.ok();
    let is_doubled = async || used(&admin, "gpus").await == usage("5", "6");
    eventually("no claim is excused", Duration::from_secs(20), is_doubled).await.unwrap();
    let disown = json!({"metadata": {"ownerReferences": null}});
    assert_eq!(admin.merge(&format!("{CLAIMS}/first"), &disown).await.code, 403);
    admin.delete(&format!("{CLAIMS}/empty")).await.ok();
    let is_excused = async || used(&admin, "gpus").await == usage("4", "4");
    eventually("the first claim is excused", Duration::from_secs(20), is_excused).await.unwrap();

    admin.delete(&format!("{PODS}/p")).await.ok();
    assert_eq!(used(&admin, "gpus").await, usage("4", "4"), "the claim still has the devices");
    admin.delete(&format!("{CLAIMS}/first")).await.ok();
    let after_removal = used(&admin, "gpus").await;
    assert!(names.iter().all(|name| after_removal[*name] != "0"), "{after_removal}");
    let is_recounted = async || used(&admin, "gpus").await == usage("1", "1");
    eventually("only the plain claim counts", Duration::from_secs(20), is_recounted).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_that_changes_its_pod_is_charged_like_a_new_one() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    prepare_gpus(&admin).await;
    quota(&admin, "gpus", json!({"requests.a.io/gpu": "2"})).await;
    let limits = json!({"a.io/gpu": "1"});
    let first = claim_metadata("first", &pod(&admin, "p1", &limits).await);
    let second = claim_metadata("second", &pod(&admin, "p2", &limits).await);
    let give = async |name: &str, metadata: &Value| {
        let patch = json!({"metadata": {"ownerReferences": metadata["ownerReferences"]}});
        admin.merge(&format!("{CLAIMS}/{name}"), &patch).await.code
    };
    admin.create(CLAIMS, &claim(&first, 1)).await.ok();
    assert_eq!(give("first", &second).await, 200, "the other pod has no claim");
    assert_eq!(give("first", &first).await, 200);
    admin.create(CLAIMS, &claim(&second, 1)).await.ok();
    assert_eq!(give("first", &second).await, 403);
    assert_eq!(give("second", &first).await, 403);
    assert_eq!(give("first", &json!({})).await, 403);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    admin.merge(&format!("{CLAIMS}/first"), &label).await.ok();

    admin.delete(&format!("{PODS}/p1?propagationPolicy=Orphan")).await.ok();
    let is_orphaned = async || give("first", &json!({})).await == 200;
    eventually("the claim may leave", Duration::from_secs(20), is_orphaned).await.unwrap();
    assert_eq!(used(&admin, "gpus").await, json!({"requests.a.io/gpu": "2"}));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_is_exact_with_concurrent_writers() {
    let cluster = Cluster::start().await;
    let (here, there) = (cluster.admin(), cluster.another().await);
    here.create(CONFIG_MAPS, &config_map("before")).await.ok();
    quota(&here, "few", json!({"count/configmaps": "11"})).await;
    quota(&here, "more", json!({"configmaps": "12", "pods": "1"})).await;
    // This read waits until the other server's watch cache, which it uses to charge quotas, has
    // caught up.
    used(&there, "more").await;
    let start = used(&here, "few").await["count/configmaps"].as_str().unwrap().to_owned();
    let start: usize = start.parse().unwrap();
    let mut asking = tokio::task::JoinSet::new();
    for number in 0..40 {
        let caller = if number % 2 == 0 { here.clone() } else { there.clone() };
        asking.spawn(async move {
            caller.create(CONFIG_MAPS, &config_map(&format!("c{number}"))).await
        });
    }
    let answers = asking.join_all().await;
    let (made, refused): (Vec<_>, Vec<_>) =
        answers.iter().partition(|answer| answer.code == StatusCode::CREATED);
    assert_eq!(made.len(), 11 - start);
    for answer in refused {
        assert!(
            answer.refusal().ends_with(
                "is forbidden: exceeded quota: few, requested: count/configmaps=1, used: \
                 count/configmaps=11, limited: count/configmaps=11"
            ),
            "{}",
            answer.refusal()
        );
    }
    assert_eq!(used(&here, "few").await, json!({"count/configmaps": "11"}));
    assert_eq!(used(&here, "more").await, json!({"configmaps": "11", "pods": "0"}));
    // A deletion reduces the usage at once.
    let made = made[0].value["metadata"]["name"].as_str().unwrap();
    there.delete(&format!("{CONFIG_MAPS}/{made}")).await.ok();
    assert_eq!(used(&here, "few").await, json!({"count/configmaps": "10"}));
    assert_eq!(used(&here, "more").await, json!({"configmaps": "10", "pods": "0"}));
    let dry = format!("{CONFIG_MAPS}?dryRun=All");
    here.create(&dry, &config_map("dry")).await.ok();
    here.create(CONFIG_MAPS, &config_map("again")).await.ok();
    assert_eq!(here.create(&dry, &config_map("dry")).await.code, StatusCode::FORBIDDEN);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_quota_is_recounted() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    quota(&admin, "q", json!({"configmaps": "100"})).await;
    let mut watch = admin.watch(&format!("{QUOTAS}?watch=1&fieldSelector=metadata.name=q")).await;
    let patch = json!({"spec": {"hard": {"secrets": "5"}}});
    admin.merge(&format!("{QUOTAS}/q"), &patch).await.ok();
    let status = loop {
        let event = watch.next().await.expect("an event");
        if event["object"]["status"]["hard"]["secrets"].is_string() {
            break event["object"]["status"].clone();
        }
    };
    assert_eq!(status["hard"], json!({"configmaps": "100", "secrets": "5"}));
    assert_eq!(status["used"]["secrets"], "0");
    cluster.stop().await;
}
