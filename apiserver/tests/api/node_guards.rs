//! Tests that a node cannot create objects that would give it the rights of others.

use base64::{Engine, prelude::BASE64_STANDARD};
use kontiki_json::json;

use crate::support::Cluster;

#[tokio::test]
async fn mirror_pod_names_no_object_but_its_node() {
    let cluster = Cluster::start().await;
    let node = cluster.user("system:node:n1", &["system:nodes"]);
    let own = node.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await.ok();
    let uid = own["metadata"]["uid"].as_str().unwrap();
    let owner = |kind: &str, uid: &str, controller: bool| json!([{"apiVersion": "v1", "kind": kind, "name": "n1", "uid": uid, "controller": controller}]);
    let volume = |kind: &str, source| {
        let mut volume = json!({"name": "v"});
        volume[kind] = source;
        json!([volume])
    };
    let token = json!({"sources": [{"serviceAccountToken": {"path": "t"}}]});
    for (field, value, refusal) in [
        ("volumes", volume("hostPath", json!({"path": "/"})), ""),
        ("ownerReferences", owner("Node", uid, true), ""),
        ("ownerReferences", owner("Node", "other", true), "UID mismatch"),
        ("ownerReferences", owner("Node", uid, false), "a controller owner reference"),
        ("ownerReferences", owner("ReplicationController", uid, true), "an owner reference set"),
        ("serviceAccountName", json!("admin"), "may not reference service accounts"),
        ("imagePullSecrets", json!([{"name": "s"}]), "may not reference secrets"),
        ("volumes", volume("projected", token), "ServiceAccountToken volume projections"),
        ("volumes", volume("configMap", json!({"name": "m"})), "reference configmaps"),
        ("volumes", volume("persistentVolumeClaim", json!({"claimName": "c"})), "volumeclaims"),
        ("volumes", volume("csi", json!({"driver": "a.b"})), "reference csidrivers"),
    ] {
        let mut pod = json!({
            "metadata": {"generateName": "m", "annotations": {"kubernetes.io/config.mirror": "x"}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "x"}]},
        });
        pod[if field == "ownerReferences" { "metadata" } else { "spec" }][field] = value;
        let answer = node.create("/api/v1/namespaces/default/pods", &pod).await;
        assert_eq!(answer.code, if refusal.is_empty() { 201 } else { 403 }, "{}", answer.value);
        assert!(answer.refusal().contains(refusal), "{}", answer.refusal());
    }
    cluster.stop().await;
}

#[tokio::test]
async fn node_asks_for_certificates_only_in_its_own_name() {
    let cluster = Cluster::start().await;
    let node = cluster.user("system:node:n1", &["system:nodes"]);
    for (name, code) in [("system:node:n1", 201), ("system:node:n2", 403)] {
        let mut wanted = rcgen::CertificateParams::default();
        wanted.distinguished_name.push(rcgen::DnType::CommonName, name);
        let request =
            wanted.serialize_request(&kontiki_base::pki::generate_key().unwrap()).unwrap();
        let request = json!({"metadata": {"generateName": "r"}, "spec": {
            "request": BASE64_STANDARD.encode(request.pem().unwrap()),
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"],
        }});
        let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        let answer = node.create(path, &request).await;
        assert_eq!(answer.code, code, "{}", answer.value);
    }
    cluster.stop().await;
}
