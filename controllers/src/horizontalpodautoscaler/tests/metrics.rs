//! All types of metrics: what is requested, and what follows from the answers.

use std::time::Duration;

use expect_test::expect;
use k8s_openapi::api::autoscaling::v2::MetricIdentifier;
use kontiki_json::{Value, json};

use super::super::apis;
use super::{check, controller, half_cpu, plan, pods, scaler, usage, web};
use crate::{
    controller::{Controller, Query},
    documents::{Document, FetchError, Response, Responses},
    testing::{Fake, age, key, now, render},
};

fn average(value: &str) -> Value {
    json!({"type": "AverageValue", "averageValue": value})
}

/// The items of a list of `custom.metrics.k8s.io` for pods by number.
fn custom(values: &[(usize, &str)]) -> Value {
    let items = values.iter().map(|(number, value)| {
        json!({"describedObject": {"kind": "Pod", "name": format!("web-{number}")},
            "metric": {"name": "requests"}, "timestamp": "2033-05-18T03:33:20Z", "value": value})
    });
    json!({"kind": "MetricValueList", "items": items.collect::<Vec<Value>>()})
}

/// The number of replicas that a plan sets; `None` if it keeps them.
fn size(cache: &str, documents: &[(&str, Value)]) -> Option<i64> {
    let plan = plan(&Fake::new(cache), documents, None);
    let text = render(&plan);
    let (_, rest) = text.split_once("scale Deployment web {spec:{replicas:")?;
    Some(rest.split_once('}').unwrap().0.parse().unwrap())
}

#[test]
fn each_type_of_metric_is_requested_from_its_api() {
    let selector = json!({"matchLabels": {"queue": "a b"}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "main"});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "name": "elsewhere"});
    let metrics = json!([
        half_cpu(),
        {"type": "ContainerResource",
            "containerResource": {"name": "memory", "container": "web", "target": average("1Mi")}},
        {"type": "Pods", "pods": {"metric": {"name": "requests"}, "target": average("1")}},
        {"type": "Object", "object": {"describedObject": ingress,
            "metric": {"name": "requests per second"}, "target": average("1")}},
        {"type": "Object", "object": {"describedObject": namespace,
            "metric": {"name": "jobs"}, "target": average("1")}},
        {"type": "External", "external": {"metric": {"name": "length", "selector": selector},
            "target": average("1")}},
    ]);
    let fake = Fake::new(&(web(2) + &pods(2) + &scaler(&json!({ "metrics": metrics }))));
    let Some(Query::Documents(documents)) = controller().query(&fake.cache, &key("web")) else {
        panic!("nothing is requested");
    };
    let uris: Vec<String> = documents.into_iter().map(|one| one.uri).collect();
    expect![[r#"
        /apis/custom.metrics.k8s.io/v1beta2/namespaces/default/ingresses.networking.k8s.io/main/requests%20per%20second
        /apis/custom.metrics.k8s.io/v1beta2/namespaces/default/metrics/jobs
        /apis/custom.metrics.k8s.io/v1beta2/namespaces/default/pods/*/requests?labelSelector=app%3Dweb
        /apis/external.metrics.k8s.io/v1beta1/namespaces/default/length?labelSelector=queue%3Da+b
        /apis/metrics.k8s.io/v1beta1/namespaces/default/pods?labelSelector=app%3Dweb"#]].assert_eq(&uris.join("\n"));
}

#[test]
fn server_that_does_not_answer_is_named_by_what_was_asked_for() {
    let error = |document: Document, read: fn(&Responses, &Document) -> Option<String>| {
        let response = Response { document: Err(FetchError::Unavailable), took: Duration::ZERO };
        read(&Responses::from([(document.uri.clone(), response)]), &document).unwrap()
    };
    let metric = MetricIdentifier { name: "requests".to_owned(), selector: None };
    let pods = apis::pods_document("default", "app=web", &metric).unwrap();
    let external = apis::external_document("default", &metric).unwrap();
    assert_eq!(
        error(pods, |responses, document| apis::pods_samples(responses, document).err()),
        "unable to fetch metrics from custom metrics API: the server is currently unable to handle \
         the request (get pods.custom.metrics.k8s.io *)"
    );
    assert_eq!(
        error(external, |responses, document| apis::external_value(responses, document).err()),
        "unable to fetch metrics from external metrics API: the server is currently unable to \
         handle the request (get requests.external.metrics.k8s.io)"
    );
}

#[test]
fn usage_is_read_with_its_time_and_window() {
    let document = apis::resource_document("default", "app=web");
    let response = Response { document: Ok(usage(&[(1, 250, 3)])), took: Duration::ZERO };
    let responses = Responses::from([(document.uri.clone(), response)]);
    let read = |resource, container| {
        let samples = apis::resource_samples(&responses, &document, resource, container).unwrap();
        samples.get("web-1").map(|sample| (sample.value, sample.time, sample.window.as_millis()))
    };
    assert_eq!(read("cpu", None), Some((250, now(), 15_100)));
    assert_eq!(read("memory", Some("web")), Some((3_072_000, now(), 15_100)));
    assert_eq!((read("memory", Some("other")), read("gpu", None)), (None, None));
}

#[test]
fn memory_and_container_usage_have_targets_as_well() {
    let of = |metric: Value| {
        let cache = web(2) + &pods(2) + &scaler(&json!({ "metrics": [metric] }));
        size(&cache, &[("metrics.k8s.io", usage(&[(1, 10, 1024), (2, 10, 2048)]))])
    };
    let memory = |target: Value| json!({"name": "memory", "target": target});
    let resource = |target: Value| of(json!({"type": "Resource", "resource": memory(target)}));
    assert_eq!(resource(average("1Mi")), Some(3));
    assert_eq!(resource(json!({"type": "Utilization", "averageUtilization": 75})), Some(4));
    let container = |name: &str| {
        let mut source = memory(average("1Mi"));
        source["container"] = json!(name);
        of(json!({"type": "ContainerResource", "containerResource": source}))
    };
    assert_eq!((container("web"), container("other")), (Some(3), None));
}

#[test]
fn custom_metrics_of_pods_are_averaged() {
    let metric = json!({"metric": {"name": "requests"}, "target": average("10")});
    let metric = json!({"type": "Pods", "pods": metric});
    let cache = web(2) + &pods(2) + &scaler(&json!({ "metrics": [metric] }));
    check(
        &cache,
        &[("requests", custom(&[(1, "20"), (2, "9500m")]))],
        &expect![[r#"
        scale Deployment web {spec:{replicas:3}}
          SuccessfulRescale: New size: 3; reason: pods metric requests above target
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to update the target scale to 3 reason:SucceededRescale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was able to successfully calculate a replica count from pods metric requests reason:ValidMetricFound status:True type:ScalingActive}, {lastTransitionTime:2033-05-18T03:33:20Z message:the desired count is within the acceptable range reason:DesiredWithinRange status:False type:ScalingLimited}] currentMetrics:[{pods:{current:{averageValue:14750m} metric:{name:requests}} type:Pods}] currentReplicas:2 desiredReplicas:3 lastScaleTime:2033-05-18T03:33:20Z}}
        recheck after 15 s"#]],
    );
}

#[test]
fn value_of_one_object_is_for_all_pods_or_shared_by_them() {
    let service = json!({"apiVersion": "v1", "kind": "Service", "name": "web"});
    let of = |target: Value, value: &str| {
        let object = json!({"describedObject": service, "metric": {"name": "requests"},
            "target": target});
        let metric = json!({"type": "Object", "object": object});
        let cache = web(3) + &pods(3) + &scaler(&json!({ "metrics": [metric] }));
        size(&cache, &[("services/web/requests", custom(&[(1, value)]))])
    };
    let total = || json!({"type": "Value", "value": "100"});
    assert_eq!((of(total(), "150"), of(total(), "105")), (Some(5), None));
    assert_eq!((of(average("100"), "450"), of(average("100"), "310")), (Some(5), None));
}

#[test]
fn external_metric_is_the_sum_of_its_series() {
    let selector = json!({"matchLabels": {"queue": "mail"}});
    let source = json!({"metric": {"name": "length", "selector": selector},
        "target": average("30")});
    let metric = json!({"type": "External", "external": source});
    let cache = web(2) + &pods(2) + &scaler(&json!({ "metrics": [metric] }));
    let response = json!({"items": [{"value": "70"}, {"value": "50"}]});
    check(
        &cache,
        &[("external.metrics.k8s.io", response)],
        &expect![[r#"
        scale Deployment web {spec:{replicas:4}}
          SuccessfulRescale: New size: 4; reason: external metric length(&LabelSelector{MatchLabels:map[string]string{queue: mail,},MatchExpressions:[]LabelSelectorRequirement{},}) above target
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to update the target scale to 4 reason:SucceededRescale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was able to successfully calculate a replica count from external metric length(&LabelSelector{MatchLabels:map[string]string{queue: mail,},MatchExpressions:[]LabelSelectorRequirement{},}) reason:ValidMetricFound status:True type:ScalingActive}, {lastTransitionTime:2033-05-18T03:33:20Z message:the desired count is within the acceptable range reason:DesiredWithinRange status:False type:ScalingLimited}] currentMetrics:[{external:{current:{averageValue:60} metric:{name:length selector:{matchLabels:{queue:mail}}}} type:External}] currentReplicas:2 desiredReplicas:4 lastScaleTime:2033-05-18T03:33:20Z}}
        recheck after 15 s"#]],
    );
}

#[test]
fn largest_size_counts_if_all_metrics_have_values() {
    let requests = json!({"metric": {"name": "requests"}, "target": average("10")});
    let metrics = json!([half_cpu(), {"type": "Pods", "pods": requests}]);
    let cache = web(2) + &pods(2) + &scaler(&json!({ "metrics": metrics }));
    let documents = |cpu: i64, requests: &str| {
        [
            ("requests", custom(&[(1, requests), (2, requests)])),
            ("/metrics.k8s.io", usage(&[(1, cpu, 0), (2, cpu, 0)])),
        ]
    };
    assert_eq!(size(&cache, &documents(100, "15")), Some(4));
    assert_eq!(size(&cache, &documents(10, "15")), Some(3));
}

#[test]
fn missing_metric_prevents_shrinking_but_not_growing() {
    let requests = json!({"metric": {"name": "requests"}, "target": average("10")});
    let metrics = json!([{"type": "Pods", "pods": requests}, half_cpu()]);
    let cache = web(2) + &pods(2) + &scaler(&json!({ "metrics": metrics }));
    let cpu = |cpu: i64| [("/metrics.k8s.io", usage(&[(1, cpu, 0), (2, cpu, 0)]))];
    assert_eq!(size(&cache, &cpu(100)), Some(4));
    check(
        &cache,
        &cpu(10),
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to get the target's current scale reason:SucceededGetScale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was unable to compute the replica count: unable to get metric requests: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered reason:FailedGetPodsMetric status:False type:ScalingActive}] currentMetrics:[{type:}, {resource:{current:{averageUtilization:10 averageValue:10m} name:cpu} type:Resource}] currentReplicas:2 desiredReplicas:0}}
        FailedGetPodsMetric: unable to get metric requests: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 2), first error is: failed to get pods metric value: unable to get metric requests: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        because invalid metrics (1 invalid out of 2), first error is: failed to get pods metric value: unable to get metric requests: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        recheck after 15 s"#]],
    );
}

#[test]
fn without_a_metrics_api_the_reason_is_that_of_kubernetes() {
    let cache = web(2) + &pods(2) + &scaler(&json!({"metrics": [half_cpu()]}));
    check(
        &cache,
        &[],
        &expect![[r#"
        status HorizontalPodAutoscaler web {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z message:the HPA controller was able to get the target's current scale reason:SucceededGetScale status:True type:AbleToScale}, {lastTransitionTime:2033-05-18T03:33:20Z message:the HPA was unable to compute the replica count: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io) reason:FailedGetResourceMetric status:False type:ScalingActive}] currentMetrics:[{type:}] currentReplicas:2 desiredReplicas:0}}
        FailedGetResourceMetric: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)
        FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)
        because invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)
        recheck after 15 s"#]],
    );
}

#[test]
fn pod_without_a_request_is_named() {
    let status = json!({"status": {"startTime": age(900)}});
    let pod = format!("pod web-1 labels=app:web ready {status}\n");
    let cache = web(1) + &pod + &scaler(&json!({"metrics": [half_cpu()]}));
    let plan = plan(&Fake::new(&cache), &[("metrics.k8s.io", usage(&[(1, 10, 0)]))], None);
    let expected = "missing request for cpu in container web of Pod web-1";
    assert!(render(&plan).contains(expected), "{}", render(&plan));
}
