use std::{fs, process::Command};

use kontiki_access::authz::bootstrap_policy;
use kontiki_replication::{Side, StoredRecord};

use super::*;

fn object(api_version: &str, kind: &str, place: &str, mut rest: Value) -> Value {
    let (namespace, name) = place.split_once('/').unwrap_or(("", place));
    rest["apiVersion"] = json!(api_version);
    rest["kind"] = json!(kind);
    rest["metadata"]["namespace"] = json!(namespace);
    rest["metadata"]["name"] = json!(name);
    rest
}

fn convert(converter: &mut Converter, object: Value) -> Option<Value> {
    converter.convert(object).unwrap().map(|json| Value::parse(&json).unwrap())
}

#[test]
fn only_what_would_do_harm_is_left_out() {
    let token = |group: &str| {
        let data = json!({"auth-extra-groups": STANDARD.encode(group)});
        let rest = json!({"type": "bootstrap.kubernetes.io/token", "data": data});
        object("v1", "Secret", "kube-system/bootstrap-token-a", rest)
    };
    let lease = |place: &str, holder: &str| {
        object(
            "coordination.k8s.io/v1",
            "Lease",
            place,
            json!({"spec": {"holderIdentity": holder}}),
        )
    };
    let deleted_claim = |finalizers: Value| {
        let metadata =
            json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": finalizers});
        object("v1", "PersistentVolumeClaim", "a/b", json!({"metadata": metadata}))
    };
    let address = |service: &str| {
        let spec = json!({"parentRef": {"namespace": "kube-system", "name": service}});
        object("networking.k8s.io/v1", "IPAddress", "10.43.0.10", json!({"spec": spec}))
    };
    let leftover = json!({"metadata": {"labels": {import::LEFTOVER_LABEL: "true"}}});
    for (object, is_kept) in [
        (token(Role::Agent.group()), false),
        (token("system:bootstrappers:kubeadm:default-node-token"), true),
        (lease("kube-system/kube-scheduler", "kontiki-a"), false),
        (lease("kube-node-lease/a", "a"), false),
        (lease("shop/operator", "kontiki-a"), true),
        (deleted_claim(json!(["kontiki.dev/clone-source"])), false),
        (deleted_claim(json!(["kontiki.dev/clone-source", "example.com/a"])), true),
        (address("kube-dns"), false),
        (address("other"), true),
        (object("v1", "Endpoints", "default/kubernetes", json!({})), false),
        (object("discovery.k8s.io/v1", "EndpointSlice", "default/kubernetes", json!({})), false),
        (object("v1", "Endpoints", "shop/kubernetes", json!({})), true),
        (object("v1", "Event", "a/b", json!({})), false),
        (object("example.com/v1", "Event", "a/b", json!({})), true),
        (object("v1", "ConfigMap", "kube-system/kontiki-import", json!({})), false),
        (object("v1", "Pod", "kube-system/kube-proxy-a", leftover), false),
    ] {
        let mut converter = Converter { has_built_in_dns: true, ..Converter::default() };
        assert_eq!(convert(&mut converter, object.clone()).is_some(), is_kept, "{object}");
    }
}

#[test]
fn a_volume_names_a_device_on_the_node_with_its_data() {
    let mut converter = Converter::default();
    let node = json!({
        "metadata": {
            "labels": {"kubernetes.io/hostname": "host-1"},
            "annotations": {local_volumes::DIRECTORY_ANNOTATION: "/it's here", "a": "b"},
        },
        "spec": {"taints": [{"key": import::AWAITING_TAINT}, {"key": "gpu"}]},
    });
    let node = convert(&mut converter, object("v1", "Node", "n1", node)).unwrap();
    assert_eq!(node["metadata"]["annotations"], json!({"a": "b"}));
    assert_eq!(node["spec"]["taints"], json!([{"key": "gpu"}]));

    let volume = json!({
        "metadata": {
            "labels": {local_volumes::NODE_LABEL: "n2"},
            "annotations": {
                local_volumes::PROVISIONED_BY: local_volumes::PROVISIONER,
                local_volumes::MOVE: r#"{"from": "n1", "to": "n2", "phase": "Switching"}"#,
            },
            "finalizers": [local_volumes::FINALIZER, "kubernetes.io/pv-protection"],
        },
        "spec": {"local": {"path": "/data/pvc-1"}, "persistentVolumeReclaimPolicy": "Delete"},
    });
    let volume =
        convert(&mut converter, object("v1", "PersistentVolume", "pvc-1", volume)).unwrap();
    let spec = &volume["spec"];
    assert_eq!(spec["local"], json!({"path": "/dev/kontiki/pvc-1", "fsType": "ext4"}));
    assert_eq!(spec["mountOptions"], json!(["discard"]));
    assert_eq!(spec["persistentVolumeReclaimPolicy"], "Retain");
    assert!(spec["nodeAffinity"].to_string().contains(r#"["host-1"]"#), "{spec}");
    assert!(!volume["metadata"].to_string().contains("kontiki"), "{volume}");

    let script = &converter.volumes.scripts()["n1"];
    let output = Command::new("sh").args(["-c", script]).output().unwrap();
    assert!(output.stderr.starts_with(b"/it's here/pvc-1.img is missing"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_replicated_volume_is_the_copy_that_was_written() {
    let mut stored = StoredRecord::new(1);
    stored.record.writer = Side::Second;
    let metadata = json!({
        "labels": {
            "copy.kontiki.dev/n1": Side::First.label(), "copy.kontiki.dev/n2": Side::Second.label(),
        },
        "annotations": {
            local_volumes::PROVISIONED_BY: replicated_volumes::PROVISIONER,
            replicated_volumes::RECORD: stored.encode_next(),
        },
        "finalizers": ["copy.kontiki.dev/n1", "copy.kontiki.dev/n2"],
    });
    let volume = json!({"metadata": metadata, "spec": {"volumeMode": "Block"}});
    let mut converter = Converter::default();
    let volume = object("v1", "PersistentVolume", "pvc-1", volume);
    let volume = convert(&mut converter, volume).unwrap();
    assert_eq!(volume["spec"]["local"], json!({"path": "/dev/kontiki/pvc-1"}));
    assert!(volume["spec"]["nodeAffinity"].to_string().contains(r#"["n2"]"#), "{volume}");
    assert!(meta::finalizers(&volume).is_empty());

    // This copy has lost a takeover since, and was being overwritten.
    let images = tempfile::tempdir().unwrap();
    let copy = images.path().join("copies/pvc-1");
    fs::create_dir_all(&copy).unwrap();
    fs::write(copy.join("data"), "").unwrap();
    fs::write(copy.join("metadata"), [&[0; 59][..], &[0x80, 0x83, 0x74, 0x02, 0x6b]].concat())
        .unwrap();
    let script = &converter.volumes.scripts()["n2"];
    let output = Command::new("sh").args(["-c", script, "sh"]).arg(images.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("is not current"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
}

/// A new default binding has to be added here, or taken back by the export.
#[test]
fn default_roles_give_nobody_more_than_in_kubernetes() {
    let mut converter = Converter::default();
    let mut granted = Vec::new();
    for binding in bootstrap_policy::cluster_role_bindings() {
        let Some(binding) = convert(&mut converter, binding) else { continue };
        for subject in items(&binding["subjects"]) {
            granted.push(format!("{} {}", meta::name(&binding), subject["name"].as_str().unwrap()));
        }
    }
    let expected = [
        "cluster-admin system:masters",
        "system:discovery system:authenticated",
        "system:basic-user system:authenticated",
        "system:public-info-viewer system:authenticated",
        "system:public-info-viewer system:unauthenticated",
        "system:service-account-issuer-discovery system:serviceaccounts",
        "system:monitoring system:monitoring",
        // Kubernetes has these URLs in the role above.
        "system:monitoring:diagnostics system:monitoring",
        "system:node-proxier system:kube-proxy",
        "system:kube-scheduler system:kube-scheduler",
        "system:kube-controller-manager system:kube-controller-manager",
        "system:volume-scheduler system:kube-scheduler",
    ];
    assert_eq!(granted, expected);

    let roles = bootstrap_policy::cluster_roles().into_iter();
    let roles = Vec::from_iter(roles.filter_map(|role| convert(&mut converter, role)));
    let rules =
        |name: &str| roles.iter().find(|role| meta::name(role) == name).map(|role| &role["rules"]);
    assert_eq!(rules("system:network-policy-agent"), None);
    assert_eq!(rules("system:kube-controller-manager"), Some(&json!([])));
}

#[test]
fn the_first_server_its_port_and_a_kept_dns_are_found() {
    let mut converter =
        Converter { dns_addresses: vec!["10.43.0.10".to_owned()], ..Converter::default() };
    let server = json!({"metadata": {"labels": {CONTROL_PLANE_LABEL: ""}}});
    let built_in =
        json!({"metadata": {"labels": {dns_service::PROXY_NAME_LABEL: dns_service::PROXY_NAME}}});
    for object in [
        object("v1", "Node", "a", json!({})),
        object("v1", "Node", "b", server.clone()),
        object("v1", "Node", "c", server),
        object(
            "v1",
            "Endpoints",
            "default/kubernetes",
            json!({"subsets": [{"ports": [{"port": 7443}]}]}),
        ),
        object("v1", "Service", "kube-system/kube-dns", built_in),
    ] {
        convert(&mut converter, object);
    }
    assert_eq!(converter.first_server.as_deref(), Some("b"));
    assert!(!converter.has_other_dns);
    let api = json!({"spec": {"ports": [{"targetPort": 6443}]}});
    let api = convert(&mut converter, object("v1", "Service", "default/kubernetes", api)).unwrap();
    assert_eq!(api["spec"]["ports"], json!([{"targetPort": 7443}]));
    let dns = json!({"spec": {"clusterIP": "10.43.0.10"}});
    convert(&mut converter, object("v1", "Service", "kube-system/coredns", dns));
    assert!(converter.has_other_dns);
}

#[test]
fn a_revision_has_the_bytes_that_kubernetes_computes() {
    let template = json!({
        "spec": {"hostNetwork": false, "containers": [{"name": "a", "image": "a:1", "args": ["<&>"]}]},
        "metadata": {"labels": {"app": "a"}, "creationTimestamp": null},
        "$patch": "replace",
    });
    let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "controller": true});
    let rest =
        json!({"metadata": {"ownerReferences": [owner]}, "data": {"spec": {"template": template}}});
    let revision = object("apps/v1", "ControllerRevision", "a/b", rest);
    let text = String::from_utf8(Converter::default().convert(revision).unwrap().unwrap()).unwrap();
    let expected = concat!(
        r#""data":{"spec":{"template":{"$patch":"replace","metadata":{"labels":{"app":"a"}},"#,
        r#""spec":{"containers":[{"args":["\u003c\u0026\u003e"],"image":"a:1","#,
        r#""imagePullPolicy":"IfNotPresent","name":"a","resources":{},"#,
        r#""terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File"}],"#,
        r#""dnsPolicy":"ClusterFirst","restartPolicy":"Always","schedulerName":"default-scheduler","#,
        r#""securityContext":{},"terminationGracePeriodSeconds":30}}}}"#,
    );
    assert!(text.contains(expected), "{text}");
}
