//! What runs in the old cluster: the namespace `shop`, with one of each thing that a move could break.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use kontiki_json::{Value, json};
use kontiki_lab::postgres::Connection;

use super::site::{Site, WORKER};
use crate::server::{items, text};

pub(super) const DATABASE_PORT: u16 = 30432;
pub(super) const NOTE: &str = "buy more tea";
const WIDGETS: &str = "
{apiVersion: shop.example/v1alpha1, kind: Widget, metadata: {name: early}, spec: {size: 3}}
---
{apiVersion: shop.example/v1, kind: Widget, metadata: {name: late}, spec: {length: 5}}";

/// Creates everything, and waits until it runs. The volumes are in this folder of the worker.
pub(super) fn create(site: &Site, volumes: &str) -> Result<()> {
    let lan = site.lab.lan();
    site.kubectl("create namespace shop")?;
    site.apply("shop", include_str!("workloads/shop.yaml"))?;
    provision(site, volumes, "data-db-0")?;
    let notes = provision(site, volumes, "notes")?;
    std::fs::write(site.worker().path(&format!("{notes}/note"))?, NOTE)?;
    site.apply("shop", include_str!("workloads/stateful.yaml"))?;

    site.script(lan, include_str!("workloads/credentials.sh"), &[&site.file("")])?;
    let authority = site.line(lan, &format!("base64 -w0 {}", site.file("converter.crt")))?;
    site.apply("shop", &include_str!("workloads/widgets.yaml").replace("@AUTHORITY@", &authority))?;

    site.write("chart/Chart.yaml", include_str!("workloads/chart/Chart.yaml"))?;
    site.write("chart/templates/shop.yaml", include_str!("workloads/chart/templates/shop.yaml"))?;
    site.helm(&format!("install shop {} --set edition=first", site.file("chart")))?;

    site.until("the workloads run", || check_running(site))?;
    site.until("the webhook converts", || site.apply("shop", WIDGETS))?;
    site.until("the database opens", || {
        query(site, "CREATE TABLE ledger (id bigint PRIMARY KEY)")
    })?;
    site.progress.log("the workloads run");
    Ok(())
}

/// Makes the volume of a claim as the provisioner local-path does, and returns its folder.
fn provision(site: &Site, volumes: &str, claim_name: &str) -> Result<String> {
    let claim = site.get(&format!("-n shop pvc {claim_name}"))?;
    let uid = text(&claim["metadata"]["uid"]);
    let folder = format!("{volumes}/pvc-{uid}_shop_{claim_name}");
    site.line(site.worker(), &format!("mkdir -p -m 777 {folder}"))?;
    let on_worker = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [WORKER]});
    let mut volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": format!("pvc-{uid}"),
            "annotations": {
                "pv.kubernetes.io/provisioned-by": "rancher.io/local-path",
                "local.path.provisioner/selected-node": WORKER,
            },
        },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": claim["spec"]["resources"]["requests"].clone(),
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": "shop", "name": claim_name, "uid": uid,
            },
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_worker]}]}},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": "local-path",
        },
    });
    // The provisioner makes `hostPath` volumes by default, and k3s tells it to make `local` ones.
    if volumes.contains("k3s") {
        volume["spec"]["local"] = json!({"path": folder.as_str()});
    } else {
        volume["spec"]["hostPath"] = json!({"path": folder.as_str(), "type": "DirectoryOrCreate"});
    }
    site.apply("shop", &volume.to_string())?;
    Ok(folder)
}

/// Fails unless all nodes are ready, and all workloads have their pods ready or finished.
pub(super) fn check_running(site: &Site) -> Result<()> {
    let list = site.get("nodes,pods,deployments,statefulsets,daemonsets,jobs --all-namespaces")?;
    let name = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
    let late = Vec::from_iter(items(&list["items"]).iter().filter(|o| !is_settled(o)).map(name));
    ensure!(late.is_empty(), "not ready: {}", late.join(", "));
    Ok(())
}

fn is_settled(object: &Value) -> bool {
    let status = &object["status"];
    let has_condition = |kind: &str| {
        let mut conditions = items(&status["conditions"]).iter();
        conditions.any(|condition| condition["type"] == kind && condition["status"] == "True")
    };
    match text(&object["kind"]) {
        "Node" => has_condition("Ready"),
        "Pod" if !object["metadata"]["deletionTimestamp"].is_null() => false,
        "Pod" => has_condition("Ready") || status["phase"] == "Succeeded",
        "Job" => has_condition("Complete"),
        // A pod on a node that waits counts as misscheduled, because of the node's taint.
        "DaemonSet" => {
            status["numberReady"] == status["desiredNumberScheduled"]
                && (status["numberReady"] != 0 || status["numberMisscheduled"] != 0)
        }
        _ => status["readyReplicas"] == object["spec"]["replicas"],
    }
}

/// Sends a query from outside to the database's node port.
pub(super) fn query(site: &Site, sql: &str) -> Result<String> {
    let address = SocketAddr::new(site.worker().address(), DATABASE_PORT);
    Connection::open(site.lab.lan(), address, std::time::Duration::from_secs(10))?.query(sql)
}
