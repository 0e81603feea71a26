//! One pass over the claims of a backup that are not saved yet, followed by retention and checks.

use anyhow::{Context, Result};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::Object;
use kontiki_client::{ListOptions, ObjectKey, Patch};
use kontiki_json::json;
use kontiki_transfer::state::{self, Catalog, Entry, LAST_BACKUP, SOURCE, Source};
use kontiki_volumes::{objects, progress::Publisher};
use tokio::sync::{Mutex, Semaphore};

use super::{check, plan, save, worker::Worker};
use crate::{
    runs::RunResult,
    server::{catalog, claims, metrics, name::Name, retention},
};

const VOLUMES_AT_ONCE: usize = 2;
const HELD: &str = "its volume is being filled or moved";

struct Pass<'a> {
    worker: &'a Worker,
    name: Name,
    catalog: Mutex<Catalog>,
    slots: Semaphore,
}

pub(super) async fn run(worker: &Worker, name: Name) -> Result<RunResult> {
    let Some(found) = open_catalog(worker, name).await? else {
        return Ok(RunResult { volumes: Some(0), ..RunResult::default() });
    };
    let pass = Pass {
        worker,
        name,
        catalog: Mutex::new(found.clone()),
        slots: Semaphore::new(VOLUMES_AT_ONCE),
    };
    let outcomes = join_all((0..found.claims.len()).map(|index| pass.attempt(index))).await;
    let mut failures: Vec<String> = outcomes.into_iter().flatten().collect();
    let mut current = Catalog { complete: true, ..pass.catalog.into_inner() };
    failures.extend(Box::pin(check::due(worker, &mut current)).await);
    if current != found {
        catalog::write(&worker.destination, name, &current).await?;
    }
    if !found.complete
        && let Err(error) = Box::pin(remove_expired(worker, name)).await
    {
        metrics::VOLUME_FAILURES.inc();
        tracing::warn!("cannot delete old backups of volumes: {error:#}");
    }
    let saved = current.claims.iter().filter(|entry| entry.error.is_none()).count();
    Ok(RunResult { backup: None, volumes: Some(saved), failures })
}

/// Whether the cluster has volumes, and no pass has begun for this backup.
pub(super) async fn lacks_volumes(worker: &Worker, name: Name) -> bool {
    !worker.cx.volumes.list().is_empty()
        && matches!(catalog::read(&worker.destination, name).await, Ok(None))
}

/// Reads the catalog of a backup, or begins it. A cluster that never had a volume gets none.
async fn open_catalog(worker: &Worker, name: Name) -> Result<Option<Catalog>> {
    let (destination, client) = (&worker.destination, &worker.cx.client);
    let names = catalog::list(destination).await?;
    let newest = names.into_iter().filter(|one| one.cluster == name.cluster && *one <= name).max();
    let mut previous = Vec::new();
    if let Some(newest) = newest {
        let found = catalog::read(destination, newest).await.with_context(|| {
            format!("cannot read the catalog of {newest}; delete it if it is damaged")
        })?;
        let found = found.with_context(|| format!("the catalog of {newest} has disappeared"))?;
        if newest == name {
            return Ok(Some(found));
        }
        previous = found.claims;
    }
    let all = client.list::<PersistentVolumeClaim>(&ListOptions::default()).await?.items;
    let volumes = client.list::<PersistentVolume>(&claims::local_volumes()).await?.items;
    let entries = plan::entries(&previous, &all, &volumes);
    if entries.is_empty() && newest.is_none() {
        return Ok(None);
    }
    let new = Catalog { format: Catalog::FORMAT, complete: false, claims: entries };
    catalog::write(destination, name, &new).await?;
    Ok(Some(new))
}

async fn remove_expired(worker: &Worker, newest: Name) -> Result<()> {
    let mut pinned = Vec::new();
    for volume in worker.cx.client.list::<PersistentVolume>(&claims::local_volumes()).await?.items {
        if let Some(Source::Backup(saved)) = objects::stored(&volume, SOURCE) {
            pinned.push(saved);
        }
    }
    retention::apply(&worker.destination, newest, &worker.passphrase()?, &pinned).await
}

impl Pass<'_> {
    /// Returns the failure, if there is one.
    async fn attempt(&self, index: usize) -> Option<String> {
        let _slot = self.slots.acquire().await;
        let entry = self.catalog.lock().await.claims[index].clone();
        entry.error.as_ref()?;
        let saved = match Box::pin(self.volume_of(&entry)).await.transpose()? {
            Ok(volume) if is_held(&volume) => Err(HELD.to_owned()),
            Ok(volume) => Box::pin(self.save(index, &entry, &volume)).await,
            Err(error) => Err(plan::message(&error)),
        };
        let message = saved.err()?;
        // A claim that was deleted or moved meanwhile is no reason for an alert.
        let now = Box::pin(self.volume_of(&entry)).await.transpose()?;
        if message != HELD && !now.is_ok_and(|volume| is_held(&volume)) {
            Box::pin(self.worker.alert(&entry, "BackupFailed", &message)).await;
        }
        let failure = format!("{}/{}: {message}", entry.namespace, entry.claim);
        self.catalog.lock().await.claims[index].error = Some(message);
        Some(failure)
    }

    /// `None` if the claim needs no backup any more.
    async fn volume_of(&self, entry: &Entry) -> Result<Option<Box<PersistentVolume>>> {
        let client = &self.worker.cx.client;
        let claim = client.find::<PersistentVolumeClaim>(&entry.namespace, &entry.claim).await?;
        let Some(claim) = claim else { return Ok(None) };
        let Some(name) = claims::wanted_volume(&claim) else { return Ok(None) };
        let volume = client.get::<PersistentVolume>("", name).await?;
        Ok(claims::has_data_of(&volume, &claim).then(|| Box::new(volume)))
    }

    async fn save(
        &self,
        index: usize,
        entry: &Entry,
        volume: &PersistentVolume,
    ) -> Result<(), String> {
        let publisher = Publisher::new(&self.worker.cx, volume.name(), "backup");
        let report = |progress| publisher.report(progress);
        let saved = Box::pin(save::run(self.worker, self.name, entry, volume, &report)).await;
        let recorded = match saved {
            Ok(new) => self.record(index, new, volume).await,
            Err(error) => Err(error),
        };
        let outcome = recorded.map_err(|error| plan::message(&error));
        publisher.finish(outcome.clone().err()).await;
        outcome
    }

    /// The catalog comes first: a volume never names a backup that a restore would not find.
    async fn record(&self, index: usize, entry: Entry, volume: &PersistentVolume) -> Result<()> {
        let saved = serde_json::to_string(&entry.saved)?;
        let mut current = self.catalog.lock().await;
        current.claims[index] = entry;
        catalog::write(&self.worker.destination, self.name, &current).await?;
        drop(current);
        let patch = json!({"metadata": {"uid": volume.uid(), "annotations": {LAST_BACKUP: saved}}});
        let key = ObjectKey::from_object(volume);
        self.worker.cx.client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await?;
        Ok(())
    }
}

fn is_held(volume: &PersistentVolume) -> bool {
    state::is_held(volume.metadata.annotations.as_ref())
}
