//! What nodes may do with the objects of CSI drivers.

use kontiki_json::{Value, json};

use crate::support::Cluster;

const STORAGE: &str = "/apis/storage.k8s.io/v1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_uses_only_its_own_csi_objects() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let node = cluster.user("system:node:n1", &["system:nodes"]);
    let csi_node = |name: &str| json!({"metadata": {"name": name}, "spec": {"drivers": []}});
    let csi_nodes = format!("{STORAGE}/csinodes");
    node.create(&csi_nodes, &csi_node("n1")).await.ok();
    node.get(&format!("{csi_nodes}/n1")).await.ok();
    let refused = node.create(&csi_nodes, &csi_node("n2")).await.refusal();
    let why = "can only access CSINode with the same name as the requesting node";
    assert!(refused.ends_with(why), "{refused}");
    assert_eq!(node.get(&format!("{csi_nodes}/n2")).await.code, 403);
    assert_eq!(node.get(&csi_nodes).await.code, 403);

    let attachments = format!("{STORAGE}/volumeattachments");
    for name in ["n1", "n2"] {
        let source = json!({"persistentVolumeName": "pv"});
        let spec = json!({"attacher": "d", "nodeName": name, "source": source});
        let attachment = json!({"metadata": {"name": name}, "spec": spec});
        admin.create(&attachments, &attachment).await.ok();
        admin.get(&format!("{attachments}/{name}")).await.ok();
    }
    node.get(&format!("{attachments}/n1")).await.ok();
    assert_eq!(node.get(&format!("{attachments}/n2")).await.code, 403);
    assert_eq!(node.get(&attachments).await.code, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_gets_tokens_only_for_audiences_that_its_pod_needs() {
    let cluster = Cluster::start().await;
    let admin = cluster.admin();
    let node = cluster.user("system:node:n1", &["system:nodes"]);
    let driver = |name: &str, audience: &str| {
        let spec = json!({"tokenRequests": [{"audience": audience}]});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    for (name, audience) in [("inline", "vault"), ("claimed", "cloud"), ("unused", "bank")] {
        admin.create(&format!("{STORAGE}/csidrivers"), &driver(name, audience)).await.ok();
    }
    let default = "/api/v1/namespaces/default";
    admin
        .create(&format!("{default}/serviceaccounts"), &json!({"metadata": {"name": "default"}}))
        .await
        .ok();
    let resources = json!({"requests": {"storage": "1Gi"}});
    let claim = json!({
        "metadata": {"name": "data"},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": resources, "volumeName": "pv",
            "storageClassName": "",
        },
    });
    admin.create(&format!("{default}/persistentvolumeclaims"), &claim).await.ok();
    let volume = json!({
        "metadata": {"name": "pv"},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": "claimed", "volumeHandle": "h"},
        },
    });
    admin.create("/api/v1/persistentvolumes", &volume).await.ok();
    let pod = json!({"metadata": {"name": "p"}, "spec": {
        "nodeName": "n1",
        "containers": [{"name": "c", "image": "x"}],
        "volumes": [
            {"name": "inline", "csi": {"driver": "inline"}},
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "token", "projected": {"sources": [
                {"serviceAccountToken": {"path": "t", "audience": "own"}},
            ]}},
        ],
    }});
    let pod = admin.create(&format!("{default}/pods"), &pod).await.ok();
    admin.get(&format!("{default}/pods/p")).await.ok();
    let request = |audiences: Value| {
        let uid = &pod["metadata"]["uid"];
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid});
        json!({"spec": {"audiences": audiences, "boundObjectRef": bound}})
    };
    let tokens = format!("{default}/serviceaccounts/default/token");
    for audience in ["vault", "cloud", "own"] {
        node.create(&tokens, &request(json!([audience]))).await.ok();
    }
    let refused = node.create(&tokens, &request(json!(["bank"]))).await.refusal();
    let why = "audience \"bank\" not found in pod spec volume, system:node:n1 is not authorized to request tokens for this audience";
    assert!(refused.ends_with(why), "{refused}");
    let refused = node.create(&tokens, &request(json!(["vault", "own"]))).await.refusal();
    assert!(refused.ends_with("node may only request 0 or 1 audiences"), "{refused}");
}
