//! Managed fields after sequences of creates, updates and applies.

use expect_test::expect;
use kontiki_json::json;

use super::{Scenario, config_map};

#[test]
fn a_create_owns_the_set_fields_without_the_identity() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.update(
        "kubectl-create",
        json!({
            "metadata": {"labels": {"app": "web"}, "generateName": "x"},
            "data": {"a": "1", "b": "2"},
        }),
    );
    expect!["kubectl-create Update @1: .data .data.a .data.b .metadata.generateName .metadata.labels .metadata.labels.app"]
        .assert_eq(&scenario.managers());
}

#[test]
fn fields_that_go_always_encodes_have_no_owner() {
    let mut scenario = Scenario::new("apps/v1", "Deployment");
    scenario.update(
        "kubectl-create",
        json!({
            "spec": {
                "replicas": 1,
                "selector": {"matchLabels": {"app": "web"}},
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}},
                "template": {
                    "metadata": {"labels": {"app": "web"}},
                    "spec": {"containers": [{"name": "web", "image": "i", "resources": {}}]},
                },
            },
            "status": {"replicas": 1},
        }),
    );
    expect![[r#"kubectl-create Update @1: .spec.replicas .spec.selector .spec.strategy.rollingUpdate .spec.strategy.type .spec.strategy.rollingUpdate.maxSurge .spec.template.metadata.labels .spec.template.metadata.labels.app .spec.template.spec.containers[name="web"] .spec.template.spec.containers[name="web"].image .spec.template.spec.containers[name="web"].name .spec.template.spec.containers[name="web"].resources"#]]
        .assert_eq(&scenario.managers());
}

#[test]
fn an_update_owns_only_changed_fields() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.update("one", config_map(json!({"a": "1", "b": "2", "c": "3"})));
    scenario.update("two", config_map(json!({"a": "1", "b": "9", "d": "4"})));
    expect![[r#"
        one Update @1: .data .data.a
        two Update @2: .data.b .data.d"#]]
    .assert_eq(&scenario.managers());
    // An update without changes has no effect.
    let before = scenario.live.clone();
    scenario.update("three", config_map(json!({"a": "1", "b": "9", "d": "4"})));
    assert_eq!(scenario.live, before);
    // Another update by the same manager extends its entry.
    scenario.update("two", config_map(json!({"a": "0", "b": "9", "d": "4"})));
    expect![[r#"
        one Update @1: .data
        two Update @4: .data.a .data.b .data.d"#]]
    .assert_eq(&scenario.managers());
}

#[test]
fn status_fields_are_owned_by_status_writers() {
    let mut scenario = Scenario::new("v1", "Pod");
    let spec = json!({"nodeName": "n"});
    scenario.update("creator", json!({"spec": spec, "status": {"phase": "Running"}}));
    scenario.update_subresource(
        "kubelet",
        "status",
        json!({
            "spec": spec,
            "status": {"phase": "Failed", "conditions": [{"type": "Ready", "status": "False"}]},
        }),
    );
    expect![[r#"
        creator Update @1: .spec.nodeName
        kubelet Update/status @2: .status.conditions .status.phase .status.conditions[type="Ready"] .status.conditions[type="Ready"].status .status.conditions[type="Ready"].type"#]]
    .assert_eq(&scenario.managers());
}

#[test]
fn an_apply_that_creates_owns_the_leaves() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.apply("me", config_map(json!({"a": "1"})));
    expect!["me Apply @1: .data.a"].assert_eq(&scenario.managers());
    assert_eq!(scenario.object(), config_map(json!({"a": "1"})));
    let before = scenario.live.clone();
    scenario.apply("me", config_map(json!({"a": "1"})));
    assert_eq!(scenario.live, before, "an apply that changes nothing is none");
}

#[test]
fn an_apply_removes_fields_that_it_no_longer_contains() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.apply("me", config_map(json!({"a": "1", "b": "2"})));
    scenario.update("other", config_map(json!({"a": "1", "b": "2", "c": "3"})));
    scenario.apply("me", config_map(json!({"a": "1"})));
    assert_eq!(scenario.object(), config_map(json!({"a": "1", "c": "3"})));
    expect![[r#"
        me Apply @3: .data.a
        other Update @2: .data.c"#]]
    .assert_eq(&scenario.managers());
}

#[test]
fn fields_of_other_appliers_are_not_removed() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.apply("one", config_map(json!({"a": "1", "b": "2"})));
    scenario.apply("two", config_map(json!({"b": "2"})));
    expect![[r#"
        two Apply @-: .data.b
        one Apply @1: .data.a .data.b"#]]
    .assert_eq(&scenario.managers());
    scenario.apply("one", config_map(json!({"a": "1"})));
    assert_eq!(scenario.object(), config_map(json!({"a": "1", "b": "2"})));
    scenario.apply("two", json!({}));
    assert_eq!(scenario.object(), config_map(json!({"a": "1"})));
    expect!["one Apply @1: .data.a"].assert_eq(&scenario.managers());
}

#[test]
fn conflicts_name_managers_and_fields() {
    let mut scenario = Scenario::new("apps/v1", "Deployment");
    scenario.update("kubectl", json!({"spec": {"replicas": 3, "paused": true}}));
    scenario.update_subresource("hpa", "scale", json!({"spec": {"replicas": 5, "paused": true}}));
    expect![[r#"Apply failed with 1 conflict: conflict with "hpa" with subresource "scale" using apps/v1: .spec.replicas"#]]
        .assert_eq(&scenario.apply_error("me", json!({"spec": {"replicas": 1}})));
    expect![[r#"
        Apply failed with 2 conflicts: conflicts with "hpa" with subresource "scale" using apps/v1:
        - .spec.replicas
        conflicts with "kubectl" using apps/v1:
        - .spec.paused"#]]
    .assert_eq(&scenario.apply_error("me", json!({"spec": {"replicas": 1, "paused": false}})));
    scenario.force("me", json!({"spec": {"replicas": 1}}));
    expect![[r#"
        me Apply @5: .spec.replicas
        kubectl Update @1: .spec.paused"#]]
    .assert_eq(&scenario.managers());
    expect![[r#"Apply failed with 1 conflict: conflict with "me": .spec.replicas"#]]
        .assert_eq(&scenario.apply_error("you", json!({"spec": {"replicas": 2}})));
}

#[test]
fn applying_the_same_value_shares_ownership() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.update("one", config_map(json!({"a": "1"})));
    scenario.apply("two", config_map(json!({"a": "1"})));
    expect![[r#"
        two Apply @-: .data.a
        one Update @1: .data .data.a"#]]
    .assert_eq(&scenario.managers());
}

#[test]
fn untracked_fields_are_owned_by_before_first_apply() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.update("one", config_map(json!({"a": "1"})));
    let cleared = json!({"metadata": {"managedFields": [{}]}, "data": {"a": "1"}});
    scenario.update("one", cleared);
    expect![""].assert_eq(&scenario.managers());
    // Updates are not tracked until the next apply.
    scenario.update("one", config_map(json!({"a": "1", "b": "2"})));
    expect![""].assert_eq(&scenario.managers());
    scenario.apply("me", config_map(json!({"c": "3"})));
    expect![[r#"
        me Apply @4: .data.c
        before-first-apply Update @4: .data .data.a .data.b"#]]
    .assert_eq(&scenario.managers());
}

#[test]
fn empty_and_invalid_managed_fields_of_clients_are_ignored() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    scenario.update("one", config_map(json!({"a": "1"})));
    let empty = json!({"metadata": {"managedFields": []}, "data": {"a": "1", "b": "1"}});
    scenario.update("two", empty);
    let garbage = json!({"metadata": {"managedFields": [{"manager": "x", "operation": "Fly"}]}, "data": {"a": "1", "b": "1"}});
    scenario.update("two", garbage);
    expect![[r#"
        one Update @1: .data .data.a
        two Update @2: .data.b"#]]
    .assert_eq(&scenario.managers());
    // A client may transfer ownership explicitly.
    let transferred = json!({
        "metadata": {"managedFields": [{
            "manager": "three", "operation": "Apply", "apiVersion": "v1",
            "fieldsType": "FieldsV1", "fieldsV1": {"f:data": {"f:a": {}}},
        }]},
        "data": {"a": "1", "b": "1"},
    });
    scenario.update("two", transferred);
    expect!["three Apply @-: .data.a"].assert_eq(&scenario.managers());
}

#[test]
fn associative_lists_merge_by_key_in_the_order_of_the_configuration() {
    let mut scenario = Scenario::new("v1", "Pod");
    let containers = |names: &[&str]| -> kontiki_json::Value {
        names.iter().map(|name| json!({"name": name, "image": "i"})).collect()
    };
    scenario.apply("me", json!({"spec": {"containers": containers(&["a", "b"])}}));
    scenario.update("injector", json!({"spec": {"containers": containers(&["a", "side", "b"])}}));
    scenario.apply("me", json!({"spec": {"containers": containers(&["b", "a"])}}));
    let names = |scenario: &Scenario| -> Vec<String> {
        let object = scenario.object();
        let list = object["spec"]["containers"].as_array().cloned().unwrap_or_default();
        list.iter().map(|c| c["name"].as_str().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(names(&scenario), ["side", "b", "a"]);
    scenario.apply("me", json!({"spec": {"containers": containers(&["a"])}}));
    assert_eq!(names(&scenario), ["side", "a"]);
}

#[test]
fn list_keys_use_their_defaults() {
    let mut scenario = Scenario::new("v1", "Service");
    scenario
        .apply("me", json!({"spec": {"ports": [{"port": 80}, {"port": 80, "protocol": "UDP"}]}}));
    expect![[r#"me Apply @1: .spec.ports[port=80,protocol="TCP"] .spec.ports[port=80,protocol="UDP"] .spec.ports[port=80,protocol="TCP"].port .spec.ports[port=80,protocol="UDP"].port .spec.ports[port=80,protocol="UDP"].protocol"#]]
        .assert_eq(&scenario.managers());
    expect![[r#"failed to create typed patch object (/a; v1, Kind=Service): .spec.ports: duplicate entries for key [port=80,protocol="TCP"]"#]]
        .assert_eq(&scenario.apply_error("me", json!({"spec": {"ports": [{"port": 80}, {"port": 80, "protocol": "TCP"}]}})));
}

#[test]
fn atomic_values_are_one_field() {
    let mut scenario = Scenario::new("apps/v1", "Deployment");
    scenario.apply("me", json!({"spec": {"selector": {"matchLabels": {"a": "b"}}}}));
    expect!["me Apply @1: .spec.selector"].assert_eq(&scenario.managers());
    let mut scenario = Scenario::new("v1", "Pod");
    let with =
        |args: kontiki_json::Value| json!({"spec": {"containers": [{"name": "a", "args": args}]}});
    scenario.update("one", with(json!(["x", "y"])));
    expect![[r#"Apply failed with 1 conflict: conflict with "one" using v1: .spec.containers[name="a"].args"#]]
        .assert_eq(&scenario.apply_error("me", with(json!(["x"]))));
    scenario.force("me", with(json!(["x"])));
    assert_eq!(scenario.object(), with(json!(["x"])));
}

#[test]
fn sets_of_several_appliers_are_merged() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    let with = |finalizers: &[&str]| json!({"metadata": {"finalizers": finalizers}});
    scenario.apply("one", with(&["a/x"]));
    scenario.apply("two", with(&["a/y"]));
    assert_eq!(scenario.object(), with(&["a/x", "a/y"]));
    expect![[r#"
        one Apply @1: .metadata.finalizers[="a/x"]
        two Apply @2: .metadata.finalizers[="a/y"]"#]]
    .assert_eq(&scenario.managers());
    scenario.apply("one", json!({}));
    assert_eq!(scenario.object(), with(&["a/y"]));
}

#[test]
fn schema_errors_name_the_path() {
    let mut scenario = Scenario::new("apps/v1", "Deployment");
    expect!["failed to create typed patch object (/a; apps/v1, Kind=Deployment): .spec.replica: field not declared in schema"]
        .assert_eq(&scenario.apply_error("me", json!({"spec": {"replica": 1}})));
    expect![[r#"
        failed to create typed patch object (/a; apps/v1, Kind=Deployment): errors:
          .spec.replicas: expected numeric (int or float), got string
          .spec.paused: expected boolean, got &value.valueUnstructured{Value:1}"#]]
    .assert_eq(&scenario.apply_error("me", json!({"spec": {"replicas": "x", "paused": 1}})));
    // A missing name is an empty one here; validation rejects it later.
    scenario.apply("me", json!({"spec": {"template": {"spec": {"containers": [{"image": "i"}]}}}}));
    expect!["metadata.managedFields must be nil"]
        .assert_eq(&scenario.apply_error("me", json!({"metadata": {"managedFields": []}})));
}

#[test]
fn the_oldest_update_managers_are_merged() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    let mut data = kontiki_json::Map::new();
    for number in 0..13 {
        data.insert(format!("k{number:02}"), "v".into());
        scenario.update(&format!("m{number:02}"), config_map(data.clone()));
    }
    let managers = scenario.managers();
    assert_eq!(managers.lines().count(), 10);
    assert!(
        managers.starts_with(
            "ancient-changes Update @4: .data .data.k00 .data.k01 .data.k02 .data.k03\n"
        ),
        "{managers}"
    );
}

#[test]
fn kubectl_can_change_fields_from_client_side_apply_without_conflict() {
    let mut scenario = Scenario::new("v1", "ConfigMap");
    let annotation = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"data":{"a":"1","b":"1"}}"#;
    let with = |data: kontiki_json::Value| {
        json!({
            "metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": annotation}},
            "data": data,
        })
    };
    scenario.update("kubectl-client-side-apply", with(json!({"a": "1", "b": "1"})));
    scenario.update("other", with(json!({"a": "1", "b": "2"})));
    // Another manager has changed b since; a is unchanged.
    expect![[r#"Apply failed with 1 conflict: conflict with "other" using v1: .data.b"#]]
        .assert_eq(&scenario.apply_error("kubectl", config_map(json!({"a": "3", "b": "3"}))));
    expect![[r#"Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using v1: .data.a"#]]
        .assert_eq(&scenario.apply_error("me", config_map(json!({"a": "3"}))));
    scenario.apply("kubectl", config_map(json!({"a": "3"})));
    let object = scenario.object();
    assert_eq!(object["data"], json!({"a": "3", "b": "2"}));
    assert_eq!(
        object["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"],
        "{\"data\":{\"a\":\"3\"},\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"a\"}}\n"
    );
}

#[test]
fn managers_of_other_api_versions_keep_their_fields() {
    let mut scenario = Scenario::new("autoscaling/v2", "HorizontalPodAutoscaler");
    scenario.update("two", json!({"spec": {"minReplicas": 1, "maxReplicas": 3}}));
    scenario.api_version = "autoscaling/v1";
    scenario.update("one", json!({"spec": {"minReplicas": 1, "maxReplicas": 5}}));
    expect![[r#"
        two Update @1: .spec.minReplicas
        one Update @2: .spec.maxReplicas"#]]
    .assert_eq(&scenario.managers());
    expect![[r#"Apply failed with 1 conflict: conflict with "two" using autoscaling/v2: .spec.minReplicas"#]]
        .assert_eq(&scenario.apply_error("me", json!({"spec": {"minReplicas": 2}})));
}
