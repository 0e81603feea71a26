//! Checks repositories. A damaged repository gets no further backups, because they would rely on
//! its data.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kontiki_base::digest::sha256_hex;
use kontiki_repository::{Damaged, Objects, Reading, Repository};
use kontiki_transfer::state::Entry;
use kontiki_volumes::progress::Publisher;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{plan, worker::Worker};
use crate::{
    runs::RunResult,
    server::{catalog, inventory::Inventory},
};

const REASON: &str = "BackupCheckFailed";
/// A larger file is no key, and is not read. A key has about 500 bytes.
const KEY_BYTES_MAX: u64 = 64 << 10;

/// Damage that restores have found and the leader has not handled yet, by repository.
#[derive(Default)]
pub(crate) struct DamageReports {
    reports: Mutex<BTreeMap<String, anyhow::Error>>,
    added: Notify,
}

impl DamageReports {
    pub(crate) fn add(&self, path: &str, damage: anyhow::Error) {
        self.reports.lock().insert(path.to_owned(), damage);
        self.added.notify_one();
    }

    pub(super) async fn follow(&self, worker: &Worker) {
        let _ = worker.ledger.new_backups().wait_for(Option::is_some).await;
        loop {
            let reports = std::mem::take(&mut *self.reports.lock());
            for (path, damage) in reports {
                if let Some(entry) = continuing(worker, &path) {
                    let _ = Box::pin(react(worker, &entry, &path, Err(damage))).await;
                }
            }
            self.added.notified().await;
        }
    }
}

/// Returns the entry whose next backup would go into the repository `path`. Entries of volumes that
/// were only restored from it do not count.
fn continuing(worker: &Worker, path: &str) -> Option<Entry> {
    let current = worker.ledger.current()?;
    current.catalog.claims.iter().find(|entry| is_continued(entry, path)).cloned()
}

/// Checks every snapshot that a catalog of this cluster's line names.
pub(super) async fn all(worker: &Worker, reading: Reading) -> Result<RunResult> {
    let _turn = worker.maintenance.lock().await;
    let line = worker.contents.line().await?;
    let mut repositories = BTreeMap::<String, (Entry, BTreeSet<String>)>::new();
    // The repositories that have the last backup of a claim.
    let mut newest = None;
    let inventory = Inventory::read(&worker.destination.impatient()).await?;
    for name in inventory.catalogs.iter().copied().rev().filter(|name| line.contains(name)) {
        let Some(catalog) = catalog::read(&worker.destination, name).await? else { continue };
        let last_backups = catalog.claims.iter().flat_map(|entry| entry.saved.clone());
        newest
            .get_or_insert_with(|| BTreeSet::from_iter(last_backups.map(|saved| saved.repository)));
        for entry in catalog.entries() {
            let Some(saved) = &entry.saved else { continue };
            let known = repositories.entry(saved.repository.clone());
            let (_, snapshots) = known.or_insert_with(|| (entry.clone(), BTreeSet::new()));
            snapshots.insert(saved.snapshot.clone());
        }
    }
    let mut result = RunResult::default();
    for name in inventory.lost_catalogs().filter(|name| line.contains(name)) {
        result.failures.push(catalog::Lost(name).to_string());
    }
    let mut sound = 0;
    for (path, (entry, snapshots)) in repositories {
        let entry = continuing(worker, &path).unwrap_or(entry);
        let claim = format!("{}/{}", entry.namespace, entry.claim);
        let opened = open(worker, &path).await;
        let is_replaced = newest.as_ref().is_some_and(|newest| !newest.contains(&path));
        if is_replaced && opened.as_ref().is_err_and(|error| error.is::<OtherPassphrase>()) {
            result.skipped.push(format!("{claim}: {path} has another passphrase"));
            continue;
        }
        let snapshots = Vec::from_iter(snapshots);
        match Box::pin(check_repository(worker, &entry, &path, opened, &snapshots, reading)).await {
            Ok(()) => sound += 1,
            Err(error) => result.failures.push(format!("{claim}: {}", plan::message(&error))),
        }
    }
    Ok(RunResult { volumes: Some(sound), ..result })
}

async fn check_repository(
    worker: &Worker,
    entry: &Entry,
    path: &str,
    opened: Result<Repository>,
    snapshots: &[String],
    reading: Reading,
) -> Result<()> {
    let publisher = Publisher::new(&worker.cx, &entry.volume, "check");
    let report = |progress| publisher.report(progress);
    let outcome = Box::pin(async { opened?.check(snapshots, reading, &report).await }).await;
    publisher.finish(None).await;
    Box::pin(react(worker, entry, path, outcome)).await?;
    if reading == Reading::All && worker.ledger.current().is_some() {
        let now = Timestamp::now();
        let note = |entry: &mut Entry| {
            if is_continued(entry, path) {
                entry.verification.completed = Some(now);
                entry.verification.parts = 0;
            }
        };
        worker.ledger.update(&entry.volume, note).await?;
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct OtherPassphrase;

impl fmt::Display for OtherPassphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it has another passphrase")
    }
}

impl std::error::Error for OtherPassphrase {}

pub(super) async fn open(worker: &Worker, path: &str) -> Result<Repository> {
    if let Some(repository) = worker.open(path).await? {
        return Ok(repository);
    }
    let config = worker.destination.get(&format!("{path}/config"), None).await?;
    ensure!(config.is_some(), "the repository {path} is missing");
    let files = Objects::list(&*worker.destination, &format!("{path}/keys/")).await?;
    // A key's name is its SHA-256 digest, which tells damage from another passphrase.
    let mut has_intact_key = false;
    for (file, _) in files.iter().filter(|(_, bytes)| (1..=KEY_BYTES_MAX).contains(bytes)) {
        let key = worker.destination.get(file, None).await?;
        has_intact_key |= key.is_some_and(|key| file.ends_with(&sha256_hex(key)));
    }
    ensure!(has_intact_key, Damaged::new(path, "it has lost its key"));
    Err(OtherPassphrase).with_context(|| format!("cannot open {path}"))
}

/// Whether the next backup of the entry would go into this repository.
pub(super) fn is_continued(entry: &Entry, path: &str) -> bool {
    entry.checked.is_some() && entry.saved.as_ref().is_some_and(|saved| saved.repository == path)
}

/// Reports a failed check and returns its error. A damaged repository is retired. If it was still
/// receiving backups, a new backup is taken at once, because the volume may have no intact backup
/// left.
pub(super) async fn react(
    worker: &Worker,
    entry: &Entry,
    path: &str,
    outcome: Result<()>,
) -> Result<()> {
    let Err(error) = outcome else { return Ok(()) };
    if !error.is::<Damaged>() {
        Box::pin(worker.alert(entry, REASON, &plan::message(&error))).await;
        return Err(error);
    }
    let owner = continuing(worker, path);
    let replace = async {
        Box::pin(give_up(worker, owner.as_ref().unwrap_or(entry), path, &error)).await?;
        if owner.is_some() {
            worker.scheduler.take_extra().await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = Box::pin(replace).await {
        tracing::warn!("cannot replace the damaged repository {path}: {error:#}");
    }
    Err(error)
}

/// Marks a repository as damaged and raises an alert. Later backups go to a new repository.
pub(super) async fn give_up(
    worker: &Worker,
    entry: &Entry,
    path: &str,
    damage: &anyhow::Error,
) -> Result<()> {
    worker.repositories.mark_damaged(path);
    let message = format!("{}; further backups go to another one", plan::message(damage));
    Box::pin(worker.alert(entry, REASON, &message)).await;
    if worker.ledger.current().is_none() {
        return Ok(());
    }
    let mark = |entry: &mut Entry| {
        entry.unfinished.take_if(|unfinished| unfinished == path);
        // The entry keeps its restic snapshot, which may still be intact and is the only copy from
        // that time.
        if is_continued(entry, path) {
            entry.checked = None;
            entry.verification.completed = None;
        }
    };
    worker.ledger.update(&entry.volume, mark).await
}
