//! PostgreSQL on a replicated volume, under faults of the two guests that have its copies.
//!
//! Both guests are workers. Their server runs on this machine, because two cores are too few to emulate it.

pub(super) mod commands;
pub(super) mod data;
mod faults;
mod ledger;
pub(super) mod rebuild;
pub(super) mod removal;
pub(super) mod upkeep;

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use self::{faults::Fault, ledger::Ledger};
use super::installation;
use crate::{
    cluster::{Cluster, KUBECONFIG, SERVER_PROCESS, apply, get, pods, text},
    guest::{self, GUESTS, Guest},
    lan, process, release,
};

const MANIFEST: &str = include_str!("replication.yaml");
const BACKUPS: &str = "backups";
const RECORD: &str = "kontiki.dev/replication";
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
    guest::ALL.iter().try_for_each(|guest| process::kill(guest.name))?;
    process::shell(&format!("rm -rf {SERVER_PROCESS} {BACKUPS}; mkdir {BACKUPS}"))?;
    let mut server = Command::new(release::BINARY);
    server.env_clear().args(["server", "--no-agent", "--data-dir", SERVER_PROCESS]);
    // A busy guest renews its Lease late, by the clock of this machine.
    server.args(["--advertise-address", lan::ADDRESS, "--node-monitor-grace-period", "5m"]);
    fs::write("passphrase", "only for this test of backups")?;
    server.args(["--backup-dir", BACKUPS, "--backup-passphrase-file", "passphrase"]);
    process::start(SERVER_PROCESS, &mut server)?;
    cluster.wait("the server is ready", || {
        fs::copy(format!("{SERVER_PROCESS}/admin.kubeconfig"), KUBECONFIG)?;
        get("nodes")
    })?;
    on_both(GUESTS, |guest| join(cluster, guest)).map(drop)
}

fn join(cluster: &Cluster, guest: Guest) -> Result<()> {
    let read_token = || Ok(fs::read_to_string(format!("{SERVER_PROCESS}/agent-token"))?);
    let token = cluster.wait("there is a token", read_token)?;
    let flags = format!("--agent --join {} --token '{}'", lan::ADDRESS, token.trim());
    guest.start(&cluster.image)?;
    installation::run_script(cluster, guest, release::TESTED, &flags)?;
    installation::wait_for_node(cluster, guest, "containerd://2.")
}

fn on_both<T: Send>(
    guests: [Guest; 2],
    work: impl Fn(Guest) -> Result<T> + Sync,
) -> Result<[T; 2]> {
    let [one, two] = std::thread::scope(|scope| {
        let work = &work;
        let threads = guests.map(|guest| scope.spawn(move || work(guest)));
        threads.map(|thread| thread.join().expect("the work does not panic"))
    });
    Ok([one?, two?])
}

/// Returns the database's volume, or else any other, or null.
fn volume() -> Result<Value> {
    let mut all: Vec<Value> = serde_json::from_value(get("persistentvolumes")?["items"].take())?;
    all.sort_by_key(|volume| volume["spec"]["claimRef"]["name"] != "data-db-0");
    Ok(all.into_iter().next().unwrap_or_default())
}

fn record_of(volume: &Value) -> Result<Value> {
    let annotation = volume["metadata"]["annotations"][RECORD].as_str();
    Ok(serde_json::from_str(annotation.context("there is no replicated volume")?)?)
}

/// Returns the writer and the standby.
fn holders(volume: &Value) -> Result<[Guest; 2]> {
    let is_first_writer = record_of(volume)?["writer"] == "first";
    let sides = if is_first_writer { ["first", "second"] } else { ["second", "first"] };
    let labels = &volume["metadata"]["labels"];
    let [writer, standby] = sides.map(|side| {
        let has_side = |guest: &Guest| labels[format!("copy.kontiki.dev/{}", guest.name)] == side;
        guest::ALL.into_iter().find(has_side).with_context(|| format!("no guest is {side}"))
    });
    Ok([writer?, standby?])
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
        let volume = volume()?;
        let mebibytes: u64 = text(&volume, "/spec/capacity/storage")?.replace("Mi", "").parse()?;
        let [one, two] = on_both(holders(&volume)?, |guest| guest.run(&digest))?;
        ensure!(
            one == two && one.ends_with(&format!(" {}", mebibytes << 20)),
            "they have {one} and {two}"
        );
        Ok(())
    })
}

/// Waits until the record and both kernels agree that the copies are in sync, and the pod is on the
/// writer's node. Returns that guest.
fn wait_until_healed(cluster: &Cluster) -> Result<Guest> {
    cluster.wait("both copies are current", || {
        let volume = volume()?;
        let record = record_of(&volume)?;
        ensure!(record["standby"] == "ready" && record["request"].is_null(), "{record}");
        let [writer, standby] = holders(&volume)?;
        let pod = pods("app=db")?.pop().context("there is no pod")?;
        ensure!(pod["spec"]["nodeName"] == writer.name, "the pod is not on {}", writer.name);
        ensure!(pod["status"]["phase"] == "Running", "the pod has {}", pod["status"]);
        for guest in [writer, standby] {
            let node = get(&format!("nodes/{}", guest.name))?;
            ensure!(node["spec"]["taints"][0].is_null(), "{} has {}", guest.name, node["spec"]);
            let state = guest.run("cat /proc/drbd")?;
            let is_in_sync = state.contains("UpToDate/UpToDate")
                && ["cs:Connected", "cs:Verify"].iter().any(|word| state.contains(word));
            ensure!(is_in_sync, "{} has {state}", guest.name);
        }
        Ok(writer)
    })
}
