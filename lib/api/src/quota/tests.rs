//! Tests of usage and charges of quotas.

use kontiki_json::json;

use super::*;

const PODS: Evaluator<'static> = Evaluator { group: "", resource: "pods" };

fn quota(hard: &Value, used: &Value) -> Value {
    json!({
        "metadata": {"name": "q"}, "spec": {"hard": hard},
        "status": {"hard": hard, "used": used},
    })
}

fn pod(cpu: &str) -> Value {
    json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}})
}

/// The result of a charge: the new usage, `-` without a change, or the error.
fn outcome(quota: &Value, evaluator: Evaluator<'_>, new: &Value, old: Option<&Value>) -> String {
    match charge(quota, evaluator, Some(new), old, Timestamp::UNIX_EPOCH) {
        Ok(None) => "-".to_owned(),
        Ok(Some(used)) => encode_list(&used).to_string(),
        Err(why) => why,
    }
}

#[test]
fn objects_above_the_limit_are_rejected_with_the_message_of_kubernetes() {
    let full = quota(
        &json!({"pods": "2", "requests.cpu": "1"}),
        &json!({"pods": "1", "requests.cpu": "600m"}),
    );
    assert_eq!(outcome(&full, PODS, &pod("400m"), None), r#"{"pods":"2","requests.cpu":"1"}"#);
    assert_eq!(
        outcome(&full, PODS, &pod("500m"), None),
        "exceeded quota: q, requested: requests.cpu=500m, used: requests.cpu=600m, limited: \
         requests.cpu=1"
    );
    let bare = json!({"spec": {"containers": [{"name": "b"}, {"name": "a"}]}});
    assert_eq!(
        outcome(&full, PODS, &bare, None),
        "failed quota: q: must specify requests.cpu for: a,b"
    );
    let fresh = quota(&json!({"pods": "2"}), &json!({}));
    assert_eq!(outcome(&fresh, PODS, &bare, None), "status unknown for quota: q, resources: pods");
    let other = Evaluator { group: "apps", resource: "deployments" };
    assert_eq!(outcome(&full, other, &json!({}), None), "-");
    let deployments =
        quota(&json!({"count/deployments.apps": "1"}), &json!({"count/deployments.apps": "1"}));
    assert_eq!(
        outcome(&deployments, other, &json!({}), None),
        "exceeded quota: q, requested: count/deployments.apps=1, used: \
         count/deployments.apps=1, limited: count/deployments.apps=1"
    );
}

#[test]
fn an_update_is_charged_for_the_difference() {
    let services = Evaluator { group: "", resource: "services" };
    let service = |kind: &str| json!({"spec": {"type": kind, "ports": [{"port": 1}, {"port": 2}]}});
    let limits = quota(
        &json!({"services": "5", "services.nodeports": "2"}),
        &json!({"services": "1", "services.nodeports": "0"}),
    );
    let (plain, exposed) = (service("ClusterIP"), service("NodePort"));
    assert_eq!(
        outcome(&limits, services, &exposed, Some(&plain)),
        r#"{"services":"1","services.nodeports":"2"}"#
    );
    assert_eq!(outcome(&limits, services, &plain, Some(&exposed)), "-");
    let ended = json!({"spec": pod("1")["spec"], "status": {"phase": "Succeeded"}});
    let full = quota(&json!({"cpu": "1"}), &json!({"cpu": "1"}));
    assert_eq!(outcome(&full, PODS, &ended, Some(&pod("1"))), r#"{"cpu":"0"}"#);
    assert_eq!(
        outcome(&full, PODS, &pod("2"), Some(&pod("1"))).split(',').next(),
        Some("exceeded quota: q")
    );
    let deleted = charge(&full, PODS, None, Some(&pod("400m")), Timestamp::UNIX_EPOCH);
    assert_eq!(encode_list(&deleted.unwrap().unwrap()).to_string(), r#"{"cpu":"600m"}"#);
}

#[test]
fn a_pod_that_moves_into_a_scope_is_counted_but_not_rejected() {
    let mut full = quota(&json!({"pods": "1"}), &json!({"pods": "1"}));
    full["spec"]["scopes"] = json!(["Terminating"]);
    let mut timed = pod("1");
    timed["spec"]["activeDeadlineSeconds"] = 5.into();
    assert_eq!(outcome(&full, PODS, &timed, Some(&pod("1"))), r#"{"pods":"2"}"#);
}

#[test]
fn scopes_select_pods() {
    let scoped = |scopes: Value, selector: Value| json!({"spec": {"scopes": scopes, "scopeSelector": {"matchExpressions": selector}}});
    let bare = json!({"spec": {"containers": [{"name": "c"}]}});
    let mut timed = pod("1");
    timed["spec"]["activeDeadlineSeconds"] = 5.into();
    timed["spec"]["priorityClassName"] = "high".into();
    timed["spec"]["affinity"] = json!({"podAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [{"namespaces": ["a"]}],
    }});
    let class = |operator: &str| json!([{"scopeName": "PriorityClass", "operator": operator, "values": ["high"]}]);
    for (quota, with_bare, with_timed) in [
        (scoped(json!([]), json!([])), true, true),
        (scoped(json!(["BestEffort"]), json!([])), true, false),
        (scoped(json!(["NotBestEffort", "Terminating"]), json!([])), false, true),
        (scoped(json!(["NotTerminating"]), json!([])), true, false),
        (scoped(json!(["CrossNamespacePodAffinity"]), json!([])), false, true),
        (scoped(json!([]), class("In")), false, true),
        (scoped(json!([]), class("NotIn")), true, false),
        (scoped(json!([]), class("Exists")), false, true),
        (scoped(json!([]), class("DoesNotExist")), true, false),
    ] {
        assert_eq!(in_scope(&quota, PODS, &bare), with_bare, "{quota}");
        assert_eq!(in_scope(&quota, PODS, &timed), with_timed, "{quota}");
    }
    let secrets = Evaluator { group: "", resource: "secrets" };
    assert!(!in_scope(&scoped(json!(["BestEffort"]), json!([])), secrets, &json!({})));
}

#[test]
fn usage_is_calculated_from_all_objects() {
    let claims = Evaluator { group: "", resource: "persistentvolumeclaims" };
    let quota = json!({"spec": {"hard": {
        "pods": "9", "limits.memory": "1", "requests.storage": "1", "secrets": "1",
        "fast.storageclass.storage.k8s.io/requests.storage": "1", "count/pods": "9",
        "requests.example.com/gpu": "4",
    }}});
    let pod = json!({"spec": {
        "containers": [{"resources": {"limits": {"memory": "1Gi"}, "requests": {"example.com/gpu": "2"}}}],
        "initContainers": [{"resources": {"limits": {"memory": "2Gi"}}}],
        "overhead": {"memory": "1Mi"},
    }});
    let ended = json!({"status": {"phase": "Failed"}});
    let claim = json!({"spec": {
        "storageClassName": "fast", "resources": {"requests": {"storage": "3Gi"}},
    }});
    let objects = [(PODS, &pod), (PODS, &ended), (claims, &claim)];
    let used = calculate_usage(&quota, objects.into_iter(), Timestamp::UNIX_EPOCH);
    assert_eq!(
        encode_list(&used).to_string(),
        r#"{"count/pods":"2","fast.storageclass.storage.k8s.io/requests.storage":"3Gi","limits.memory":"2049Mi","pods":"1","requests.example.com/gpu":"2","requests.storage":"3Gi","secrets":"0"}"#
    );
}

#[test]
fn claims_are_charged_for_the_devices_of_each_class() {
    let claims = Evaluator { group: "resource.k8s.io", resource: "resourceclaims" };
    let hard = json!({
        "gpu.deviceclass.resource.k8s.io/devices": "5", "count/resourceclaims.resource.k8s.io": "9",
    });
    let used = json!({
        "gpu.deviceclass.resource.k8s.io/devices": "1", "count/resourceclaims.resource.k8s.io": "1",
    });
    let one = |class: &str, count: i64| json!({"deviceClassName": class, "allocationMode": "ExactCount", "count": count});
    let claim = |requests: &Value| json!({"spec": {"devices": {"requests": requests}}});
    let requests = json!([{"exactly": one("gpu", 2)}, {"firstAvailable": [
        one("gpu", 1), one("gpu", 2), one("nic", 4)]}]);
    assert_eq!(
        outcome(&quota(&hard, &used), claims, &claim(&requests), None),
        r#"{"count/resourceclaims.resource.k8s.io":"2","gpu.deviceclass.resource.k8s.io/devices":"5"}"#
    );
    let all = json!([{"exactly": {"deviceClassName": "gpu", "allocationMode": "All"}}]);
    assert_eq!(
        outcome(&quota(&hard, &used), claims, &claim(&all), None),
        "exceeded quota: q, requested: gpu.deviceclass.resource.k8s.io/devices=32, used: \
         gpu.deviceclass.resource.k8s.io/devices=1, limited: \
         gpu.deviceclass.resource.k8s.io/devices=5"
    );
}

#[test]
fn claims_are_in_the_scope_of_their_attributes_classes() {
    let claims = Evaluator { group: "", resource: "persistentvolumeclaims" };
    for (operator, wanted, current, expected) in [
        ("In", "gold", "", true),
        ("In", "silver", "gold", true),
        ("In", "silver", "", false),
        ("NotIn", "", "", true),
        ("Exists", "", "", false),
    ] {
        let expression =
            json!({"scopeName": "VolumeAttributesClass", "operator": operator, "values": ["gold"]});
        let quota = json!({"spec": {"scopeSelector": {"matchExpressions": [expression]}}});
        let claim = json!({
            "spec": {"volumeAttributesClassName": wanted},
            "status": {"currentVolumeAttributesClassName": current},
        });
        assert_eq!(in_scope(&quota, claims, &claim), expected, "{operator} {wanted} {current}");
    }
}
