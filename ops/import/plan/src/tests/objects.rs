//! Which objects are taken, and how they change.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_api::{import, meta};
use kontiki_json::{Value, json};

use super::{k3s, kubeadm, object, obstacles, owned_by, planned, taken};
use crate::{Imported, Plan};

fn left_out(plan: &Plan) -> Vec<String> {
    plan.left_out.iter().map(|object| format!("{}/{}", object.resource, object.name)).collect()
}

fn is_leftover(object: &Value) -> bool {
    meta::label(object, import::LEFTOVER_LABEL) == Some("true")
}

#[test]
fn the_running_pods_of_kube_proxy_stay_without_their_owner() {
    let owner = owned_by("DaemonSet", "kube-proxy");
    let mirror = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}}});
    let labelled = json!({"metadata": {"labels": {import::LEFTOVER_LABEL: "true"}}});
    let objects = vec![
        object(
            "pods",
            "kube-system/running",
            json!({"metadata": owner, "spec": {"nodeName": "a"}}),
        ),
        object("pods", "kube-system/pending", json!({"metadata": owner})),
        object("controllerrevisions", "kube-system/kube-proxy-1", json!({"metadata": owner})),
        object("daemonsets", "kube-system/kube-proxy", json!({})),
        object("configmaps", "kube-system/own", json!({"metadata": owner})),
        object("pods", "kube-system/etcd-a", mirror.clone()),
        object("pods", "kube-system/haproxy-a", mirror),
        object("serviceaccounts", "kube-system/kube-proxy", json!({})),
        object("configmaps", "other/kube-proxy", labelled),
        object("clusterrolebindings", "kubeadm:cluster-admins", json!({})),
    ];
    let plan = planned(objects, &kubeadm(""));
    let expected = "pods/pending controllerrevisions/kube-proxy-1 daemonsets/kube-proxy pods/etcd-a pods/haproxy-a";
    assert_eq!(left_out(&plan).join(" "), expected);
    assert!(plan.objects.iter().all(|kept| kept.object["metadata"]["ownerReferences"].is_null()));
    let leftovers = plan.objects.iter().filter(|kept| is_leftover(&kept.object));
    assert_eq!(Vec::from_iter(leftovers.map(|kept| &kept.resource)), ["pods", "serviceaccounts"]);
    assert_eq!(obstacles(&plan.findings), [""; 0]);
}

#[test]
fn the_parts_of_k3s_go_and_its_releases_stay() {
    let held = |finalizers: Value| json!({"metadata": {"finalizers": finalizers}});
    let mut deleted = held(json!(["wrangler.cattle.io/node"]));
    deleted["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    let objects = vec![
        object("pods", "kube-system/m-1-a", json!({"metadata": owned_by("ReplicaSet", "m-1")})),
        object(
            "replicasets",
            "kube-system/m-1",
            json!({"metadata": owned_by("Deployment", "metrics-server")}),
        ),
        object("deployments", "kube-system/metrics-server", json!({})),
        object("addons.k3s.cattle.io", "kube-system/mine", json!({})),
        object("nodes", "gone", deleted),
        object("nodes", "a", held(json!(["wrangler.cattle.io/node", "example.org/own"]))),
        object(
            "helmcharts.helm.cattle.io",
            "kube-system/traefik",
            held(json!(["wrangler.cattle.io/on-helm-chart-remove"])),
        ),
    ];
    let plan = planned(objects.clone(), &k3s(""));
    let expected = "pods/m-1-a replicasets/m-1 deployments/metrics-server addons/mine nodes/gone";
    assert_eq!(left_out(&plan).join(" "), expected);
    assert_eq!(meta::finalizers(taken(&plan, "nodes", "a")), ["example.org/own"]);
    assert!(meta::finalizers(taken(&plan, "helmcharts", "traefik")).is_empty());
    let plan = planned(objects, &k3s("--disable metrics-server"));
    assert_eq!(left_out(&plan), ["addons/mine", "nodes/gone"]);
}

#[test]
fn nothing_comes_in_that_admission_would_guard() {
    let token = |name: &str, groups: &str| {
        let data = json!({"auth-extra-groups": STANDARD.encode(groups)});
        let secret = json!({"type": "bootstrap.kubernetes.io/token", "data": data});
        object("secrets", &format!("kube-system/{name}"), secret)
    };
    let pem = format!(
        "-----BEGIN\n{}\n-----END",
        STANDARD.encode("0system:bootstrappers:kontiki:server")
    );
    let request = json!({"spec": {"request": STANDARD.encode(pem)}});
    let annotated = |key: &str| json!({"metadata": {"annotations": {key: "x"}}});
    let objects = vec![
        token("server", "system:bootstrappers:a, system:bootstrappers:kontiki:server"),
        token("agent", "system:bootstrappers:kontiki:agent"),
        token("plain", "system:bootstrappers:kubeadm:default-node-token"),
        object("secrets", "kube-system/kontiki-upgrade", json!({})),
        object("configmaps", "kube-system/kontiki-pod-network", json!({})),
        object("certificatesigningrequests", "server", request),
        object("nodes", "a", annotated("kontiki.dev/name-holder")),
        object("pods", "a/hooked", annotated("kontiki.dev/before-backup")),
    ];
    let plan = planned(objects.clone(), &kubeadm(""));
    let expected = "secrets/server secrets/agent secrets/kontiki-upgrade configmaps/kontiki-pod-network \
 certificatesigningrequests/server";
    assert_eq!(left_out(&plan).join(" "), expected);
    let node = taken(&plan, "nodes", "a");
    assert!(node["metadata"]["annotations"].is_null());
    assert_eq!(
        node["spec"]["taints"],
        json!([{"effect": "NoSchedule", "key": import::AWAITING_TAINT}])
    );
    assert_eq!(obstacles(&plan.findings), ["backup-hooks"]);
    let plan = planned(objects, &kubeadm("--enable-bootstrap-token-auth=false"));
    assert!(left_out(&plan).contains(&"secrets/plain".to_owned()));
}

#[test]
fn no_volume_is_reclaimed_until_the_move_ends() {
    let volume = |policy: &str| {
        let metadata = json!({"annotations": {import::RECLAIM_POLICY: "Delete"}});
        let spec = json!({"persistentVolumeReclaimPolicy": policy});
        object("persistentvolumes", policy, json!({"metadata": metadata, "spec": spec}))
    };
    let plan = planned(vec![volume("Delete"), volume("Retain")], &kubeadm(""));
    for (name, restored) in [("Delete", Some("Delete")), ("Retain", None)] {
        let volume = taken(&plan, "persistentvolumes", name);
        assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        assert_eq!(meta::annotation(volume, import::RECLAIM_POLICY), restored);
    }
}

#[test]
fn a_template_and_its_revision_change_alike() {
    let template = json!({
        "metadata": {"creationTimestamp": null, "labels": {"app": "a"}},
        "spec": {"containers": [{"name": "a", "image": "a:1", "someNewField": 1}]},
    });
    let mut patch = template.clone();
    patch["$patch"] = "replace".into();
    let data = json!({"spec": {"template": patch}});
    let revision = |name: &str, kind: &str| {
        object("controllerrevisions", name, json!({"metadata": owned_by(kind, "a"), "data": data}))
    };
    let mut objects = vec![revision("a/own", "DaemonSet"), revision("a/foreign", "Machine")];
    for resource in ["daemonsets", "deployments", "replicasets", "statefulsets"] {
        objects.push(object(resource, "a/a", json!({"spec": {"template": template}})));
    }
    let plan = planned(objects, &kubeadm(""));
    let mut expected = taken(&plan, "daemonsets", "a")["spec"]["template"].clone();
    assert_eq!(expected["metadata"], json!({"labels": {"app": "a"}}));
    assert_eq!(expected["spec"]["dnsPolicy"], "ClusterFirst");
    for resource in ["deployments", "replicasets", "statefulsets"] {
        assert_eq!(taken(&plan, resource, "a")["spec"]["template"], expected, "{resource}");
    }
    expected["$patch"] = "replace".into();
    assert_eq!(taken(&plan, "controllerrevisions", "own")["data"]["spec"]["template"], expected);
    assert_eq!(taken(&plan, "controllerrevisions", "foreign")["data"], data);
    assert_eq!(obstacles(&plan.findings), ["fields"]);
}

#[test]
fn what_kontiki_lacks_is_reported_unless_it_is_only_status() {
    let built_in = |resource: &str, spec: Value| Imported {
        is_custom: false,
        ..object(resource, "a", json!({"spec": spec}))
    };
    let versioned = |resource, version: &str| object(resource, "a", json!({"apiVersion": version}));
    let bundles = "clustertrustbundles.certificates.k8s.io";
    let windows = json!({"status": {"nodeInfo": {"operatingSystem": "windows"}}});
    for (imported, expected) in [
        (object("nodes", "a", json!({"status": {"someNewField": 1}})), &[][..]),
        (object("nodes", "a", json!({"spec": {"someNewField": 1}})), &["fields"]),
        (object("nodes", "a", json!({"spec": {"unschedulable": "maybe"}})), &["blocked"]),
        (object("nodes", "a", windows), &["blocked"]),
        (object("persistentvolumes", "a", json!({"spec": {"iscsi": {}}})), &["blocked"]),
        (built_in(bundles, json!({"signerName": "kubernetes.io/kube-apiserver-serving"})), &[]),
        (built_in(bundles, json!({})), &["apis"]),
        (versioned("volumeattributesclasses", "storage.k8s.io/v1beta1"), &[]),
        (versioned("resourceclaims", "resource.k8s.io/v1beta1"), &["apis"]),
    ] {
        let description = imported.object.to_string();
        let plan = planned(vec![imported], &kubeadm(""));
        assert_eq!(obstacles(&plan.findings), expected, "{description}");
        assert!(plan.objects.iter().all(|kept| !kept.object.to_string().contains("v1beta1")));
    }
}

#[test]
fn nodes_that_are_not_ready_are_named() {
    let nodes = [("a", "True"), ("b", "Unknown")].map(|(name, ready)| {
        let conditions = json!([{"type": "Ready", "status": ready}]);
        object("nodes", name, json!({"status": {"conditions": conditions}}))
    });
    let findings = format!("{:?}", planned(nodes.into(), &kubeadm("")).findings);
    assert!(findings.contains("out of their Services: b."), "{findings}");
}
