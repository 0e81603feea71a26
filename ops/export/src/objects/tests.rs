use kontiki_json::json;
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
    assert_eq!(spec["persistentVolumeReclaimPolicy"], "Retain");
    assert!(spec["nodeAffinity"].to_string().contains(r#"["host-1"]"#), "{spec}");
    assert!(!volume["metadata"].to_string().contains("kontiki"), "{volume}");

    let script = &converter.volumes.scripts()["n1"];
    let output = std::process::Command::new("sh").args(["-c", script]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "/it's here/pvc-1.img is missing\n");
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
    assert!(converter.volumes.scripts()["n2"].contains("attach 'pvc-1' 'copies/pvc-1/data'"));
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
