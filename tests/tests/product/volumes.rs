//! Volume controllers of the real server. There are no nodes: the tests write what scheduler,
//! kubelet and CSI driver would.

use anyhow::{Result, ensure};
use kontiki_json::{Value, json};

use super::controllers::Fixture;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";

fn claim(name: &str, spec: &Value) -> Value {
    let mut claim = json!({"metadata": {"name": name}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
    }});
    for (field, value) in spec.as_object().into_iter().flatten() {
        claim["spec"][field] = value.clone();
    }
    claim
}

fn is_bound(object: &Value) -> bool {
    object["status"]["phase"] == "Bound"
}

#[tokio::test(flavor = "multi_thread")]
async fn local_volume_is_provisioned_expanded_and_deleted() -> Result<()> {
    let fixture = Fixture::start().await?;
    let annotations = json!({"kontiki.dev/local-volumes": "/data"});
    let node = json!({"metadata": {"name": "n1", "annotations": annotations}});
    fixture.create("/api/v1/nodes", &node).await?;
    let created = fixture.create(CLAIMS, &claim("data", &json!({}))).await?;
    ensure!(created["spec"]["storageClassName"] == "local", "{created}");
    let data = format!("{CLAIMS}/data");
    let annotations = json!({"volume.kubernetes.io/selected-node": "n1"});
    fixture.merge(&data, &json!({"metadata": {"annotations": annotations}})).await?;
    let bound = fixture.until("a bound claim", &data, is_bound).await?;
    ensure!(bound["status"]["capacity"]["storage"] == "1Gi", "{bound}");
    let name = bound["spec"]["volumeName"].as_str().unwrap_or_default();
    let volume = format!("{VOLUMES}/{name}");
    let made = fixture.until("a bound volume", &volume, is_bound).await?;
    ensure!(made["spec"]["local"]["path"] == format!("/data/{name}"), "{made}");

    let larger = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}});
    fixture.merge(&data, &larger).await?;
    let is_larger = |volume: &Value| volume["spec"]["capacity"]["storage"] == "2Gi";
    fixture.until("a larger volume", &volume, is_larger).await?;
    let expanding = fixture.get(&data).await?;
    let status = &expanding["status"]["allocatedResourceStatuses"]["storage"];
    ensure!(status == "NodeResizePending", "{expanding}");
    let finished = json!({"status": {"capacity": {"storage": "2Gi"}, "conditions": null,
        "allocatedResourceStatuses": null}});
    fixture.merge(&format!("{data}/status"), &finished).await?;
    let before = "volume.alpha.kubernetes.io/pre-resize-capacity";
    let is_finished = |volume: &Value| volume["metadata"]["annotations"][before].is_null();
    fixture.until("the end of the expansion", &volume, is_finished).await?;

    fixture.delete(&data).await?;
    fixture.until_gone(&data).await?;
    let local = json!(["kontiki.dev/local-volume"]);
    let is_left = |volume: &Value| {
        let metadata = &volume["metadata"];
        metadata["deletionTimestamp"].is_string() && metadata["finalizers"] == local
    };
    fixture.until("a volume that only waits for its kubelet", &volume, is_left).await?;
    fixture.merge(&volume, &json!({"metadata": {"finalizers": null}})).await?;
    fixture.until_gone(&volume).await
}

#[tokio::test(flavor = "multi_thread")]
async fn csi_volume_is_attached_while_a_pod_needs_it() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await?;
    let volume = json!({"metadata": {"name": "v"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"},
        "csi": {"driver": "d.example.com", "volumeHandle": "h"},
    }});
    fixture.create(VOLUMES, &volume).await?;
    fixture.create(CLAIMS, &claim("data", &json!({"storageClassName": ""}))).await?;
    fixture.until("a bound claim", &format!("{CLAIMS}/data"), is_bound).await?;
    fixture.until("a bound volume", &format!("{VOLUMES}/v"), is_bound).await?;
    let pod = json!({"metadata": {"name": "web"}, "spec": {
        "nodeName": "n1", "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "c", "image": "example.invalid/web:1"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }});
    fixture.create("/api/v1/namespaces/default/pods", &pod).await?;
    let has_one = |list: &Value| list["items"].as_array().is_some_and(|all| all.len() == 1);
    let list = fixture.until("a VolumeAttachment", ATTACHMENTS, has_one).await?;
    let name = list["items"][0]["metadata"]["name"].as_str().unwrap_or_default();
    let status = format!("{ATTACHMENTS}/{name}/status");
    fixture.merge(&status, &json!({"status": {"attached": true}})).await?;
    let is_listed = |node: &Value| {
        node["status"]["volumesAttached"][0]["name"] == "kubernetes.io/csi/d.example.com^h"
    };
    fixture.until("an attached volume on the node", "/api/v1/nodes/n1", is_listed).await?;
    fixture.delete("/api/v1/namespaces/default/pods/web?gracePeriodSeconds=0").await?;
    fixture.until_gone(&format!("{ATTACHMENTS}/{name}")).await?;
    let node = fixture.get("/api/v1/nodes/n1").await?;
    ensure!(node["status"]["volumesAttached"].is_null(), "{node}");
    Ok(())
}
