//! Faults in the middle of backups, restores, moves and adoptions. After each, the command is run
//! again.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kontiki_chaos::volume_data::{Database, Disks, Stage, text};
use kontiki_lab::{Daemon, Signal, cluster::product};
use kontiki_testkit::Wait;

use super::{
    adoption,
    backups::{self, Backup},
    moves, only_image_remains, with_database,
};

const MEBIBYTES: u64 = 128;
/// Stands for the name of the server that leads when the fault begins.
const LEADER: &str = "leader";

#[derive(Clone, Copy, Debug)]
enum Fault<'a> {
    Kill(&'a str),
    PowerOff(&'a str),
    FullDisk(&'a str),
    FailingBucket,
    SlowBucket,
}

fn faults_with_bucket(node: &str) -> [Fault<'_>; 7] {
    [
        Fault::SlowBucket,
        Fault::FailingBucket,
        Fault::FullDisk(node),
        Fault::Kill(node),
        Fault::PowerOff(node),
        Fault::Kill(LEADER),
        Fault::PowerOff(LEADER),
    ]
}

#[test]
fn faults_during_backups_damage_neither_volume_nor_backups() -> Result<()> {
    with_database(3, MEBIBYTES, |database| {
        let first = backups::take(database)?;
        let node = database.node()?;
        for fault in faults_with_bucket(&node) {
            interrupt_backup(database, fault).with_context(|| format!("{fault:?}"))?;
        }
        database.stage.kontiki("backup check --read-data")?;
        backups::restic_reads(database)?;
        backups::opens_as_copy(database, &first)
    })
}

fn interrupt_backup(database: &Database<'_>, fault: Fault<'_>) -> Result<()> {
    let stage = database.stage;
    database.fill("news", 48)?;
    let rows = database.acknowledged();
    database.under_writes(|| interrupt_transfer(database, "backup now", "PUT", fault))?;
    database.verify(database.acknowledged())?;
    let time = stage.until("a backup succeeds", || stage.back_up())?;
    backups::opens_as_copy(database, &Backup { time, rows })
}

#[test]
fn faults_during_restores_damage_neither_volume_nor_backups() -> Result<()> {
    with_database(3, MEBIBYTES, |database| {
        let backup = backups::take(database)?;
        let line = backups::copy_command(database, &backup)?;
        let copy = database.restored_in("copy");
        for fault in faults_with_bucket(database.other_node()?) {
            interrupt_transfer(&copy, &line, "GET", fault)
                .and_then(|()| backups::opens_as_copy(database, &backup))
                .with_context(|| format!("{fault:?}"))?;
        }
        backups::restic_reads(database)?;
        database.verify(database.acknowledged())
    })
}

#[test]
fn faults_during_moves_lose_no_row() -> Result<()> {
    with_database(3, MEBIBYTES, |database| {
        interrupt_move(database, "Copying", Fault::FullDisk(database.other_node()?))?;
        for phase in ["Copying", "Switching"] {
            for index in 0..6 {
                let source = database.node()?;
                let host = [source.as_str(), database.other_node()?, LEADER][index / 2];
                let fault = [Fault::Kill(host), Fault::PowerOff(host)][index % 2];
                interrupt_move(database, phase, fault)
                    .with_context(|| format!("{fault:?} while {phase} from {source}"))?;
            }
        }
        pod_returns_from_dead_target(database)
    })
}

#[test]
fn a_move_is_cancelled_after_its_pod_was_stopped() -> Result<()> {
    with_database(1, 1, |database| {
        let source = database.node()?;
        let target = database.other_node()?;
        let line = prepare_move(database)?;
        let evicted = pod_uid(database)?;
        database.under_writes(|| {
            start_until(database.stage, &line, || is_in_phase(database, target, "Switching"))?;
            database.kontiki("volume move data-db-0 --cancel")?;
            await_replacement(database, &evicted)
        })?;
        moves::has_arrived(database, &source)
    })
}

#[test]
fn faults_during_adoptions_lose_no_row() -> Result<()> {
    let faults = [
        ("cancelled", None),
        ("killed", Some(Fault::Kill("w1"))),
        ("powerless", Some(Fault::PowerOff("w1"))),
        ("leaderless", Some(Fault::Kill(LEADER))),
    ];
    Stage::start(&product()?, 1, Disks::Own)?.run(|stage| {
        for (namespace, fault) in faults {
            let database = adoption::database_in_folder(stage, namespace, "local", MEBIBYTES)?;
            interrupt_adoption(&database, fault).context(namespace)?;
        }
        Ok(())
    })
}

/// Injects a fault while the node copies the folder. Without one, the adoption is cancelled while
/// the pod stops.
fn interrupt_adoption(database: &Database<'_>, fault: Option<Fault<'_>>) -> Result<()> {
    let stage = database.stage;
    let line = format!("volume adopt data-db-0 -n {}", database.namespace);
    let is_copying = || Ok(stage.files("w1")?.iter().any(|file| file.starts_with("tmp/")));
    let is_stopping = || Ok(database.get("pod db-0")?["metadata"]["deletionTimestamp"].is_string());
    database.under_writes(|| {
        if let Some(fault) = fault {
            interrupt(database, &line, fault, is_copying)?;
        } else {
            let evicted = pod_uid(database)?;
            database.shell("touch /tmp/linger")?;
            start_until(stage, &line, is_stopping)?;
            stage.kontiki(&format!("{line} --cancel"))?;
            await_replacement(database, &evicted)?;
            database.await_commits()?;
        }
        stage.kontiki(&line)
    })?;
    database.verify(database.acknowledged())?;
    database.delete()?;
    stage.until("no file is left", || stage.files("w1").is_ok_and(|files| files.is_empty()))
}

fn pod_uid(database: &Database<'_>) -> Result<String> {
    text(&database.get("pod db-0")?["metadata"]["uid"])
}

fn await_replacement(database: &Database<'_>, evicted: &str) -> Result<()> {
    database
        .stage
        .until("the pod is replaced", || pod_uid(database).is_ok_and(|uid| uid != evicted))
}

/// Makes the pod slow to stop, so that the `Switching` phase can be observed, and returns the
/// `volume move` command.
fn prepare_move(database: &Database<'_>) -> Result<String> {
    database.shell("touch /tmp/linger")?;
    Ok(format!("volume move data-db-0 {} -n shop", database.other_node()?))
}

fn is_in_phase(database: &Database<'_>, target: &str, phase: &str) -> Result<bool> {
    let receives = database.stage.files(target)?.iter().any(|file| file.ends_with(".incoming"));
    Ok(receives && database.annotation("volume-move")?["phase"] == phase)
}

fn interrupt_move(database: &Database<'_>, phase: &str, fault: Fault<'_>) -> Result<()> {
    let line = prepare_move(database)?;
    let target = database.other_node()?;
    database.under_writes(|| {
        interrupt(database, &line, fault, || is_in_phase(database, target, phase))?;
        database.stage.until("the move succeeds", || database.stage.kontiki(&line))
    })?;
    moves::has_arrived(database, target)
}

fn pod_returns_from_dead_target(database: &Database<'_>) -> Result<()> {
    let stage = database.stage;
    let line = prepare_move(database)?;
    let target = database.other_node()?;
    let evicted = pod_uid(database)?;
    database.under_writes(|| {
        start_until(stage, &line, || is_in_phase(database, target, "Switching"))?;
        power_off(stage, target)?;
        await_replacement(database, &evicted)
    })?;
    database.verify(database.acknowledged())?;
    power_on(stage, target)?;
    only_image_remains(database)
}

/// Runs a command with a slowed bucket, and injects the fault once `method` requests have
/// transferred 4 MiB.
fn interrupt_transfer(
    database: &Database<'_>,
    line: &str,
    method: &str,
    fault: Fault<'_>,
) -> Result<()> {
    let bucket = &database.stage.bucket;
    let part = bucket.bytes(method) + (4 << 20);
    bucket.set("slow", true)?;
    interrupt(database, line, fault, || Ok(bucket.bytes(method) > part))?;
    bucket.set("slow", false)
}

/// Starts a command and waits until `is_due` is true. Fails if the command exits first.
fn start_until(stage: &Stage, line: &str, is_due: impl Fn() -> Result<bool>) -> Result<Daemon> {
    let command = stage.spawn(line)?;
    let wait = Wait::new(line, Duration::from_secs(120)).every(Duration::from_millis(10));
    while !is_due()? {
        let printed = stage.cluster.lab().lan().log_tail("commands");
        ensure!(command.exit_status().is_none(), "{line} ended before the fault: {printed}");
        wait.again_blocking(printed)?;
    }
    Ok(command)
}

/// Runs a command and injects a fault once `is_due` holds. Returns when the command has ended and
/// the cluster has recovered.
fn interrupt(
    database: &Database<'_>,
    line: &str,
    fault: Fault<'_>,
    is_due: impl Fn() -> Result<bool>,
) -> Result<()> {
    let stage = database.stage;
    let leader = stage.until("a server leads", || leader(stage))?;
    let named = |host: &str| if host == LEADER { leader.clone() } else { host.to_owned() };
    let command = match fault {
        Fault::FullDisk(node) => {
            stage.with_full_disk(node, || reports_failure(database, stage.spawn(line)?))?
        }
        Fault::FailingBucket => {
            let command = start_until(stage, line, is_due)?;
            stage.bucket.set("failing", true)?;
            let command = reports_failure(database, command)?;
            stage.bucket.set("failing", false)?;
            command
        }
        Fault::SlowBucket => {
            let printed = stage.kontiki(line)?;
            ensure!(printed.contains("MiB") && printed.contains(" left"), "no progress: {printed}");
            return Ok(());
        }
        Fault::Kill(host) => {
            let command = start_until(stage, line, is_due)?;
            let service = stage.cluster.daemon(&named(host)).context("no service")?;
            service.signal(Signal::Kill);
            stage.until("the service has ended", || service.exit_status())?;
            stage.cluster.start_again(&named(host))?;
            command
        }
        Fault::PowerOff(host) => {
            let command = start_until(stage, line, is_due)?;
            power_off(stage, &named(host))?;
            power_on(stage, &named(host))?;
            command
        }
    };
    command.signal(Signal::Terminate);
    stage.until("the command has ended", || command.exit_status())?;
    stage.until("the cluster is whole", || stage.cluster.check_formed())
}

/// Waits until the command fails or the volume's progress annotation reports an error.
fn reports_failure(database: &Database<'_>, command: Daemon) -> Result<Daemon> {
    database.stage.until("the failure is reported", || {
        command.exit_status().is_some()
            || database.annotation("volume-progress").is_ok_and(|state| !state["error"].is_null())
    })?;
    ensure!(
        command.exit_status().is_none_or(|status| !status.success()),
        "the fault had no effect"
    );
    Ok(command)
}

fn leader(stage: &Stage) -> Result<String> {
    let list = stage.cluster.members()?;
    let mut members = list["members"].as_array().context("no members")?.iter();
    text(&members.find(|member| member["id"] == list["leader"]).context("no leader")?["name"])
}

/// Powers a host off. A worker also loses what it has not synced to its volumes' disk.
fn power_off(stage: &Stage, host: &str) -> Result<()> {
    stage.cluster.lab().set_link(host, false)?;
    if host.starts_with('w') {
        stage.disk(host)?.shut_down()?;
    }
    stage.cluster.lab().power_off(host)
}

fn power_on(stage: &Stage, host: &str) -> Result<()> {
    stage.cluster.lab().power_on(host)?;
    if host.starts_with('w') {
        stage.disk(host)?.mount()?;
    }
    stage.cluster.start_again(host)
}
