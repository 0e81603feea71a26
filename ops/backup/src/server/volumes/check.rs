//! Checks of repositories. One that is damaged is not continued: later backups would rely on its data.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use jiff::Timestamp;
use kontiki_raft::Store;
use kontiki_repository::Damaged;
use kontiki_transfer::{
    Report,
    state::{Catalog, Entry},
};
use kontiki_volumes::progress::Publisher;

use super::{plan, worker::Worker};
use crate::{runs::RunResult, server::catalog};

/// The weekly checks. Returns the failures.
pub(super) async fn due(worker: &Worker, catalog: &mut Catalog) -> Vec<String> {
    let mut failures = Vec::new();
    for entry in &mut catalog.claims {
        if plan::is_check_due(entry, Timestamp::now()) {
            failures.extend(check(worker, entry, false).await);
        }
    }
    failures
}

/// Checks every repository that a catalog of this cluster names.
pub(super) async fn all(worker: &Worker, store: &Store, read_data: bool) -> Result<RunResult> {
    let mut names = catalog::list(&worker.destination).await?;
    names.retain(|name| name.cluster == store.cluster_id());
    let current = names.iter().copied().rfind(|name| name.generation == store.generation());
    // The results are recorded in the current catalog, so it comes first.
    names.sort_by_key(|name| Some(*name) != current);
    let (mut seen, mut failures) = (BTreeSet::new(), Vec::new());
    for name in names {
        let Some(mut found) = catalog::read(&worker.destination, name).await? else { continue };
        for entry in &mut found.claims {
            if entry.saved.as_ref().is_some_and(|saved| seen.insert(saved.repository.clone())) {
                failures.extend(check(worker, entry, read_data).await);
            }
        }
        if Some(name) == current {
            catalog::write(&worker.destination, name, &found).await?;
        }
    }
    Ok(RunResult { backup: None, volumes: Some(seen.len() - failures.len()), failures })
}

/// Notes the result in the entry, and returns a failure.
async fn check(worker: &Worker, entry: &mut Entry, read_data: bool) -> Option<String> {
    let path = entry.saved.as_ref()?.repository.clone();
    let publisher = Publisher::new(&worker.cx, &entry.volume, "check");
    let report = |progress| publisher.report(progress);
    let found = Box::pin(find_damage(worker, &path, read_data, &report)).await;
    publisher.finish(None).await;
    let message = match found {
        Ok(None) => {
            // A check of the structure does not clear what a check of the data has found.
            entry.checked = (read_data || entry.checked.is_some()).then(Timestamp::now);
            return None;
        }
        Ok(Some(damage)) => {
            // The entry keeps its snapshot, which may be intact, and the only one of its time.
            entry.checked = None;
            format!("{}; `kontiki backup now` begins a new repository", plan::message(&damage))
        }
        Err(error) => plan::message(&error.context(format!("cannot check {path}"))),
    };
    Box::pin(worker.alert(entry, "BackupCheckFailed", &message)).await;
    Some(format!("{}/{}: {message}", entry.namespace, entry.claim))
}

async fn find_damage(
    worker: &Worker,
    path: &str,
    read_data: bool,
    report: Report<'_>,
) -> Result<Option<anyhow::Error>> {
    let repository =
        worker.open(path).await?.context("it is missing, or has another passphrase")?;
    match repository.check(read_data, report).await {
        Err(error) if error.is::<Damaged>() => Ok(Some(error)),
        checked => checked.map(|()| None),
    }
}
