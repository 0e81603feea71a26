//! A pod and its volume, which one node at a time can have, leave a node that has lost power.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use kontiki_api::{
    k8s_openapi::api::{
        core::v1::{Node, Pod},
        storage::v1::VolumeAttachment,
    },
    typed::Object,
};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, ObjectKey, Patch};
use kontiki_csi_driver::Driver;
use kontiki_json::{Value, json};
use kontiki_lab::{
    Host,
    cluster::Cluster,
    prober,
    progress::Progress,
    view::{View, is_node_ready, is_ready, node_of},
};
use tokio::time::Instant;

const SERVER: &str = "s1";
const WORKERS: [&str; 2] = ["w1", "w2"];
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(60);
const ATTACHER: &str = "external-attacher/csi-kontiki-test";

/// A pod that writes numbered records, and refuses to start if some are missing.
const MANIFEST: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: ledger}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 64Mi}
  csi: {driver: csi.kontiki.test, volumeHandle: ledger}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger, namespace: default}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
  storageClassName: ""
  volumeName: ledger
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger, namespace: default}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      containers:
      - name: ledger
        image: kontiki.dev/demo-web:v1
        args: [journal, /data/records]
        env: [{name: DRAIN_SECONDS, value: "0"}]
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: ledger}
"#;

/// Runs a node's CSI driver when a host starts it with `LAB_CSI_FOLDER`. Otherwise does nothing.
#[test]
fn csi_driver_of_a_host() {
    let Some(directory) = std::env::var_os("LAB_CSI_FOLDER") else { return };
    let mut options = kontiki_csi_driver::Options::new(directory, "/var/lib/kubelet");
    options.node_id = std::env::var("LAB_CSI_NODE").expect("the node's name");
    let runtime = tokio::runtime::Runtime::new().expect("threads start");
    runtime.block_on(Driver::new(options).serve()).expect("the driver serves");
}

#[test]
fn volume_moves_when_its_node_is_out_of_service() -> Result<()> {
    let cluster = Cluster::builder()
        .workers(WORKERS.len())
        .server_flags(&["--node-monitor-grace-period=3s"])
        .node_flags(&["--node-status-update-frequency=500ms"])
        .build()?;
    // `cluster` is rebound so that it is dropped first: the hosts must stop before the devices are
    // removed.
    let _devices = Devices(cluster.lab().directory().join("volumes"));
    let cluster = cluster;
    cluster.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    start(cluster)?;
    let client = cluster.client(&[SERVER])?;
    let tasks = Tasks::new();
    let view = View::start(&client, &tasks);
    let outcome = tokio::select! { biased;
        error = attach(&client, &view) => Err(error),
        outcome = lose_a_node(cluster, &client, &view) => outcome,
    };
    tasks.stop().await;
    outcome
}

/// A server, and two workers with a driver whose volumes both can reach.
fn start(cluster: &Cluster) -> Result<()> {
    let lab = cluster.lab();
    let volumes = cluster.lab().directory().join("volumes");
    // A driver that came before the first kubelet would make its folder look like another's.
    cluster.form()?;
    for name in WORKERS {
        let host = lab.host(name)?;
        let mut driver = Command::new(std::env::current_exe()?);
        driver.args(["--exact", "volume_moves::csi_driver_of_a_host"]);
        host.spawn("driver", driver.env("LAB_CSI_FOLDER", &volumes).env("LAB_CSI_NODE", name))?;
    }
    Ok(())
}

async fn lose_a_node(cluster: &Cluster, client: &Client, view: &View) -> Result<()> {
    cluster.apply(MANIFEST)?;
    let (pod, _) = view.until("the pod runs", Instant::now(), STEP_MAX, running).await?;
    let (lost, written) = (node_of(&pod).to_owned(), records(cluster, &pod)?);

    cluster.lab().power_off(&lost)?;
    let is_lost = |node: &Arc<Node>| node.name() == lost && !is_node_ready(node);
    let not_ready = |view: &View| view.nodes.list().iter().any(is_lost).then_some(());
    view.until("the node is not ready", Instant::now(), STEP_MAX, not_ready).await?;
    let taint = json!({
        "key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute",
    });
    // Taints are an atomic list, so this patch replaces all taints of the node.
    let patch = Patch::Strategic(json!({ "spec": { "taints": [taint] } }));
    let start = Instant::now();
    client.patch::<Node>(&ObjectKey::new("", &lost), patch).await?;

    let progress = Progress::default();
    let attached_to_lost = |view: &View| {
        let attachments = view.attachments.list();
        attachments.iter().any(|attachment| attachment.spec.node_name == lost)
    };
    let deleted = |view: &View| {
        let pods = view.pods.list();
        (!pods.iter().any(|other| other.uid() == pod.uid())).then_some(())
    };
    let ((), took) = view.until("the pod is deleted", start, STEP_MAX, deleted).await?;
    progress.log(&format!("the pod is deleted after {took:?}"));
    let detached = |view: &View| (!attached_to_lost(view)).then_some(());
    let ((), took) = view.until("the volume is detached", start, STEP_MAX, detached).await?;
    progress.log(&format!("the volume is detached after {took:?}"));
    let attached =
        |view: &View| view.attachments.list().iter().any(|one| is_attached(one)).then_some(());
    let ((), took) = view.until("the volume is attached", start, STEP_MAX, attached).await?;
    progress.log(&format!("the volume is attached after {took:?}"));
    let (pod, took) = view.until("the pod runs again", start, STEP_MAX, running).await?;
    progress.log(&format!("the pod runs again after {took:?}"));

    assert_ne!(node_of(&pod), lost);
    let now = records(cluster, &pod)?;
    assert!(now >= written, "{written} records were written, {now} are left");
    Ok(())
}

/// The pod, if it is ready.
fn running(view: &View) -> Option<Arc<Pod>> {
    view.app_pods("default", "ledger").into_iter().find(|pod| is_ready(pod))
}

/// How many records a pod has on its volume.
fn records(cluster: &Cluster, pod: &Pod) -> Result<u64> {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    let address = SocketAddr::new(address.context("a ready pod has an address")?.parse()?, 8080);
    let host: &Host = cluster.lab().host(node_of(pod))?;
    let body = prober::get(&host.network()?, address, "/", Duration::from_secs(5))?;
    let answer: Value = serde_json::from_str(&body)?;
    answer["written"].as_u64().with_context(|| format!("{body} has no number of records"))
}

fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// Does what the external-attacher of a driver does, without a delay. Returns only if it fails.
async fn attach(client: &Client, view: &View) -> anyhow::Error {
    loop {
        let next =
            |view: &View| view.attachments.list().into_iter().find_map(|one| next_write(&one));
        let waited = view.until("an attachment", Instant::now(), STEP_MAX, next).await;
        let Ok(((key, patch, to_status), _)) = waited else { continue };
        let written = if to_status {
            client.patch_status::<VolumeAttachment>(&key, patch).await
        } else {
            client.patch::<VolumeAttachment>(&key, patch).await
        };
        match written {
            Ok(written) => view.attachments.passed(written.revision).await,
            Err(error) if error.is_not_found() || error.is_conflict() => {}
            Err(error) => return error.into(),
        }
    }
}

/// The next write of an attacher: its finalizer, the status, and the finalizer's removal.
fn next_write(attachment: &VolumeAttachment) -> Option<(ObjectKey, Patch, bool)> {
    let has_finalizer = attachment.metadata.finalizers.as_ref().is_some_and(|all| !all.is_empty());
    let (patch, to_status) = match (attachment.is_deleting(), has_finalizer) {
        (true, true) => (json!({ "metadata": { "finalizers": null } }), false),
        (false, false) => (json!({ "metadata": { "finalizers": [ATTACHER] } }), false),
        (false, true) if !is_attached(attachment) => {
            (json!({ "status": { "attached": true } }), true)
        }
        _ => return None,
    };
    Some((ObjectKey::from_object(attachment), Patch::Merge(patch), to_status))
}

/// Removes the loop devices of the volumes in a directory, which outlive their hosts.
struct Devices(PathBuf);

impl Drop for Devices {
    fn drop(&mut self) {
        let list = ["--list", "--noheadings", "--raw", "--output=NAME,BACK-FILE"];
        let output = Command::new("losetup").args(list).output().expect("losetup is there");
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            if let Some((device, file)) = line.split_once(' ')
                && Path::new(file).starts_with(&self.0)
            {
                let _ = Command::new("losetup").args(["--detach", device]).status();
            }
        }
    }
}
