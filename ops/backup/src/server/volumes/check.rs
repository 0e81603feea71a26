//! Checks of repositories. One that is damaged is not continued: later backups would rely on its data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use jiff::Timestamp;
use kontiki_repository::{Damaged, Reading, Repository};
use kontiki_transfer::state::{Catalog, Entry};
use kontiki_volumes::progress::Publisher;

use super::{plan, worker::Worker};
use crate::{
    runs::RunResult,
    server::{catalog, inventory::Inventory},
};

const REASON: &str = "BackupCheckFailed";

/// Checks every snapshot that a catalog of this cluster's line names.
pub(super) async fn all(worker: &Worker, reading: Reading) -> Result<RunResult> {
    let _turn = worker.maintenance.lock().await;
    let line = worker.contents.line().await?;
    let mut repositories = BTreeMap::<String, (Entry, BTreeSet<String>)>::new();
    let catalogs = Inventory::read(&worker.destination).await?.catalogs;
    for name in catalogs.into_iter().rev().filter(|name| line.contains(name)) {
        for entry in
            catalog::read(&worker.destination, name).await?.iter().flat_map(Catalog::entries)
        {
            let Some(saved) = &entry.saved else { continue };
            let known = repositories.entry(saved.repository.clone());
            known
                .or_insert_with(|| (entry.clone(), BTreeSet::new()))
                .1
                .insert(saved.snapshot.clone());
        }
    }
    let mut result = RunResult::default();
    for (path, (entry, snapshots)) in &repositories {
        let snapshots = Vec::from_iter(snapshots.iter().cloned());
        if let Err(error) = Box::pin(one(worker, entry, path, &snapshots, reading)).await {
            let failure = format!("{}/{}: {}", entry.namespace, entry.claim, plan::message(&error));
            result.failures.push(failure);
        }
    }
    Ok(RunResult { volumes: Some(repositories.len() - result.failures.len()), ..result })
}

async fn one(
    worker: &Worker,
    entry: &Entry,
    path: &str,
    snapshots: &[String],
    reading: Reading,
) -> Result<()> {
    let publisher = Publisher::new(&worker.cx, &entry.volume, "check");
    let report = |progress| publisher.report(progress);
    let check = async { open(worker, path).await?.check(snapshots, reading, &report).await };
    let outcome = Box::pin(check).await;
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

pub(super) async fn open(worker: &Worker, path: &str) -> Result<Repository> {
    let repository = worker.open(path).await?;
    repository.with_context(|| format!("{path} is missing, or has another passphrase"))
}

/// Whether the next backup of the entry would go into this repository.
pub(super) fn is_continued(entry: &Entry, path: &str) -> bool {
    entry.checked.is_some() && entry.saved.as_ref().is_some_and(|saved| saved.repository == path)
}

/// Reports the failure of a check and passes it on. After proven damage a new backup is taken at once,
/// because the volume may have no sound one left.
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
    let current = worker.ledger.current();
    let was_continued = current.is_some_and(|current| {
        current.entry(&entry.volume).is_some_and(|entry| is_continued(entry, path))
    });
    let replace = async {
        Box::pin(give_up(worker, entry, path, &error)).await?;
        if was_continued {
            worker.scheduler.take_now().await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = Box::pin(replace).await {
        tracing::warn!("cannot replace the damaged repository {path}: {error:#}");
    }
    Err(error)
}

/// Makes sure that no further backup goes into a damaged repository.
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
        // The entry keeps its snapshot, which may be intact, and the only one of its time.
        if is_continued(entry, path) {
            entry.checked = None;
            entry.verification.completed = None;
        }
    };
    worker.ledger.update(&entry.volume, mark).await
}
