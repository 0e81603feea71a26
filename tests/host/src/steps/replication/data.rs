//! A replicated volume is cloned, backed up and restored, and a local one becomes replicated.

use anyhow::{Result, ensure};

use super::{COPIES, MANIFEST, ledger::Ledger, volume, wait_until_equal, wait_until_healed};
use crate::{
    cluster::{Cluster, apply, get, kontiki, kubectl, pods, text},
    guest::GUESTS,
};

/// A clone of the database's claim, with a pod that keeps it bound.
const CLONE: &str = r"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec:
  storageClassName: CLASS
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 160Mi}}
  dataSource: {kind: PersistentVolumeClaim, name: data-db-0}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec:
  containers: [{name: web, image: 'kontiki.dev/demo-web:v1', volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    let writer = wait_until_healed(cluster)?;
    let saved = Ledger::open(cluster, writer)?;
    saved.under_writes(|| saved.wait_for_rows(cluster, writer))?;
    let later = Ledger::open(cluster, writer)?;
    later.under_writes(|| {
        later.wait_for_rows(cluster, writer)?;
        kontiki("backup now")?;
        clone_and_convert(cluster)?;
        // A guest that is busy for minutes of this machine's time can count as lost.
        later.wait_for_rows(cluster, wait_until_healed(cluster)?)
    })?;
    later.verify(cluster, wait_until_healed(cluster)?)?;

    kubectl("delete statefulset db")?;
    kubectl("delete pvc data-db-0 --wait=false")?;
    cluster.wait("all volumes are gone", || {
        ensure!(volume()?.is_null() && pods("app=db")?.is_empty(), "one exists");
        Ok(())
    })?;
    kontiki("restore latest --namespace default --only pvc/data-db-0")?;
    apply(MANIFEST)?;
    let writer = wait_until_healed(cluster)?;
    saved.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}

fn clone_and_convert(cluster: &Cluster) -> Result<()> {
    for (name, class) in [("twin", "replicated"), ("single", "local")] {
        apply(&CLONE.replace("NAME", name).replace("CLASS", class))?;
        cluster.ready_pods(name, 1)?;
    }
    let refusal = format!("{:?}", kontiki("volume replicate single"));
    ensure!(refusal.contains("has no controller"), "{refusal}");
    for (name, flag) in [("twin", ""), ("single", "--force")] {
        let output = kontiki(&format!("volume replicate {name} {flag}"))?;
        ensure!(output.contains("has copies on"), "{output}");
        let claim = get(&format!("namespaces/default/persistentvolumeclaims/{name}"))?;
        let data = format!("{}/{}/data", COPIES, text(&claim, "/spec/volumeName")?);
        let read = format!("grep -aq PG_VERSION {data}; stat -c '%h %b' {data}");
        for guest in GUESTS {
            let found = guest.run(&read)?;
            let blocks: u64 = found.strip_prefix("1 ").unwrap_or_default().parse()?;
            ensure!(blocks * 512 >= 160 << 20, "{} has not reserved its copy", guest.name);
        }
        kubectl(&format!("delete pod/{name} pvc/{name} --ignore-not-found --wait=false"))?;
    }
    Ok(())
}
