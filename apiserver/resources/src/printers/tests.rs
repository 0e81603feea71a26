//! Tests of the columns that kubectl shows.

use kontiki_json::json;

use super::*;

const NOW: &str = "2026-01-02T03:10:00Z";

const META: &str = "meta.k8s.io/v1";

fn now() -> Timestamp {
    NOW.parse().expect("a time")
}

/// The cells of an object, joined as a line.
fn check(resource: (&str, &str), object: &Value, expected: &str) {
    let printer = find(resource.0, resource.1).expect("a printer");
    let cells = (printer.cells)(object, now());
    assert_eq!(cells.len(), printer.columns.len());
    let words: Vec<String> = cells
        .iter()
        .map(|cell| cell.as_str().map_or_else(|| cell.to_string(), str::to_owned))
        .collect();
    assert_eq!(words.join(" | "), expected);
}

fn pod(status: &Value) -> Value {
    json!({
    "metadata": {"name": "web", "creationTimestamp": "2026-01-02T03:04:05Z"},
    "spec": {"nodeName": "n1", "containers": [{"name": "a"}, {"name": "b"}]},
    "status": status,
    })
}

fn status_of(pod: &Value) -> String {
    (pod::PRINTER.cells)(pod, now())[2].as_str().expect("text").to_owned()
}

#[test]
fn running_pod_is_printed() {
    let status = json!({
    "phase": "Running",
    "podIPs": [{"ip": "10.42.0.5"}],
    "containerStatuses": [
    {"ready": true, "restartCount": 0, "state": {"running": {}}},
    {"ready": true, "restartCount": 3, "state": {"running": {}},
    "lastState": {"terminated": {"finishedAt": "2026-01-02T03:07:00Z"}}},
    ],
    });
    check(
        ("", "pods"),
        &pod(&status),
        "web | 2/2 | Running | 3 (3m ago) | 5m55s | 10.42.0.5 | n1 | <none> | <none>",
    );
}

#[test]
fn pod_status_column_matches_kubectl() {
    let waiting = |reason: &str| json!({"state": {"waiting": {"reason": reason}}});
    let cases = [
        (json!({"phase": "Pending"}), "Pending"),
        (json!({"phase": "Failed", "reason": "Evicted"}), "Evicted"),
        (
            json!({"phase": "Running", "containerStatuses": [waiting("CrashLoopBackOff")]}),
            "CrashLoopBackOff",
        ),
        (
            json!({"phase": "Pending", "containerStatuses": [waiting("ContainerCreating")]}),
            "ContainerCreating",
        ),
        (
            json!({"phase": "Succeeded", "containerStatuses": [{"state": {"terminated": {"reason": "Completed", "exitCode": 0}}}]}),
            "Completed",
        ),
        (
            json!({"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 2}}}]}),
            "ExitCode:2",
        ),
        (
            json!({"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"signal": 9, "exitCode": 137}}}]}),
            "Signal:9",
        ),
        (
            json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "reason": "SchedulingGated"}]}),
            "SchedulingGated",
        ),
    ];
    for (status, expected) in cases {
        assert_eq!(status_of(&pod(&status)), expected);
    }
    let mut deleted = pod(&json!({"phase": "Running"}));
    deleted["metadata"]["deletionTimestamp"] = NOW.into();
    assert_eq!(status_of(&deleted), "Terminating");
    deleted["status"]["reason"] = "NodeLost".into();
    assert_eq!(status_of(&deleted), "Unknown");
}

#[test]
fn pod_status_shows_init_container_progress() {
    let mut pod = pod(&json!({"phase": "Pending", "initContainerStatuses": [
    {"name": "one", "state": {"terminated": {"exitCode": 0}}},
    {"name": "two", "state": {"waiting": {"reason": "PodInitializing"}}},
    ]}));
    pod["spec"]["initContainers"] = json!([{"name": "one"}, {"name": "two"}]);
    assert_eq!(status_of(&pod), "Init:1/2");
    pod["status"]["initContainerStatuses"][1]["state"] =
        json!({"terminated": {"exitCode": 1, "reason": "Error"}});
    assert_eq!(status_of(&pod), "Init:Error");
    pod["status"]["initContainerStatuses"][1]["state"] =
        json!({"waiting": {"reason": "CrashLoopBackOff"}});
    assert_eq!(status_of(&pod), "Init:CrashLoopBackOff");
}

#[test]
fn core_resources_are_printed() {
    let meta = json!({"name": "a", "creationTimestamp": "2026-01-02T03:09:00Z"});
    check(
        ("apps", "deployments"),
        &json!({"metadata": meta, "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "web"}},
"template": {"spec": {"containers": [{"name": "c", "image": "i:1"}]}}},
"status": {"readyReplicas": 2, "updatedReplicas": 3, "availableReplicas": 2}}),
        "a | 2/3 | 3 | 2 | 60s | c | i:1 | app=web",
    );
    check(
        ("", "services"),
        &json!({"metadata": meta, "spec": {"type": "NodePort", "clusterIP": "10.43.0.9",
"ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}],
"selector": {"app": "web"}}}),
        "a | NodePort | 10.43.0.9 | <none> | 80:30080/TCP,53/UDP | 60s | app=web",
    );
    check(
        ("", "nodes"),
        &json!({"metadata": {"name": "n", "creationTimestamp": NOW, "labels": {"node-role.kubernetes.io/control-plane": ""}},
"spec": {"unschedulable": true},
"status": {"conditions": [{"type": "Ready", "status": "False"}], "nodeInfo": {"kubeletVersion": "v1.36.0"},
"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}}),
        "n | NotReady,SchedulingDisabled | control-plane | 0s | v1.36.0 | 10.0.0.1 | <none> | <unknown> | <unknown> | <unknown>",
    );
    check(
        ("discovery.k8s.io", "endpointslices"),
        &json!({"metadata": meta, "addressType": "IPv4", "ports": [{"port": 80}],
"endpoints": [{"addresses": ["1.1.1.1"]}, {"addresses": ["1.1.1.2"]}, {"addresses": ["1.1.1.3"]}, {"addresses": ["1.1.1.4"]}]}),
        "a | IPv4 | 80 | 1.1.1.1,1.1.1.2,1.1.1.3 + 1 more... | 60s",
    );
    check(
        ("", "events"),
        &json!({"metadata": {"name": "e"}, "type": "Warning", "reason": "FailedScheduling", "message": "no room\n",
"involvedObject": {"kind": "Pod", "name": "p"}, "source": {"component": "scheduler"},
"count": 2, "firstTimestamp": "2026-01-02T03:00:00Z", "lastTimestamp": "2026-01-02T03:09:30Z"}),
        "30s | Warning | FailedScheduling | pod/p |  | scheduler | no room | 10m | 2 | e",
    );
    check(
        ("rbac.authorization.k8s.io", "rolebindings"),
        &json!({"metadata": meta, "roleRef": {"kind": "Role", "name": "r"},
"subjects": [{"kind": "User", "name": "u"}, {"kind": "ServiceAccount", "namespace": "n", "name": "s"}]}),
        "a | Role/r | 60s | u |  | n/s",
    );
}

#[test]
fn table_rows_include_the_requested_object() {
    let catalogue = kontiki_api::Catalogue::builtin();
    let row = catalogue.find("ns").expect("built in");
    let objects = [
        json!({"metadata": {"name": "a", "creationTimestamp": NOW}, "status": {"phase": "Active"}}),
    ];
    let printed =
        printer(&row.group, &row.resource).table(&objects, IncludeObject::Metadata, now(), META);
    assert_eq!(printed["columnDefinitions"][0]["format"], "name");
    assert_eq!(printed["rows"][0]["cells"], json!(["a", "Active", "0s"]));
    assert_eq!(printed["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    let printed =
        printer(&row.group, &row.resource).table(&objects, IncludeObject::None, now(), META);
    assert_eq!(printed["rows"][0].get("object"), None);
    assert_eq!(printer("x", "y").columns.len(), 2);
}

#[test]
fn workloads_and_storage_are_printed() {
    let meta = json!({"name": "a", "creationTimestamp": "2026-01-02T03:09:00Z"});
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i"}]}});
    check(
        ("batch", "jobs"),
        &json!({"metadata": meta, "spec": {"completions": 3, "template": template},
"status": {"succeeded": 3, "startTime": "2026-01-02T03:00:00Z", "completionTime": "2026-01-02T03:02:30Z",
"conditions": [{"type": "Complete", "status": "True"}]}}),
        "a | Complete | 3/3 | 2m30s | 60s | c | i | <none>",
    );
    check(
        ("batch", "jobs"),
        &json!({"metadata": meta, "spec": {"parallelism": 4, "template": template}}),
        "a | Running | 0/1 of 4 |  | 60s | c | i | <none>",
    );
    check(
        ("batch", "cronjobs"),
        &json!({"metadata": meta, "spec": {"schedule": "@daily", "suspend": true, "jobTemplate": {"spec": {"template": template}}},
"status": {"active": [{}], "lastScheduleTime": "2026-01-02T03:05:00Z"}}),
        "a | @daily | <none> | True | 1 | 5m | 60s | c | i | <none>",
    );
    check(
        ("policy", "poddisruptionbudgets"),
        &json!({"metadata": meta, "spec": {"maxUnavailable": "25%"}, "status": {"disruptionsAllowed": 2}}),
        "a | N/A | 25% | 2 | 60s",
    );
    check(
        ("autoscaling", "horizontalpodautoscalers"),
        &json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": meta,
"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "minReplicas": 1, "maxReplicas": 4, "targetCPUUtilizationPercentage": 80},
"status": {"currentReplicas": 2, "currentCPUUtilizationPercentage": 35}}),
        "a | Deployment/d | cpu: 35%/80% | 1 | 4 | 2 | 60s",
    );
    check(
        ("", "persistentvolumes"),
        &json!({"metadata": meta, "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteMany", "ReadWriteOnce"],
"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "n", "name": "c"}, "storageClassName": "s", "volumeMode": "Block"},
"status": {"phase": "Bound"}}),
        "a | 1Gi | RWO,RWX | Retain | Bound | n/c | s | <unset> |  | 60s | Block",
    );
    check(
        ("networking.k8s.io", "ingresses"),
        &json!({"metadata": meta, "spec": {"rules": [{"host": "a"}, {"host": "b"}, {"host": "c"}, {"host": "d"}], "tls": [{}]},
"status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}}}),
        "a | <none> | a,b,c + 1 more... | 10.0.0.1 | 80, 443 | 60s",
    );
    check(
        ("", "resourcequotas"),
        &json!({"metadata": meta, "status": {"hard": {"pods": "10", "limits.cpu": "2"}, "used": {"pods": "3", "limits.cpu": "1"}}}),
        "a | pods: 3/10 | limits.cpu: 1/2 | 60s",
    );
    check(
        ("certificates.k8s.io", "certificatesigningrequests"),
        &json!({"metadata": meta, "spec": {"signerName": "s/x", "username": "jane", "expirationSeconds": 3600},
"status": {"conditions": [{"type": "Approved"}], "certificate": "eA=="}}),
        "a | 60s | s/x | jane | 60m | Approved,Issued",
    );
}

#[test]
fn scale_is_printed() {
    let scale = json!({
    "metadata": {"name": "web", "creationTimestamp": "2026-01-02T03:09:00Z"},
    "spec": {"replicas": 3},
    "status": {"replicas": 2},
    });
    let table = SCALE.table(&[scale], IncludeObject::None, now(), META);
    assert_eq!(table["rows"][0]["cells"], json!(["web", 3, 2, "60s"]));
    let names: Vec<_> = table["columnDefinitions"].as_array().expect("columns").iter().collect();
    assert_eq!(names[1]["name"], "Desired");
}

#[test]
fn usage_of_a_pod_is_the_sum_of_its_containers() {
    let usage = |cpu: &str, memory: &str| json!({"usage": {"cpu": cpu, "memory": memory}});
    let pod = json!({
    "metadata": {"name": "web"},
    "window": "15.04s",
    "containers": [usage("250m", "12Mi"), usage("1500u", "512Ki")],
    });
    check(("metrics.k8s.io", "pods"), &pod, "web | 251500u | 12800Ki | 15.04s");
    let node = json!({"metadata": {"name": "n1"}, "window": "1s", "usage": {"cpu": "2"}});
    check(("metrics.k8s.io", "nodes"), &node, "n1 | 2 | 0 | 1s");
}

#[test]
fn configurations_of_webhooks_are_printed() {
    let meta = json!({"name": "a", "creationTimestamp": "2026-01-02T03:09:00Z"});
    let object = json!({"metadata": meta, "webhooks": [{}, {}]});
    for resource in ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"] {
        check(("admissionregistration.k8s.io", resource), &object, "a | 2 | 60s");
    }
}

#[test]
fn admission_policies_and_bindings_are_printed() {
    let meta = json!({"name": "a", "creationTimestamp": "2026-01-02T03:09:00Z"});
    let group = "admissionregistration.k8s.io";
    let policy = |spec: Value, expected| {
        let object = json!({"metadata": meta, "spec": spec});
        check((group, "validatingadmissionpolicies"), &object, expected);
    };
    policy(json!({"validations": [{}, {}]}), "a | 2 | <unset> | 60s");
    policy(
        json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}}),
        "a | 0 | v1/ConfigMap | 60s",
    );
    let binding = |param: Value, expected: &str| {
        let spec = json!({"policyName": "p", "paramRef": param});
        let object = json!({"metadata": meta, "spec": spec});
        let expected = format!("a | p | {expected} | 60s");
        check((group, "validatingadmissionpolicybindings"), &object, &expected);
    };
    binding(json!(null), "<unset>");
    binding(json!({"name": "c"}), "*/c");
    binding(json!({"name": "c", "namespace": "n"}), "n/c");
    binding(
        json!({"selector": {"matchLabels": {"k": "v"}, "matchExpressions": [
            {"key": "x", "operator": "In", "values": ["a", "b"]},
        ]}}),
        "&LabelSelector{MatchLabels:map[string]string{k: v,},MatchExpressions:\
         []LabelSelectorRequirement{LabelSelectorRequirement{Key:x,Operator:In,Values:[a b],},},}",
    );
}

#[test]
fn devices_and_claims_are_printed() {
    let meta = json!({"name": "a", "creationTimestamp": "2026-01-02T03:09:00Z"});
    let spec = json!({"driver": "d", "nodeName": "n", "pool": {"name": "p"}});
    let slice = json!({"metadata": meta, "spec": spec});
    check(("resource.k8s.io", "resourceslices"), &slice, "a | n | d | p | 60s");
    let claim = |status: Value| json!({"metadata": meta, "status": status});
    let consumers = json!([{"resource": "pods"}]);
    for (status, state) in [
        (json!({}), "pending"),
        (json!({"allocation": {}}), "allocated"),
        (json!({"allocation": {}, "reservedFor": consumers}), "allocated,reserved"),
    ] {
        let expected = format!("a | {state} | 60s");
        check(("resource.k8s.io", "resourceclaims"), &claim(status), &expected);
    }
}

#[test]
fn api_service_is_printed_with_the_reason_of_its_unavailability() {
    let printed = |service: Value, conditions: Value, expected: &str| {
        let object = json!({
            "metadata": {"name": "v1.a", "creationTimestamp": "2026-01-02T03:09:00Z"},
            "spec": {"service": service}, "status": {"conditions": conditions},
        });
        check(("apiregistration.k8s.io", "apiservices"), &object, expected);
    };
    let available = |status: &str, reason: &str| json!([{"type": "Available", "status": status, "reason": reason}]);
    printed(json!(null), available("True", "Local"), "v1.a | Local | True | 60s");
    let service = json!({"namespace": "n", "name": "s"});
    let missing = available("False", "MissingEndpoints");
    printed(service.clone(), missing, "v1.a | n/s | False (MissingEndpoints) | 60s");
    printed(service, json!(null), "v1.a | n/s | Unknown | 60s");
}
