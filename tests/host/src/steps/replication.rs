//! PostgreSQL on a replicated volume, under faults of the two guests that have its copies.
//!
//! Both guests are workers. Their server runs on this machine, because two cores emulate no third.

pub(super) mod commands;
mod faults;
mod ledger;
pub(super) mod removal;

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use self::{faults::Fault, ledger::Ledger};
use super::installation;
use crate::{
    cluster::{Cluster, KUBECONFIG, SERVER_PROCESS, apply, get, pods, text},
    guest::{GUESTS, Guest},
    lan, process, release,
};

const MANIFEST: &str = include_str!("replication.yaml");
const COPIES: &str = "/var/lib/kontiki/kubelet/local-volumes/copies";

pub(super) fn check(cluster: &Cluster) -> Result<()> {
    if process::find(SERVER_PROCESS).is_none() {
        install(cluster)?;
    }
    apply(MANIFEST)?;
    let ledger = Ledger::open(cluster, wait_until_healed(cluster)?)?;
    for number in cluster.faults.clone().unwrap_or(0..faults::KINDS.len()) {
        let fault = Fault::new(number, wait_until_healed(cluster)?);
        cluster.progress.log(&format!("fault {number}: {}", fault.name()));
        survive(cluster, &ledger, &fault).with_context(|| format!("fault {number}"))?;
    }
    Ok(())
}

/// Starts the server, and joins two new guests.
fn install(cluster: &Cluster) -> Result<()> {
    GUESTS.iter().try_for_each(|guest| process::kill(guest.name))?;
    process::shell(&format!("rm -rf {SERVER_PROCESS}"))?;
    let mut server = Command::new(release::BINARY);
    server.env_clear().args(["server", "--no-agent", "--data-dir", SERVER_PROCESS]);
    // A busy guest renews its Lease late, by the clock of this machine.
    server.args(["--advertise-address", lan::ADDRESS, "--node-monitor-grace-period", "5m"]);
    process::start(SERVER_PROCESS, &mut server)?;
    let token = cluster.wait("the server is ready", || {
        fs::copy(format!("{SERVER_PROCESS}/admin.kubeconfig"), KUBECONFIG)?;
        get("nodes")?;
        Ok(fs::read_to_string(format!("{SERVER_PROCESS}/agent-token"))?)
    })?;
    let flags = format!("--agent --join {} --token '{}'", lan::ADDRESS, token.trim());
    on_both(|guest| {
        guest.start(&cluster.image)?;
        installation::run_script(cluster, guest, release::TESTED, &flags)?;
        installation::wait_for_node(cluster, guest, "containerd://2.")
    })
    .map(drop)
}

fn on_both<T: Send>(work: impl Fn(Guest) -> Result<T> + Sync) -> Result<[T; 2]> {
    let [one, two] = std::thread::scope(|scope| {
        let work = &work;
        let threads = GUESTS.map(|guest| scope.spawn(move || work(guest)));
        threads.map(|thread| thread.join().expect("the work does not panic"))
    });
    Ok([one?, two?])
}

fn survive(cluster: &Cluster, ledger: &Ledger, fault: &Fault) -> Result<()> {
    let writer = ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, fault.writer)?;
        fault.inject(cluster)?;
        if let Some(survivor) = fault.survivor() {
            ledger.wait_for_rows(cluster, survivor)?;
        }
        fault.heal()?;
        let writer = wait_until_healed(cluster)?;
        ledger.wait_for_rows(cluster, writer)?;
        Ok(writer)
    })?;
    ledger.verify(cluster, writer)?;
    wait_until_equal(cluster, writer)
}

fn wait_until_equal(cluster: &Cluster, writer: Guest) -> Result<()> {
    cluster.wait("the copies are equal", || {
        let digest =
            format!("dd if=$(echo {COPIES}/*/data) iflag=direct bs=4M status=none | cksum");
        writer.run("sync")?;
        let [one, two] = on_both(|guest| guest.run(&digest))?;
        ensure!(one == two && one.ends_with(" 100663296"), "they have {one} and {two}");
        Ok(())
    })
}

/// Waits until the record and both kernels agree that the copies are in sync, and the pod is on the
/// writer's node. Returns that guest.
fn wait_until_healed(cluster: &Cluster) -> Result<Guest> {
    cluster.wait("both copies are current", || {
        let volume = get("persistentvolumes")?["items"][0].take();
        let annotation = text(&volume, "/metadata/annotations/kontiki.dev~1replication")?;
        let record: Value = serde_json::from_str(annotation)?;
        ensure!(record["standby"] == "ready" && record["request"].is_null(), "{record}");
        let is_writer = |guest: &Guest| {
            volume["metadata"]["labels"][format!("copy.kontiki.dev/{}", guest.name)]
                == record["writer"]
        };
        let writer = GUESTS.into_iter().find(is_writer).context("no guest is the writer")?;
        let pod = pods("app=db")?.pop().context("there is no pod")?;
        ensure!(pod["spec"]["nodeName"] == writer.name, "the pod is not on {}", writer.name);
        ensure!(pod["status"]["phase"] == "Running", "the pod has {}", pod["status"]);
        for guest in GUESTS {
            let node = get(&format!("nodes/{}", guest.name))?;
            ensure!(node["spec"]["taints"][0].is_null(), "{} has {}", guest.name, node["spec"]);
            let state = guest.run("cat /proc/drbd")?;
            let is_in_sync = state.contains("cs:Connected") && state.contains("UpToDate/UpToDate");
            ensure!(is_in_sync, "{} has {state}", guest.name);
        }
        Ok(writer)
    })
}
