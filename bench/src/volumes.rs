//! Measures the cost of volume snapshots, moves and backups for a PostgreSQL database with 1 GiB of
//! random data on a local volume.

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_chaos::volume_data::{Database, Disks, Stage};

use crate::{process, report::Report};

const MIB: f64 = 1_048_576.0;
/// The sizes of the two databases, in MiB. The smaller one only shows how memory grows.
const SMALL: u64 = 256;
const LARGE: u64 = 1024;
/// The command of the processes that read and write a volume's repository.
const CHILD: &str = "volume-repository";
/// A command's work counts as finished once the server has had no such process for this long.
const QUIET: Duration = Duration::from_secs(2);
/// The limit for a command with its clean-up, which is longer than the command's own timeout.
const WORK_MAX: Duration = Duration::from_secs(300);
/// The limits that the manual states, by report key.
const LIMITS: [(&str, f64); 6] = [
    ("snapshot_pause_ms", 2_000.0),
    ("move_pause_ms", 5_000.0),
    ("upload_after_64k_changes_percent", 5.0),
    ("upload_after_8k_changes_percent", 5.0),
    ("backup_memory_growth_mib", 64.0),
    ("restore_memory_growth_mib", 64.0),
];

/// The binary.
#[derive(Clone, Debug, clap::Args)]
pub struct VolumeArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    pub kontiki: PathBuf,
}

/// Prints the figures, and fails if one is over its limit.
pub async fn run(args: &VolumeArgs) -> Result<()> {
    let program = args.kontiki.canonicalize();
    let program = program.with_context(|| format!("cannot find {}", args.kontiki.display()))?;
    let work = move || Stage::start(&program, 1, Disks::Shared)?.run(measure);
    let report = tokio::task::spawn_blocking(work).await??;
    report.print()?;
    for (key, limit) in LIMITS {
        let value = report.json()[key].as_f64().context(key)?;
        ensure!(value < limit, "{key} is {value}, and has to be under {limit}");
    }
    Ok(())
}

fn measure(stage: &Stage) -> Result<Report> {
    let mut report = Report::new("volumes");
    stage.define_snapshots()?;
    let small = back_up_and_restore(&Database::create(stage, "small", SMALL)?)?;
    stage.kontiki("delete namespace small")?;
    let database = Database::create(stage, "large", LARGE)?;
    let large = back_up_and_restore(&database)?;
    for ((name, small), large) in ["backup", "restore"].into_iter().zip(small).zip(large) {
        report.add_ms(name, large.time);
        report.add(&format!("{name}_server_memory"), large.server, "MiB");
        report.add(&format!("{name}_node_memory"), large.node, "MiB");
        let growth = (large.server - small.server).max(large.node - small.node);
        report.add(&format!("{name}_memory_growth"), growth, "MiB");
    }
    for pages in [8, 1] {
        let key = format!("upload_after_{}k_changes", pages * 8);
        report.add(&key, upload_after_changes(&database, pages)?, "percent");
    }
    let ((), pause) = database.under_writes(|| {
        database.begin_snapshot("one")?;
        database.await_snapshot("one")
    })?;
    report.add_ms("snapshot_pause", pause);
    let line = format!("volume move {} {} -n large", database.claim(), database.other_node()?);
    let (moved, pause) = database.under_writes(|| cost(stage, &line))?;
    report.add_ms("move", moved.time);
    report.add_ms("move_pause", pause);
    database.verify(database.acknowledged())?;
    Ok(report)
}

fn back_up_and_restore(database: &Database<'_>) -> Result<[Cost; 2]> {
    let stage = database.stage;
    let namespace = database.namespace;
    let node = database.other_node()?;
    let backup = cost(stage, "backup now")?;
    let line = format!("restore latest --namespace {namespace} --to copy --node {node}");
    let restore = cost(stage, &line)?;
    database.restored_in("copy").verify(0)?;
    stage.kontiki("delete namespace copy")?;
    Ok([backup, restore])
}

/// Changes 1 % of the pages, in evenly spread runs of `pages` pages, and takes a backup. Returns
/// the uploaded bytes as a percentage of the data. The upload includes PostgreSQL's WAL for the
/// changes.
fn upload_after_changes(database: &Database<'_>, pages: u32) -> Result<f64> {
    database.query(&format!("SELECT id FROM ballast WHERE id / {pages} % 100 = 0 FOR UPDATE"))?;
    database.query("CHECKPOINT")?;
    let before = database.stage.bucket.bytes("PUT");
    database.stage.back_up()?;
    let uploaded = database.stage.bucket.bytes("PUT") - before;
    ensure!(uploaded > 0, "the backup uploaded nothing");
    Ok(100.0 * uploaded as f64 / MIB / LARGE as f64)
}

/// The duration of a command, and the peak memory of a server and of a node in MiB.
struct Cost {
    time: Duration,
    server: f64,
    node: f64,
}

/// The clean-up after a backup outlasts the command. Its memory counts for that command, so that it
/// cannot add to the next one's by chance.
fn cost(stage: &Stage, line: &str) -> Result<Cost> {
    thread::scope(|scope| {
        let started = Instant::now();
        let command = scope.spawn(move || stage.kontiki(line).map(|_| started.elapsed()));
        let mut server = 0.0_f64;
        let mut node = 0.0_f64;
        let mut last_work = started;
        while !command.is_finished() || last_work.elapsed() < QUIET {
            ensure!(started.elapsed() < WORK_MAX, "{CHILD} still runs on s1 after `{line}`");
            server = server.max(memory(stage, "s1")?);
            node = node.max(memory(stage, "w1")?).max(memory(stage, "w2")?);
            if !command.is_finished() || !stage.processes("s1", &[CHILD])?.is_empty() {
                last_work = Instant::now();
            }
            thread::sleep(Duration::from_millis(50));
        }
        let time = command.join().expect("commands do not panic")?;
        Ok(Cost { time, server, node })
    })
}

/// Returns the anonymous memory, in MiB, of a host's service and its `volume-repository` child
/// processes.
fn memory(stage: &Stage, host: &str) -> Result<f64> {
    let processes = stage.processes(host, &["server", "agent", CHILD])?;
    let states = processes.iter().filter_map(|path| fs::read_to_string(path.join("status")).ok());
    Ok(states.map(|status| process::bytes(&status, "RssAnon:")).sum::<u64>() as f64 / MIB)
}
