//! ValidatingAdmissionPolicies through the whole pipeline.

use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use kontiki_json::{Value, json};
use kontiki_testkit::Wait;

use crate::support::{APPLY_MAX, Caller, Cluster};

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";
const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies";
const MUTATING_BINDINGS: &str =
    "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A policy for ConfigMaps.
fn policy(name: &str, spec: &Value) -> Value {
    let mut all = json!({"matchConstraints": {"resourceRules": [{
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"],
    }]}});
    kontiki_api::patch::merge(&mut all, spec);
    json!({"metadata": {"name": name}, "spec": all})
}

fn binding(policy: &str, spec: &Value) -> Value {
    let mut all = json!({"policyName": policy, "validationActions": ["Deny"]});
    kontiki_api::patch::merge(&mut all, spec);
    json!({"metadata": {"name": policy}, "spec": all})
}

fn map(name: &str, data: &Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// Creates ConfigMaps until one is refused or has a warning: policies apply a moment after they are
/// written.
async fn until_applied(caller: &Caller, data: &Value) -> (u16, Vec<String>, Value) {
    let wait = Wait::new("a policy applies", APPLY_MAX);
    loop {
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("{MAPS}?dryRun=All"))
            .header("content-type", "application/json")
            .body(Full::new(map("probe", data).to_string().into()))
            .unwrap();
        let response = caller.send(request).await;
        let warnings: Vec<String> = response
            .headers()
            .get_all("warning")
            .iter()
            .map(|warning| warning.to_str().unwrap().to_owned())
            .collect();
        let code = response.status().as_u16();
        if code != 201 || !warnings.is_empty() {
            let body = response.into_body().collect().await.unwrap().to_bytes();
            return (code, warnings, serde_json::from_slice(&body).unwrap());
        }
        wait.again("not yet").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_refuse_what_their_expressions_forbid() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let limits = map("limits", &json!({"max": "5"}));
    admin.create(MAPS, &limits).await.ok();
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConditions": [{"name": "sized", "expression": "has(object.data.size)"}],
        "variables": [{"name": "size", "expression": "int(object.data.size)"}],
        "validations": [{
            "expression": "variables.size <= int(params.data.max)",
            "messageExpression": "'size ' + string(variables.size) + ' is more than ' + params.data.max",
            "reason": "Forbidden",
        }],
    });
    admin.create(POLICIES, &policy("size", &spec)).await.ok();
    let param = json!({"paramRef": {
        "name": "limits", "namespace": "default", "parameterNotFoundAction": "Deny",
    }});
    admin.create(BINDINGS, &binding("size", &param)).await.ok();
    let (code, _, status) = until_applied(&admin, &json!({"size": "7"})).await;
    let message = "ValidatingAdmissionPolicy 'size' with binding 'size' denied request: size 7 is \
                   more than 5";
    assert_eq!((code, &status["reason"]), (403, &json!("Forbidden")));
    assert_eq!(status["message"], format!("configmaps \"probe\" is forbidden: {message}"));
    assert_eq!(status["details"]["causes"], json!([{"message": message}]));
    admin.create(MAPS, &map("small", &json!({"size": "5"}))).await.ok();
    admin.create(MAPS, &map("other", &json!({"a": "b"}))).await.ok();
    let grown = json!({"data": {"size": "6"}});
    assert_eq!(admin.merge(&format!("{MAPS}/small"), &grown).await.code, 403);
    assert_eq!(
        admin.create(MAPS, &map("wrong", &json!({"size": "x"}))).await.refusal(),
        "422 Invalid: configmaps \"wrong\" is forbidden: ValidatingAdmissionPolicy 'size' with \
         binding 'size' denied request: expression 'variables.size <= int(params.data.max)' \
         resulted in error: composited variable \"size\" fails to evaluate: type \
         conversion error from 'string' to 'int'"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_warn_and_their_types_are_checked() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let spec = json!({"validations": [{"expression": "!has(object.nothing)", "message": "no"}, {
        "expression": "oldObject != null || authorizer.group('').resource('pods').check('list').allowed()",
    }, {"expression": "object.data.size() < 1"}]});
    admin.create(POLICIES, &policy("small", &spec)).await.ok();
    admin.create(BINDINGS, &binding("small", &json!({"validationActions": ["Warn"]}))).await.ok();
    let (code, warnings, _) = until_applied(&admin, &json!({"a": "b"})).await;
    assert_eq!(code, 201);
    assert_eq!(
        warnings,
        ["299 - \"Validation failed for ValidatingAdmissionPolicy 'small' with binding 'small': \
          failed expression: object.data.size() < 1\""]
    );
    let wait = Wait::new("the policy has a status", APPLY_MAX);
    let found = loop {
        let found = admin.get(&format!("{POLICIES}/small")).await.ok();
        if !found["status"]["observedGeneration"].is_null() {
            break found;
        }
        wait.again(&found).await.unwrap();
    };
    assert_eq!(
        found["status"],
        json!({"observedGeneration": 1, "typeChecking": {"expressionWarnings": [{
            "fieldRef": "spec.validations[0].expression",
            "warning": "/v1, Kind=ConfigMap: ERROR: <input>:1:5: undefined field 'nothing'\n \
                        | !has(object.nothing)\n | ....^\n",
        }]}})
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_see_deletions_and_do_not_lock_themselves_in() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    admin.create(MAPS, &map("kept", &json!({}))).await.ok();
    let everything = json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "DELETE"],
            "resources": ["*"],
        }]},
        "validations": [{"expression": "request.operation == 'DELETE' && oldObject.metadata.name != 'kept'"}],
    });
    admin.create(POLICIES, &policy("all", &everything)).await.ok();
    admin.create(BINDINGS, &binding("all", &json!({}))).await.ok();
    until_applied(&admin, &json!({})).await;
    assert_eq!(admin.delete(&format!("{MAPS}/kept")).await.code, 422);
    assert_eq!(admin.delete(&format!("{MAPS}/missing")).await.code, 404);
    admin.delete(&format!("{BINDINGS}/all")).await.ok();
    admin.delete(&format!("{POLICIES}/all")).await.ok();
    let wait = Wait::new("the deleted binding ends", APPLY_MAX);
    while admin.delete(&format!("{MAPS}/kept")).await.code != 200 {
        wait.again("not yet").await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_change_objects() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let spec = json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"],
            "resources": ["deployments"],
        }]},
        "reinvocationPolicy": "Never",
        "variables": [{"name": "image", "expression": "object.spec.template.spec.containers[0].image"}],
        "mutations": [
            {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression":
                "Object{metadata: Object.metadata{labels: {'image': variables.image}}, \
                 spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{\
                 containers: [Object.spec.template.spec.containers{name: 'side', image: 's'}]}}}}"}},
            {"patchType": "JSONPatch", "jsonPatch": {"expression":
                "[JSONPatch{op: 'test', path: '/spec/replicas', value: 1}, \
                 JSONPatch{op: 'replace', path: '/spec/replicas', value: 2}, \
                 JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), \
                 value: 'c'}]"}},
        ],
    });
    admin.create(MUTATING, &json!({"metadata": {"name": "side"}, "spec": spec})).await.ok();
    let binding = json!({"metadata": {"name": "side"}, "spec": {"policyName": "side"}});
    admin.create(MUTATING_BINDINGS, &binding).await.ok();
    let deployment = json!({"metadata": {"name": "d"}, "spec": {
        "selector": {"matchLabels": {"a": "d"}},
        "template": {
            "metadata": {"labels": {"a": "d"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]},
        },
    }});
    let wait = Wait::new("the mutation applies", APPLY_MAX);
    let made = loop {
        let path = "/apis/apps/v1/namespaces/default/deployments?dryRun=All";
        let made = admin.create(path, &deployment).await.ok();
        if made["spec"]["replicas"] == 2 {
            break made;
        }
        wait.again(&made).await.unwrap();
    };
    assert_eq!(made["metadata"]["labels"], json!({"image": "i", "a/b": "c"}));
    let containers = made["spec"]["template"]["spec"]["containers"].as_array().unwrap();
    let names: Vec<&Value> = containers.iter().map(|container| &container["name"]).collect();
    assert_eq!(names, ["c", "side"]);
    assert_eq!(containers[1]["imagePullPolicy"], "Always");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_cannot_read_parameters_cannot_use_them_in_policies() {
    const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let role = json!({"metadata": {"name": "policies"}, "rules": [{
        "apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"], "verbs": ["*"],
    }]});
    admin.create(&format!("{ROLES}/clusterroles"), &role).await.ok();
    let bound = json!({
        "metadata": {"name": "policies"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "policies"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"}],
    });
    admin.create(&format!("{ROLES}/clusterrolebindings"), &bound).await.ok();
    let ann = cluster.user("ann", &[]);
    let spec = json!({"validations": [{"expression": "true"}]});
    let wait = Wait::new("the role applies", APPLY_MAX);
    while ann.create(POLICIES, &policy("plain", &spec)).await.code != 201 {
        wait.again("not yet").await.unwrap();
    }
    let mut secret = spec;
    secret["paramKind"] = json!({"apiVersion": "v1", "kind": "Secret"});
    assert_eq!(
        ann.create(POLICIES, &policy("secret", &secret)).await.refusal(),
        "422 Invalid: ValidatingAdmissionPolicy.admissionregistration.k8s.io \"secret\" is invalid: \
         spec.paramKind: Forbidden: user \"ann\" must have \"get\" permission on all objects of the \
         referenced paramKind (kind=Secret, apiVersion=v1)"
    );
    admin.create(POLICIES, &policy("secret", &secret)).await.ok();
    let param = json!({"paramRef": {
        "name": "s", "namespace": "kube-system", "parameterNotFoundAction": "Deny",
    }});
    assert_eq!(
        ann.create(BINDINGS, &binding("secret", &param)).await.refusal(),
        "422 Invalid: ValidatingAdmissionPolicyBinding.admissionregistration.k8s.io \"secret\" is \
         invalid: spec.paramRef: Forbidden: user \"ann\" does not have \"get\" permission on the \
         object referenced by paramRef"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_sees_the_finalization_of_a_namespace() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let spec = json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"],
            "resources": ["configmaps", "namespaces/finalize"],
        }]},
        "validations": [{"expression": "false", "message": "not by hand"}],
    });
    admin.create(POLICIES, &policy("hold", &spec)).await.ok();
    admin.create(BINDINGS, &binding("hold", &json!({}))).await.ok();
    until_applied(&admin, &json!({})).await;
    let released = json!({"metadata": {"name": "default"}, "spec": {"finalizers": []}});
    let refusal = admin.update("/api/v1/namespaces/default/finalize", &released).await.refusal();
    assert!(refusal.contains("not by hand"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_see_the_managed_fields_of_every_write() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    admin.create(MAPS, &map("old", &json!({"a": "b"}))).await.ok();
    let spec = json!({"validations": [
        {"expression": "object.metadata.name != 'probe'"},
        {"expression": "object.metadata.managedFields.all(one, one.manager != 'by-hand')"},
    ]});
    admin.create(POLICIES, &policy("managers", &spec)).await.ok();
    admin.create(BINDINGS, &binding("managers", &json!({}))).await.ok();
    until_applied(&admin, &json!({"a": "b"})).await;
    for (method, name, media_type) in [
        (Method::POST, "new", "json"),
        (Method::PATCH, "new", "apply-patch+yaml"),
        (Method::PUT, "old", "json"),
        (Method::PATCH, "old", "merge-patch+json"),
        (Method::PATCH, "old", "apply-patch+yaml"),
    ] {
        let path = if method == Method::POST { MAPS.to_owned() } else { format!("{MAPS}/{name}") };
        let media_type = format!("application/{media_type}");
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"c": "d"},
        });
        for (manager, is_admitted) in [("by-hand", false), ("other", true)] {
            let uri = format!("{path}?dryRun=All&fieldManager={manager}");
            let answer = admin.call(method.clone(), &uri, &media_type, object.to_string()).await;
            assert_eq!(answer.code.is_success(), is_admitted, "{method} {uri}: {}", answer.value);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_valid_changes_of_managed_fields_by_admission_stay() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let replace = "[JSONPatch{op: 'replace', path: '/metadata/managedFields/0/' + object.data.field, \
                   value: 'renamed'}]";
    let spec = json!({
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": replace}}],
    });
    let mut rename = policy("rename", &spec);
    rename["spec"]["matchConstraints"]["resourceRules"][0]["operations"] =
        json!(["CREATE", "UPDATE"]);
    admin.create(MAPS, &map("old", &json!({"field": "manager"}))).await.ok();
    admin.create(MUTATING, &rename).await.ok();
    let binding = json!({"metadata": {"name": "rename"}, "spec": {"policyName": "rename"}});
    admin.create(MUTATING_BINDINGS, &binding).await.ok();
    let (code, warnings, created) = until_applied(&admin, &json!({"field": "operation"})).await;
    assert_eq!(code, 201, "{created}");
    assert!(warnings[0].contains("invalid state after admission"), "{warnings:?}");
    assert_eq!(created["metadata"]["managedFields"][0]["operation"], "Update");
    let created = admin.create(MAPS, &map("new", &json!({"field": "manager"}))).await.ok();
    let updated = admin.merge(&format!("{MAPS}/old"), &json!({"data": {"a": "b"}})).await.ok();
    for object in [created, updated] {
        assert_eq!(object["metadata"]["managedFields"][0]["manager"], "renamed");
    }
    cluster.stop().await;
}
