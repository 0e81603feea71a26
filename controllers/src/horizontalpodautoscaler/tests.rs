//! Plans of autoscalers for a Deployment `web`, with answers of the metrics APIs as documented.

mod limits;
mod load;
mod metrics;
mod replicas;
mod zero;

use std::time::Duration;

use expect_test::{Expect, expect};
use kontiki_api::meta;
use kontiki_json::{Value, json};

use super::HorizontalPodAutoscalerController;
use crate::{
    Options,
    action::{Context, Failure, Plan, Reconciliation, Report},
    controller::{Controller, Query},
    documents::{FetchError, Response, Responses},
    testing::{self, Fake, age, context_at, key, now, render},
};

fn controller() -> HorizontalPodAutoscalerController {
    HorizontalPodAutoscalerController::new(&Options::default())
}

/// A line with a pod of `web` that requests 100m of CPU and 1Mi of memory.
fn pod(number: usize, attributes: &str) -> String {
    let requests = json!({"cpu": "100m", "memory": "1Mi"});
    let body = json!({
        "spec": {"containers": [{"name": "web", "resources": {"requests": requests}}]},
        "status": {"startTime": age(1000)},
    });
    format!("pod web-{number} labels=app:web {attributes} {body}\n")
}

/// `count` pods that are ready.
fn pods(count: usize) -> String {
    (1..=count).map(|number| pod(number, "ready=900")).collect()
}

/// A line with the autoscaler `web`.
fn scaler(spec: &Value) -> String {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let mut object = json!({"spec": {"scaleTargetRef": target, "maxReplicas": 10}});
    for (field, value) in spec.as_object().into_iter().flatten() {
        object["spec"][field] = value.clone();
    }
    format!("HorizontalPodAutoscaler web {object}\n")
}

/// A metric of CPU usage with a target of 50 % of the requests.
fn half_cpu() -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": 50});
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

/// What `metrics.k8s.io` says of pods by number: thousandths of a CPU, and Ki of memory.
fn usage(of_pods: &[(usize, i64, i64)]) -> Value {
    let items = of_pods.iter().map(|(number, cpu, memory)| {
        let usage = json!({"cpu": format!("{cpu}m"), "memory": format!("{memory}Ki")});
        json!({
            "metadata": {"name": format!("web-{number}"), "namespace": "default"},
            "timestamp": meta::time(now()), "window": "15.1s",
            "containers": [{"name": "web", "usage": usage}],
        })
    });
    let items: Vec<Value> = items.collect();
    json!({"kind": "PodMetricsList", "apiVersion": "metrics.k8s.io/v1beta1", "items": items})
}

/// Responds to each query with the first document whose key is part of the query's URI.
fn response(fake: &Fake, documents: &[(&str, Value)]) -> Responses {
    let Some(Query::Documents(wanted)) = controller().query(&fake.cache, &key("web")) else {
        return Responses::new();
    };
    let responses = wanted.into_iter().map(|document| {
        let found = documents.iter().find(|(part, _)| document.uri.contains(part));
        let found = found.map(|(_, found)| found.clone()).ok_or(FetchError::NotServed);
        (document.uri, Response { document: found, took: Duration::ZERO })
    });
    responses.collect()
}

fn plan(fake: &Fake, documents: &[(&str, Value)], failure: Option<&Failure>) -> Plan {
    let responses = response(fake, documents);
    let context =
        Context { responses: &responses, last_failure: failure, ..context_at(fake.moment()) };
    controller().plan(&fake.cache, &key("web"), context)
}

fn check(cache: &str, documents: &[(&str, Value)], expected: &Expect) {
    expected.assert_eq(&render(&plan(&Fake::new(cache), documents, None)));
}

fn web(replicas: usize) -> String {
    format!(
        "deployment web replicas={replicas} status={replicas}/{replicas}/{replicas}/{replicas}\n"
    )
}

#[test]
fn workload_grows_with_its_cpu_usage() {
    let cache = web(2) + &pods(2) + &scaler(&json!({"metrics": [half_cpu()]}));
    check(
        &cache,
        &[("metrics.k8s.io", usage(&[(1, 90, 0), (2, 70, 0)]))],
        &expect![[r#"
        scale Deployment web {spec:{replicas:4}}
          SuccessfulRescale: New size: 4; reason: cpu resource utilization (percentage of request) above target
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to update the target scale to 4 reason:SucceededRescale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request) reason:ValidMetricFound status:True type:ScalingActive}, {lastTransitionTime:2033-05-18T03:33:20Z message:the desired count is within the acceptable range reason:DesiredWithinRange status:False type:ScalingLimited}] currentMetrics:[{resource:{current:{averageUtilization:80 averageValue:80m} name:cpu} type:Resource}] currentReplicas:2 desiredReplicas:4 lastScaleTime:2033-05-18T03:33:20Z}}
        recheck after 15 s"#]],
    );
}

#[test]
fn usage_within_the_tolerance_changes_nothing() {
    let cache = web(2) + &pods(2) + &scaler(&json!({"metrics": [half_cpu()]}));
    check(
        &cache,
        &[("metrics.k8s.io", usage(&[(1, 45, 0), (2, 60, 0)]))],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:recommended size matches current size reason:ReadyForNewScale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request) reason:ValidMetricFound status:True type:ScalingActive}, {lastTransitionTime:2033-05-18T03:33:20Z message:the desired count is within the acceptable range reason:DesiredWithinRange status:False type:ScalingLimited}] currentMetrics:[{resource:{current:{averageUtilization:52 averageValue:52m} name:cpu} type:Resource}] currentReplicas:2 desiredReplicas:2}}
        recheck after 15 s"#]],
    );
}

#[test]
fn size_outside_of_the_bounds_is_corrected_without_metrics() {
    let scaler = scaler(&json!({"metrics": [half_cpu()], "minReplicas": 3, "maxReplicas": 4}));
    check(
        &(web(2) + &pods(2) + &scaler),
        &[],
        &expect![[r#"
        scale Deployment web {spec:{replicas:3}}
          SuccessfulRescale: New size: 3; reason: Current number of replicas below Spec.MinReplicas
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to update the target scale to 3 reason:SucceededRescale status:True type:AbleToScale}] currentReplicas:2 desiredReplicas:3 lastScaleTime:2033-05-18T03:33:20Z}}
        recheck after 15 s"#]],
    );
    check(
        &(web(7) + &pods(7) + &scaler),
        &[],
        &expect![[r#"
        scale Deployment web {spec:{replicas:4}}
          SuccessfulRescale: New size: 4; reason: Current number of replicas above Spec.MaxReplicas
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to update the target scale to 4 reason:SucceededRescale status:True type:AbleToScale}] currentReplicas:7 desiredReplicas:4 lastScaleTime:2033-05-18T03:33:20Z}}
        recheck after 15 s"#]],
    );
}

#[test]
fn workload_scaled_to_zero_by_hand_stays_there() {
    let cache = web(0) + &scaler(&json!({"metrics": [half_cpu()]}));
    assert_eq!(controller().query(&Fake::new(&cache).cache, &key("web")), None);
    check(
        &cache,
        &[],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to get the target's current scale reason:SucceededGetScale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:scaling is disabled since the replica count of the target is zero reason:ScalingDisabled status:False type:ScalingActive}] desiredReplicas:0}}
        because its target is scaled to 0
        recheck after 15 s"#]],
    );
}

#[test]
fn target_that_does_not_exist_is_reported() {
    check(
        &scaler(&json!({"metrics": [half_cpu()]})),
        &[],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was unable to get the target's current scale: deployments.apps "web" not found reason:FailedGetScale status:False type:AbleToScale}] desiredReplicas:0}}
        FailedGetScale: deployments.apps "web" not found
        because deployments.apps "web" not found
        recheck after 15 s"#]],
    );
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": "web"});
    check(
        &scaler(&json!({ "scaleTargetRef": widget })),
        &[],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was unable to get the target's current scale: no matches for kind "Widget" in group "example.com" reason:FailedGetScale status:False type:AbleToScale}] desiredReplicas:0}}
        FailedGetScale: no matches for kind "Widget" in group "example.com"
        because no matches for kind "Widget" in group "example.com"
        recheck after 15 s"#]],
    );
}

#[test]
fn two_autoscalers_of_the_same_pods_do_nothing() {
    let scaler = scaler(&json!({"metrics": [half_cpu()]}));
    let other = scaler.replacen("web", "other", 1);
    let cache = web(2) + &pods(2) + &scaler + &other;
    check(
        &cache,
        &[("metrics.k8s.io", usage(&[(1, 90, 0), (2, 70, 0)]))],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to get the target's current scale reason:SucceededGetScale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:pods by selector app=web are controlled by multiple HPAs: [{other default} {web default}] reason:AmbiguousSelector status:False type:ScalingActive}] currentReplicas:2 desiredReplicas:0}}
        AmbiguousSelector: pods by selector app=web are controlled by multiple HPAs: [{other default} {web default}]
        FailedComputeMetricsReplicas: pods by selector app=web are controlled by multiple HPAs: [{other default} {web default}]
        because pods by selector app=web are controlled by multiple HPAs: [{other default} {web default}]
        recheck after 15 s"#]],
    );
}

#[test]
fn refused_change_of_size_is_reported_and_not_repeated_at_once() {
    let cache = web(2) + &pods(2) + &scaler(&json!({"metrics": [half_cpu()]}));
    let failure = |verb| Failure {
        verb,
        reason: "Forbidden".to_owned(),
        message: "exceeded quota".to_owned(),
    };
    let documents = [("metrics.k8s.io", usage(&[(1, 90, 0), (2, 70, 0)]))];
    let refused = plan(&Fake::new(&cache), &documents, Some(&failure("Scale")));
    expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was unable to update the target scale: exceeded quota reason:FailedUpdateScale status:False type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request) reason:ValidMetricFound status:True type:ScalingActive}, {lastTransitionTime:2033-05-18T03:33:20Z message:the desired count is within the acceptable range reason:DesiredWithinRange status:False type:ScalingLimited}] currentMetrics:[{resource:{current:{averageUtilization:80 averageValue:80m} name:cpu} type:Resource}] currentReplicas:2 desiredReplicas:0}}
        because its target could not be scaled: exceeded quota
        recheck after 15 s"#]].assert_eq(&render(&refused));
    let other = plan(&Fake::new(&cache), &documents, Some(&failure("Patch")));
    assert!(render(&other).starts_with("scale Deployment web {spec:{replicas:4}}"));
}

#[test]
fn all_scalable_kinds_are_scaled() {
    let selector = json!({"matchLabels": {"app": "web"}});
    let workloads = [
        ("apps/v1", "ReplicaSet", json!({"replicas": 2, "selector": selector})),
        ("apps/v1", "StatefulSet", json!({"replicas": 2, "selector": selector})),
        ("v1", "ReplicationController", json!({"replicas": 2, "selector": {"app": "web"}})),
    ];
    for (api_version, kind, spec) in workloads {
        let target = json!({"apiVersion": api_version, "kind": kind, "name": "web"});
        let scaler = scaler(&json!({"scaleTargetRef": target, "metrics": [half_cpu()]}));
        let workload = format!("{kind} web {}\n", json!({ "spec": spec }));
        let fake = Fake::new(&(workload + &pods(2) + &scaler));
        let plan = plan(&fake, &[("metrics.k8s.io", usage(&[(1, 90, 0), (2, 70, 0)]))], None);
        let expected = format!("scale {kind} web {{spec:{{replicas:4}}}}");
        assert!(render(&plan).starts_with(&expected), "{kind}: {}", render(&plan));
    }
}

#[test]
fn own_status_does_not_wake_it() {
    use crate::cluster_cache::{Change, Delta};
    let fake = Fake::new(&scaler(&json!({})));
    let old = fake.cache.horizontal_pod_autoscalers.get(&key("web")).unwrap();
    let keys_after =
        |change: &dyn Fn(&mut k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler)| {
            let mut new = (**old).clone();
            change(&mut new);
            let mut keys = crate::controller::Keys::new();
            let delta = Delta { old: Some(&**old), new: Some(&new) };
            controller().wake(&fake.cache, &Change::HorizontalPodAutoscaler(delta), &mut keys);
            keys.len()
        };
    assert_eq!(keys_after(&|new| new.status.get_or_insert_default().desired_replicas = 5), 0);
    assert_eq!(keys_after(&|new| new.spec.max_replicas = 5), 1);
}

#[test]
fn deleted_autoscaler_has_no_metrics() {
    let plan = controller().plan(&testing::cache(""), &key("web"), testing::context());
    assert_eq!(plan.report, Some(Box::new(Report::Autoscaler(Reconciliation::default()))));
    assert_eq!(plan.recheck_after, None);
}
