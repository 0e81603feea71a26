//! Tests of validation errors and immutable fields for the hook-based kinds other than workloads.

use super::{
    fixtures::{PEM, claim, ingress, named, scaler, volume},
    *,
};
use crate::strategy::Context;

#[test]
fn invalid_storage_objects_and_updates_are_rejected() {
    check(
        "persistentvolumeclaims",
        json!({"metadata": {"name": "a"}, "spec": {"accessModes": ["Any"]}}),
        "[spec.accessModes: Unsupported value: \"Any\": supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\", \
         spec.resources[storage]: Required value]",
    );
    check_update(
        "persistentvolumeclaims",
        claim(&json!({})),
        claim(&json!({"accessModes": ["ReadWriteMany"]})),
        "spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims",
    );
    check_update(
        "persistentvolumeclaims",
        claim(&json!({})),
        claim(&json!({"volumeName": "v"})),
        "",
    );
    let mut bound = claim(&json!({"volumeName": "v"}));
    bound["status"] = json!({"phase": "Bound"});
    let larger = claim(&json!({"volumeName": "v", "resources": {"requests": {"storage": "2Gi"}}}));
    check_update("persistentvolumeclaims", bound, larger, "");
    check(
        "persistentvolumes",
        json!({"metadata": {"name": "a"}, "spec": {"capacity": {"storage": "1Gi"}}}),
        "[spec.accessModes: Required value, spec: Required value: must specify a volume type]",
    );
    check_update(
        "persistentvolumes",
        volume(&json!({})),
        volume(&json!({"hostPath": {"path": "/other"}})),
        "spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation",
    );
    check_update(
        "storageclasses",
        named(&json!({"provisioner": "d", "parameters": {"a": "b"}})),
        named(&json!({"provisioner": "d", "parameters": {"a": "c"}})),
        "parameters: Forbidden: updates to parameters are forbidden.",
    );
}

#[test]
fn only_own_local_volumes_change_their_place_and_only_with_their_node() {
    let local = |provisioner: &str, label: &str, node: &str| {
        let term =
            json!({"matchExpressions": [{"key": "host", "operator": "In", "values": [node]}]});
        let mut local = volume(&json!({
            "hostPath": null, "local": {"path": format!("/{node}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }));
        local["metadata"]["labels"] = json!({"kontiki.dev/node": label});
        local["metadata"]["annotations"] = json!({"pv.kubernetes.io/provisioned-by": provisioner});
        prepared("persistentvolumes", local)
    };
    let own = "kontiki.dev/local";
    for (provisioner, label, is_valid) in [(own, "b", true), (own, "a", false), ("csi", "b", false)]
    {
        let (strategy, old) = local(provisioner, "a", "a");
        let (_, new) = local(own, label, "b");
        assert_eq!(
            strategy.validate_update(&new, &old).is_empty(),
            is_valid,
            "{provisioner} {label}"
        );
    }

    let (strategy, replicated) = local("kontiki.dev/replicated", "a", "a");
    let (_, mut recovered) = local(own, "b", "b");
    assert!(!strategy.validate_update(&recovered, &replicated).is_empty());
    recovered["metadata"]["annotations"]["kontiki.dev/volume-source"] = json!("{}");
    assert!(strategy.validate_update(&recovered, &replicated).is_empty());
}

#[test]
fn invalid_networking_objects_are_rejected() {
    check(
        "ingresses",
        ingress(&json!({"rules": [{"host": "1.2.3.4", "http": {"paths": [
            {"path": "x", "pathType": "Prefix", "backend": {"service": {"name": "s", "port": {}}}},
        ]}}]})),
        "[spec.rules[0].host: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address, \
         spec.rules[0].http.paths[0].path: Invalid value: \"x\": must be an absolute path, \
         spec.rules[0].http.paths[0].backend: Required value: port name or number is required]",
    );
    check(
        "networkpolicies",
        named(&json!({"spec": {"ingress": [{"ports": [{"endPort": 5}], "from": [{}]}]}})),
        "[spec.ingress[0].ports[0].endPort: Invalid value: 5: may not be specified when `port` is not specified, \
         spec.ingress[0].from[0]: Required value: must specify a peer]",
    );
    check(
        "endpoints",
        named(&json!({"subsets": [{"addresses": [{"ip": "127.0.0.1"}]}, {}]})),
        "[subsets[0].addresses[0].ip: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128), \
         subsets[1]: Required value: must specify `addresses` or `notReadyAddresses`]",
    );
    assert_eq!(
        strategy("networking.k8s.io", "ipaddresses").validate_name("10.0.0.01", false).len(),
        1
    );
}

#[test]
fn autoscaler_validation_is_the_same_in_v1_and_v2() {
    let (_, with_defaults) = prepared("horizontalpodautoscalers", scaler(&json!({})));
    assert_eq!(with_defaults["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 80);
    let later = scaler(&json!({"minReplicas": 5}));
    let expected =
        "spec.maxReplicas: Invalid value: 3: must be greater than or equal to `minReplicas`";
    check("horizontalpodautoscalers", later.clone(), expected);
    let strategy = strategy("autoscaling", "horizontalpodautoscalers");
    let mut earlier = later;
    earlier["apiVersion"] = json!("autoscaling/v1");
    earlier["kind"] = json!("HorizontalPodAutoscaler");
    strategy.set_defaults(&mut earlier);
    assert_eq!(strategy.validate(&earlier).aggregate(), expected);
    check(
        "horizontalpodautoscalers",
        scaler(
            &json!({"metrics": [{"type": "Pods", "resource": {"name": "cpu", "target": {"type": "Value"}}}]}),
        ),
        "[spec.metrics[0].resource.target.averageUtilization: Required value: must set either a target \
         raw value or a target utilization, \
         spec.metrics[0].pods: Required value: must populate information for the given metric source]",
    );
}

#[test]
fn invalid_limits_quotas_and_priorities_are_rejected() {
    let (_, range) = prepared(
        "limitranges",
        named(&json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "2"}}]}})),
    );
    assert_eq!(range["spec"]["limits"][0]["defaultRequest"], json!({"cpu": "2"}));
    check(
        "limitranges",
        named(
            &json!({"spec": {"limits": [{"type": "Pod", "max": {"cpu": "1"}, "min": {"cpu": "2"}}]}}),
        ),
        "spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1",
    );
    check(
        "resourcequotas",
        named(
            &json!({"spec": {"hard": {"pods": "1.5"}, "scopes": ["Terminating", "NotTerminating"]}}),
        ),
        "[spec.hard[pods]: Invalid value: \"1500m\": must be an integer, \
         spec.scopes: Invalid value: [\"Terminating\",\"NotTerminating\"]: conflicting scopes]",
    );
    check(
        "priorityclasses",
        named(&json!({"value": 2_000_000_000})),
        "value: Forbidden: maximum allowed value of a user defined priority is 1000000000",
    );
    check_update(
        "priorityclasses",
        named(&json!({"value": 1})),
        named(&json!({"value": 2})),
        "value: Forbidden: may not be changed in an update.",
    );
}

#[test]
fn csr_approval_and_signing_use_separate_subresources() {
    let strategy = strategy("certificates.k8s.io", "certificatesigningrequests");
    let user = kontiki_api::user::UserInfo::new("jane", &["dev"]);
    let context = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user };
    let (_, mut request) = prepared(
        "certificatesigningrequests",
        named(
            &json!({"spec": {"request": PEM, "signerName": "example.com/x", "usages": ["client auth"], "username": "root"}}),
        ),
    );
    strategy.prepare_for_create(&mut request, &context);
    assert_eq!(request["spec"]["username"], "jane");
    assert_eq!(request["spec"]["groups"], json!(["dev", "system:authenticated"]));
    let approved = json!([{"type": "Approved", "status": "True"}]);
    let mut by_status = request.clone();
    by_status["status"]["conditions"] = approved.clone();
    strategy.prepare_for_subresource_update("status", &mut by_status, &request, &context);
    assert_eq!(by_status["status"].get("conditions"), None);
    let mut decided = request.clone();
    decided["status"] = json!({"conditions": approved, "certificate": "forged"});
    strategy.prepare_for_subresource_update("approval", &mut decided, &request, &context);
    assert_eq!(decided["status"].get("certificate"), None);
    assert_eq!(decided["status"]["conditions"][0]["lastUpdateTime"], "1970-01-01T00:00:00Z");
    let errors = strategy.validate_subresource_update("approval", &request, &decided);
    assert!(errors.aggregate().contains("updates may not remove a condition"));
}

#[test]
fn ephemeral_containers_and_resize_change_only_their_fields() {
    let strategy = strategy("", "pods");
    let user = kontiki_api::user::UserInfo::new("jane", &[]);
    let context = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user };
    let (_, old) = prepared("pods", pod(&json!({"containers": [{"name": "a", "image": "x:1"}]})));
    let mut new = old.clone();
    new["spec"]["containers"][0]["image"] = json!("y");
    new["spec"]["ephemeralContainers"] = json!([{"name": "look", "image": "busybox", "ports": [{"containerPort": 1}], "targetContainerName": "b"}]);
    strategy.set_defaults(&mut new);
    strategy.prepare_for_subresource_update("ephemeralcontainers", &mut new, &old, &context);
    assert_eq!(new["spec"]["containers"][0]["image"], "x:1");
    let errors = strategy.validate_subresource_update("ephemeralcontainers", &new, &old);
    assert_eq!(
        errors.aggregate(),
        "[spec.ephemeralContainers[0].targetContainerName: Not found: \"b\", \
         spec.ephemeralContainers[0].ports: Forbidden: cannot be set for an Ephemeral Container]"
    );
    let errors = strategy.validate_subresource_update("ephemeralcontainers", &old, &new);
    assert!(
        errors.aggregate().contains("existing ephemeral containers \"look\" may not be removed")
    );

    let sized = |cpu: &str| {
        pod(
            &json!({"containers": [{"name": "a", "image": "x", "resources": {"requests": {"cpu": cpu}}}]}),
        )
    };
    let (_, mut old) = prepared("pods", sized("1"));
    old["status"] = json!({"qosClass": "Burstable"});
    let (_, mut new) = prepared("pods", sized("2"));
    strategy.prepare_for_subresource_update("resize", &mut new, &old, &context);
    assert_eq!(new["spec"]["containers"][0]["resources"]["requests"]["cpu"], "2");
    assert!(strategy.validate_subresource_update("resize", &new, &old).is_empty());
    let mut none = new.clone();
    none["spec"]["containers"][0]["resources"] = json!({});
    let errors = strategy.validate_subresource_update("resize", &none, &old);
    assert!(errors.aggregate().contains("resource requests cannot be removed"));
    let mut renamed = new.clone();
    renamed["spec"]["containers"][0]["name"] = json!("b");
    assert_eq!(
        strategy.validate_subresource_update("resize", &renamed, &old).aggregate(),
        "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize"
    );

    old["spec"]["resources"] = json!({"requests": {"cpu": "2"}});
    for (resources, expected) in [
        (json!({"requests": {"cpu": "3"}}), ""),
        (json!(null), "pod-level resources cannot be removed"),
        (json!({"requests": {"memory": "1Gi"}}), "pod-level resource requests cannot be removed"),
        (json!({"requests": {"cpu": "2", "hugepages-2Mi": "2Mi"}}), "mutable at pod-level"),
    ] {
        new["spec"]["resources"] = resources.clone();
        strategy.prepare_for_subresource_update("resize", &mut new, &old, &context);
        assert_eq!(new["spec"]["resources"], resources);
        let errors = strategy.validate_subresource_update("resize", &new, &old);
        assert!(errors.is_empty() == expected.is_empty() && errors.aggregate().contains(expected));
    }
}
