//! HorizontalPodAutoscalers with the metrics of an adapter: the controllers ask the API server, and
//! that forwards them to the adapter's Service, here a server on loopback.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

#[path = "metrics_adapter/adapter.rs"]
mod adapter;
#[path = "metrics_adapter/cluster.rs"]
mod cluster;

use kontiki_json::{Value, json};

use self::cluster::Cluster;

const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const REGISTRATIONS: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// A Deployment of two ready pods that no controller creates.
async fn create_workload(cluster: &Cluster) {
    let template = json!({"metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "web", "image": "web"}]}});
    let deployment = json!({"metadata": {"name": "web"}, "spec": {"replicas": 2,
        "selector": {"matchLabels": {"app": "web"}}, "template": template}});
    cluster.create("/apis/apps/v1/namespaces/default/deployments", &deployment).await;
    let account = json!({"metadata": {"name": "default"}});
    cluster.create("/api/v1/namespaces/default/serviceaccounts", &account).await;
    let ready = json!({"status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z",
        "conditions": [{"type": "Ready", "status": "True"}]}});
    for name in ["web-1", "web-2"] {
        let mut pod = template.clone();
        pod["metadata"]["name"] = name.into();
        let pods = "/api/v1/namespaces/default/pods";
        cluster.create(pods, &pod).await;
        cluster.merge(&format!("{pods}/{name}/status"), &ready).await;
    }
    let status = json!({"status": {"replicas": 2}});
    cluster.merge("/apis/apps/v1/namespaces/default/deployments/web/status", &status).await;
}

/// An autoscaler whose metrics ask for three, four and five replicas.
fn autoscaler() -> Value {
    let average = |value: &str| json!({"type": "AverageValue", "averageValue": value});
    let service = json!({"apiVersion": "v1", "kind": "Service", "name": "web"});
    json!({"metadata": {"name": "web"}, "spec": {
        "minReplicas": 1, "maxReplicas": 10,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "metrics": [
            {"type": "Pods", "pods": {"metric": {"name": "requests"}, "target": average("10")}},
            {"type": "Object", "object": {"metric": {"name": "connections"},
                "describedObject": service, "target": {"type": "Value", "value": "50"}}},
            {"type": "External", "external": {"target": average("20"),
                "metric": {"name": "length", "selector": {"matchLabels": {"queue": "mail"}}}}},
        ],
    }})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workload_grows_with_pods_object_and_external_metrics() {
    let cluster = Cluster::start().await;
    for group_version in ["custom.metrics.k8s.io/v1beta2", "external.metrics.k8s.io/v1beta1"] {
        cluster.register(group_version).await;
    }
    create_workload(&cluster).await;
    cluster.create(AUTOSCALERS, &autoscaler()).await;
    let current = |scaler: &Value, metric: usize, source: &str| {
        scaler["status"]["currentMetrics"][metric][source]["current"].clone()
    };
    let scaler =
        cluster.until(AUTOSCALERS, "web", |scaler| scaler["status"]["desiredReplicas"] == 5).await;
    assert_eq!(current(&scaler, 0, "pods"), json!({"averageValue": "15"}));
    assert_eq!(current(&scaler, 1, "object"), json!({"value": "100"}));
    assert_eq!(current(&scaler, 2, "external"), json!({"averageValue": "50"}));
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    cluster.until(deployments, "web", |web| web["spec"]["replicas"] == 5).await;
    // Without its API, a metric has no value, and the autoscaler says which one.
    cluster.delete(&format!("{REGISTRATIONS}/v1beta1.external.metrics.k8s.io")).await;
    let failed = |scaler: &Value| {
        let conditions = scaler["status"]["conditions"].as_array().unwrap().iter();
        conditions.clone().any(|one| one["reason"] == "FailedGetExternalMetric")
    };
    cluster.until(AUTOSCALERS, "web", failed).await;
    cluster.stop().await;
}
