//! Runs the orders of `kontiki backup` concurrently.

use std::future::pending;

use anyhow::{Context, Result, ensure};
use kontiki_base::backoff::retry;
use kontiki_repository::Reading;
use kontiki_volumes::workers;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{BACKOFF, check, plan, saves::Saves, worker::Worker};
use crate::{
    runs::{Job, Order, RunResult},
    server::{catalog, inventory::Inventory, name::Name, queue, record, state_check},
};

pub(super) async fn run(worker: &Worker, saves: &Saves<'_>) {
    let waiting = Mutex::new(Vec::new());
    let changed = Notify::new();
    let follow_once = || async {
        let (_, revision) = record::read(&worker.store).await?;
        let runs = queue::list(&worker.store).await?.into_iter();
        *waiting.lock() = runs.filter(|run| run.result.is_none()).map(|run| run.order).collect();
        changed.notify_one();
        record::changed(&worker.store, queue::KEY, revision).await
    };
    let follow = async {
        loop {
            retry(BACKOFF, "read the orders of backups", follow_once).await;
        }
    };
    let plan = || {
        let step = |order: &Order| (format!("finish the order {}", order.id), *order);
        waiting.lock().iter().map(step).collect()
    };
    tokio::join!(follow, workers::run(&changed, plan, |order| finish(worker, saves, order)));
}

async fn finish(worker: &Worker, saves: &Saves<'_>, order: Order) -> Result<()> {
    let outcome = match order.job {
        Job::Backup => Box::pin(back_up(worker, saves)).await,
        Job::Check => Box::pin(check::all(worker, Reading::Nothing)).await,
        Job::CheckData => Box::pin(check_data(worker)).await,
    };
    let result = outcome.unwrap_or_else(|error| RunResult {
        failures: vec![plan::message(&error)],
        ..RunResult::default()
    });
    let record = || queue::finish(&worker.store, order, result.clone());
    retry(BACKOFF, "record the result of a backup", record).await;
    // Returning could start the order again, so this waits to be cancelled.
    pending().await
}

async fn check_data(worker: &Worker) -> Result<RunResult> {
    let mut result = check::all(worker, Reading::All).await?;
    state_check::check_all(&worker.destination, &worker.contents, &mut result).await?;
    Ok(result)
}

async fn back_up(worker: &Worker, saves: &Saves<'_>) -> Result<RunResult> {
    let taken = worker.scheduler.take_now().await?;
    let mut name = taken.name;
    let mut result = RunResult { unverified: taken.unverified, ..RunResult::default() };
    if worker.has_volumes {
        match Box::pin(add_volumes(worker, saves, name, &mut result)).await {
            Ok(completed) => name = completed,
            Err(error) => result.failures.push(plan::message(&error)),
        }
    }
    Ok(RunResult { backup: Some(name.time), name: Some(name.to_string()), ..result })
}

/// Waits until a backup's volumes are saved, and adds the count and the failures to `result`.
/// Returns the name of the backup that has the volumes.
async fn add_volumes(
    worker: &Worker,
    saves: &Saves<'_>,
    backup: Name,
    result: &mut RunResult,
) -> Result<Name> {
    let (name, failures) = saves.complete(backup).await?;
    let inventory = Inventory::read(&worker.destination).await?;
    ensure!(
        inventory.has_backup(name),
        "it has expired while its volumes were saved; raise --backup-retention"
    );
    let mut entries = Vec::new();
    if inventory.catalogs.contains(&name) {
        let catalog = catalog::read(&worker.destination, name).await?;
        entries = catalog.context("its catalog has disappeared")?.claims;
    }
    result.volumes = Some(entries.iter().filter(|entry| entry.error.is_none()).count());
    // An unsaved entry without a failure belongs to a claim that has since been deleted.
    for entry in entries.iter().filter(|entry| entry.error.is_some()) {
        let filling = entry.error.as_ref().filter(|_| plan::was_being_filled(entry));
        if let Some(failure) = failures.get(&entry.volume).or(filling) {
            result.failures.push(format!("{}/{}: {failure}", entry.namespace, entry.claim));
        }
    }
    Ok(name)
}
