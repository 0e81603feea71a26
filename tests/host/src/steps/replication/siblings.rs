//! A pod with two replicated volumes, one of them a block device, is updated, moved and failed over.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    faults::{self, Fault, Harm, Role},
    record_of, wait_until_healed,
};
use crate::{
    cluster::{Cluster, apply, get, kontiki, kubectl},
    guest::{GUESTS, Guest},
};

const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec:
  storageClassName: replicated
  volumeMode: MODE
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 32Mi}}
";

/// Its rolling update starts the new pod beside the old one.
const DEPLOYMENT: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: both}
spec:
  selector: {matchLabels: {app: both}}
  template:
    metadata: {labels: {app: both}}
    spec:
      containers:
      - name: web
        image: kontiki.dev/demo-web:v1
        volumeMounts: [{name: files, mountPath: /data}]
        volumeDevices: [{name: blocks, devicePath: /dev/blocks}]
      volumes:
      - {name: files, persistentVolumeClaim: {claimName: files}}
      - {name: blocks, persistentVolumeClaim: {claimName: blocks}}
";

const IN_POD: &str = "cd /proc/$(pidof demo-web)/root";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    wait_until_healed(cluster)?;
    for (name, mode) in [("files", "Filesystem"), ("blocks", "Block")] {
        apply(&CLAIM.replace("NAME", name).replace("MODE", mode))?;
    }
    apply(DEPLOYMENT)?;
    let first = wait_for_pod(cluster)?;
    let second = Fault::new(0, first).guest(Role::Standby);
    write(first, "first")?;
    kubectl("rollout restart deployment/both")?;
    kubectl("rollout status deployment/both --timeout=10m")?;
    ensure!(wait_for_pod(cluster)?.name == first.name, "the update has moved the volumes");

    cluster.progress.output(&kontiki(&format!("volume move files {}", second.name))?);
    ensure!(wait_for_pod(cluster)?.name == second.name, "the pod has not moved");
    expect(second, "first")?;
    write(second, "again")?;
    Fault::new(0, second).inflict(cluster, Harm::PowerCut(Role::Writer))?;
    cluster.wait("both volumes have failed over", || expect(first, "again"))?;
    faults::heal(cluster)?;
    wait_for_pod(cluster)?;

    kubectl("delete deployment/both pvc/files pvc/blocks --wait=false")?;
    cluster.wait("only the database's volume is left", || {
        ensure!(volumes()?.len() == 1, "there are more");
        Ok(())
    })
}

fn volumes() -> Result<Vec<Value>> {
    Ok(serde_json::from_value(get("persistentvolumes")?["items"].take())?)
}

/// Waits until the pod is ready and all copies are current. Returns the pod's guest.
fn wait_for_pod(cluster: &Cluster) -> Result<Guest> {
    let pods = cluster.ready_pods("both", 1)?;
    cluster.wait("all copies are current", || {
        volumes()?.iter().try_for_each(|volume| {
            let record = record_of(volume)?;
            ensure!(record["standby"] == "ready", "{record}");
            Ok(())
        })
    })?;
    let node = &pods[0]["spec"]["nodeName"];
    GUESTS.into_iter().find(|guest| *node == guest.name).context("the pod is on no guest")
}

fn write(guest: Guest, word: &str) -> Result<()> {
    let files = "for file in data/word dev/blocks";
    guest
        .run(&format!("{IN_POD}; {files}; do echo {word} | dd of=$file conv=fsync; done"))
        .map(drop)
}

fn expect(guest: Guest, word: &str) -> Result<()> {
    guest.expect(&format!("{IN_POD}; head -qn1 data/word dev/blocks"), &format!("{word} {word}"))
}
