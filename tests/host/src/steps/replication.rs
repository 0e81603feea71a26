//! PostgreSQL on a replicated volume, under faults of the two guests that have its copies.
//!
//! Both guests are workers. Their [`servers`] run on this machine.

pub(super) mod commands;
pub(super) mod data;
mod faults;
mod ledger;
pub(super) mod leftovers;
pub(super) mod moves;
pub(super) mod rebuild;
pub(super) mod removal;
pub(super) mod restore;
pub(super) mod siblings;
pub(super) mod tutorial;
pub(super) mod upkeep;
pub(super) mod wireguard;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use self::{
    faults::{Fault, Role},
    ledger::Ledger,
};
use super::installation;
use crate::{
    cluster::{Cluster, apply, get, pods, text},
    guest::{self, GUESTS, Guest},
    lan, process, servers,
};

const MANIFEST: &str = include_str!("replication.yaml");
/// The default would keep each guest with a full disk tainted for five minutes.
const AGENT_CONFIG: &str = "eviction-pressure-transition-period: 5s";
/// The interval for observations that cost a guest nothing.
const SOON: Duration = Duration::from_secs(1);
const RECORD: &str = "kontiki.dev/replication";
const COPIES: &str = "/var/lib/kontiki/kubelet/local-volumes/copies";

pub(super) fn check(cluster: &Cluster) -> Result<()> {
    if !servers::exist() {
        install(cluster)?;
    }
    // An earlier run may have ended in the middle of a fault.
    faults::heal(cluster)?;
    apply(MANIFEST)?;
    let ledger = Ledger::open(cluster, wait_until_healed(cluster)?)?;
    for number in cluster.faults.clone().unwrap_or(0..faults::KINDS.len()) {
        let fault = Fault::new(number, wait_until_healed(cluster)?);
        cluster.progress.log(&format!("fault {number}: {}", fault.name()));
        survive(cluster, &ledger, &fault).with_context(|| format!("fault {number}"))?;
    }
    Ok(())
}

/// Starts the servers, and joins two new guests.
fn install(cluster: &Cluster) -> Result<()> {
    guest::ALL.iter().try_for_each(|guest| process::kill(guest.name))?;
    servers::create(cluster)?;
    on_both(GUESTS, |guest| join(cluster, guest)).map(drop)
}

fn join(cluster: &Cluster, guest: Guest) -> Result<()> {
    guest.start(&cluster.image)?;
    installation::configure(guest, AGENT_CONFIG)?;
    installation::install_agent(cluster, guest, lan::ADDRESS, &servers::token("agent")?)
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

fn ensure_holders(wanted: [Guest; 2]) -> Result<()> {
    let found = holders(&volume()?)?.map(|guest| guest.name);
    ensure!(found == wanted.map(|guest| guest.name), "the copies are on {found:?}");
    Ok(())
}

fn survive(cluster: &Cluster, ledger: &Ledger, fault: &Fault) -> Result<()> {
    let writer = ledger.under_writes(|| {
        ledger.wait_for_rows(cluster, fault.writer)?;
        let before = fault.survivor().map(|survivor| ledger.mark(survivor)).transpose()?;
        fault.inject(cluster)?;
        if let Some(mark) = before {
            ledger.wait_for_rows(cluster, mark.guest)?;
            ledger.report_pause(cluster, &mark)?;
        }
        faults::heal(cluster)?;
        let writer = wait_until_healed(cluster)?;
        ledger.wait_for_rows(cluster, writer)?;
        Ok(writer)
    })?;
    if fault.needs_full_copy() {
        fault.guest(Role::Standby).run("journalctl -b -q | grep 'so it is copied in full'")?;
    }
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
    cluster.wait_every(SOON, "both copies are current", || {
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
            let is_primary = state.contains("ro:Primary/");
            ensure!(is_primary == (guest.name == writer.name), "{} has {state}", guest.name);
        }
        Ok(writer)
    })
}
