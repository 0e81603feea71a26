//! Runs one loop per volume, which saves the volume whenever the newest backup lacks its data.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_base::backoff::Backoff;
use kontiki_client::ObjectKey;
use kontiki_transfer::{
    PauseTooLong,
    state::{self, Entry},
};
use kontiki_volumes::{
    objects::{data_node, image_size},
    progress::Publisher,
    workers,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};

use super::{admission::Admission, ledger::Current, plan, save, worker::Worker};
use crate::server::{claims, name::Name};

const RETRY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_mins(30));
/// The retry delay after a copy has failed because it would pause the application for too long.
const REST: Duration = Duration::from_hours(6);
/// The volume size above which a first upload counts as bulk. An upload that follows a long upload
/// also counts as bulk.
const BULK_BYTES: u64 = 1 << 30;
const BULK_TIME: Duration = Duration::from_mins(10);
/// The least time between extra backups for filled volumes, since each saves all volumes.
const EXTRA_PAUSE: Duration = Duration::from_mins(15);
const HELD: &str = "its volume is being filled or moved";

/// The last attempt to save a volume.
#[derive(Clone)]
struct Attempt {
    backup: Name,
    failure: Option<String>,
    took: Duration,
    retry: Option<Instant>,
    /// Whether `retry` also delays new backups of this volume, except user-requested ones.
    rests: bool,
}

pub(super) struct Saves<'a> {
    worker: &'a Worker,
    admission: Admission,
    attempts: watch::Sender<BTreeMap<String, Attempt>>,
    running: Mutex<BTreeSet<String>>,
    /// The backups that `kontiki backup now` waits for.
    ordered: watch::Sender<Vec<Name>>,
    /// When an extra backup was last taken for a volume that had been filled.
    last_extra: tokio::sync::Mutex<Option<Instant>>,
}

impl<'a> Saves<'a> {
    pub(super) fn new(worker: &'a Worker) -> Saves<'a> {
        Saves {
            worker,
            admission: Admission::new(),
            attempts: watch::Sender::default(),
            running: Mutex::default(),
            ordered: watch::Sender::default(),
            last_extra: tokio::sync::Mutex::default(),
        }
    }

    pub(super) async fn run(&self) {
        let changed = Notify::new();
        let mut new_backups = self.worker.ledger.new_backups();
        let notify = async {
            while new_backups.changed().await.is_ok() {
                changed.notify_one();
            }
        };
        let plan = || {
            // Running backups are never cancelled here, so that no hook is interrupted.
            let mut volumes = self.running.lock().clone();
            if let Some(current) = self.worker.ledger.current() {
                volumes.extend(current.catalog.claims.iter().map(|entry| entry.volume.clone()));
            }
            self.attempts.send_modify(|all| all.retain(|volume, _| volumes.contains(volume)));
            volumes.into_iter().map(|volume| (format!("back up {volume}"), volume)).collect()
        };
        tokio::join!(notify, workers::run(&changed, plan, |volume| self.keep_saved(volume)));
    }

    /// Saves the volumes for a backup that a user waits for. Returns the name of that backup, or of
    /// a later backup that superseded it, and the error for each claim that was not saved.
    pub(super) async fn complete(&self, backup: Name) -> Result<(Name, BTreeMap<String, String>)> {
        let opened = Box::pin(self.worker.ledger.open(backup)).await?;
        self.ordered.send_modify(|ordered| ordered.push(opened.name));
        let failures = self.settled(&opened).await;
        self.ordered.send_modify(|ordered| {
            let index = ordered.iter().position(|name| *name == opened.name);
            if let Some(index) = index {
                ordered.remove(index);
            }
        });
        Ok((opened.name, failures))
    }

    /// Waits until every volume that needs saving has had an attempt for this backup or a later
    /// one. Returns the failure messages by volume.
    pub(super) async fn settled(&self, backup: &Current) -> BTreeMap<String, String> {
        let mut failures = BTreeMap::new();
        let is_settled = |attempts: &BTreeMap<String, Attempt>| {
            // A success for a later backup does not help this one, so failures are kept.
            for (volume, attempt) in attempts.iter().filter(|(_, last)| last.backup >= backup.name)
            {
                failures.extend(attempt.failure.clone().map(|why| (volume.clone(), why)));
            }
            let current = self.worker.ledger.current();
            let mut unsaved = backup.catalog.claims.iter().filter(|entry| entry.error.is_some());
            unsaved.all(|entry| match attempts.get(&entry.volume) {
                Some(attempt) if attempt.backup >= backup.name => true,
                Some(attempt) if attempt.rests && !self.is_ordered_after(attempt) => true,
                _ => current.as_ref().is_none_or(|current| current.entry(&entry.volume).is_none()),
            })
        };
        let _ = self.attempts.subscribe().wait_for(is_settled).await;
        failures
    }

    fn is_ordered_after(&self, attempt: &Attempt) -> bool {
        self.ordered.borrow().iter().any(|ordered| *ordered > attempt.backup)
    }

    async fn keep_saved(&self, volume: String) -> Result<()> {
        let mut backoff = RETRY;
        let mut last = None;
        loop {
            self.until_due(&volume, last.as_ref()).await?;
            self.running.lock().insert(volume.clone());
            let attempt = Box::pin(self.attempt(&volume, last.as_ref(), &mut backoff)).await;
            self.running.lock().remove(&volume);
            if let Some(attempt) = attempt {
                self.attempts.send_modify(|all| drop(all.insert(volume.clone(), attempt.clone())));
                last = Some(attempt);
            }
        }
    }

    async fn until_due(&self, volume: &str, last: Option<&Attempt>) -> Result<()> {
        let mut new_backups = self.worker.ledger.new_backups();
        let mut orders = self.ordered.subscribe();
        loop {
            let current = self.worker.ledger.current();
            let lacking = current
                .filter(|current| current.entry(volume).is_some_and(|entry| entry.error.is_some()));
            let mut retry = None;
            if let Some(current) = lacking {
                let Some(last) = last else { return Ok(()) };
                if current.name > last.backup && (!last.rests || self.is_ordered_after(last)) {
                    return Ok(());
                }
                retry = last.retry;
            }
            let timer = async {
                match retry {
                    Some(time) => sleep_until(time).await,
                    None => pending().await,
                }
            };
            tokio::select! { biased;
                changed = new_backups.changed() => changed?,
                changed = orders.changed() => changed?,
                () = timer => return Ok(()),
            }
        }
    }

    /// Tries to save a volume. Returns `None` if the volume left the catalog while waiting for a
    /// slot.
    async fn attempt(
        &self,
        volume: &str,
        last: Option<&Attempt>,
        backoff: &mut Backoff,
    ) -> Option<Attempt> {
        let ledger = &self.worker.ledger;
        let cached = self.worker.cx.volumes.get(&ObjectKey::new("", volume));
        let node = cached.as_deref().and_then(data_node).unwrap_or_default();
        let size = cached.as_deref().map_or(0, image_size);
        let is_first = {
            let current = ledger.current()?;
            let entry = current.entry(volume)?;
            entry.unfinished.is_some() || plan::reusable(entry, current.name, size).is_none()
        };
        let is_bulk =
            (is_first && size > BULK_BYTES) || last.is_some_and(|last| last.took > BULK_TIME);
        let work = async {
            let began = Instant::now();
            let current = ledger.current()?;
            let outcome = Box::pin(self.save(current.name, current.entry(volume)?)).await;
            Some((current.name, began.elapsed(), outcome.err()))
        };
        let (backup, took, error) = Box::pin(self.admission.run(node, is_bulk, work)).await?;
        if last.is_none_or(|last| last.backup != backup) {
            backoff.reset();
        }
        let rests = error.as_ref().is_some_and(|error| PauseTooLong::is_cause_of(error.as_ref()));
        let pause = if rests { REST } else { backoff.next_exact_delay() };
        let retry = error.is_some().then(|| Instant::now() + pause);
        Some(Attempt { backup, failure: error.as_ref().map(plan::message), took, retry, rests })
    }

    async fn save(&self, backup: Name, entry: &Entry) -> Result<()> {
        let outcome = match Box::pin(self.volume_of(entry)).await {
            Ok(None) => return Ok(()),
            Ok(Some(volume)) if is_held(&volume) => bail!(HELD),
            Ok(Some(_)) if plan::was_being_filled(entry) => match Box::pin(self.supersede(backup))
                .await
            {
                Ok(()) => bail!("its volume was being filled, so the next backup gets its data"),
                failure => failure,
            },
            Ok(Some(volume)) => Box::pin(self.upload(backup, entry, &volume)).await,
            Err(error) => Err(error),
        };
        let Err(error) = outcome else { return Ok(()) };
        // A claim that was deleted or moved meanwhile is no reason for an alert.
        match Box::pin(self.volume_of(entry)).await {
            Ok(None) => return Ok(()),
            Ok(Some(volume)) if is_held(&volume) => {}
            _ => Box::pin(self.worker.alert(entry, "BackupFailed", &plan::message(&error))).await,
        }
        Err(error)
    }

    /// Takes an extra backup, unless `backup` already has a successor or the last one was too recent.
    async fn supersede(&self, backup: Name) -> Result<()> {
        let mut last_extra = self.last_extra.lock().await;
        let ledger = &self.worker.ledger;
        if ledger.current().is_some_and(|current| current.name == backup)
            && last_extra.is_none_or(|time| time.elapsed() >= EXTRA_PAUSE)
        {
            let extra = self.worker.scheduler.take_extra().await?;
            *last_extra = Some(Instant::now());
            Box::pin(ledger.open(extra.name)).await?;
        }
        Ok(())
    }

    async fn upload(&self, backup: Name, entry: &Entry, volume: &PersistentVolume) -> Result<()> {
        let publisher = Publisher::new(&self.worker.cx, &entry.volume, "backup");
        let report = |progress| publisher.report(progress);
        let attempted = self.attempts.borrow().get(&entry.volume).map(|attempt| attempt.backup);
        let has_had_no_turn = |name: &Name| *name < backup && Some(*name) > attempted;
        let ordered = self.ordered.borrow().iter().copied().filter(has_had_no_turn).collect();
        let save =
            save::Save { worker: self.worker, backup, ordered, entry, volume, report: &report };
        let outcome = Box::pin(save.run()).await;
        publisher.finish(outcome.as_ref().err().map(plan::message)).await;
        outcome
    }

    /// Returns the entry's volume, or `None` if the claim no longer needs a backup of it.
    async fn volume_of(&self, entry: &Entry) -> Result<Option<Box<PersistentVolume>>> {
        let client = &self.worker.cx.client;
        let claim = client.find::<PersistentVolumeClaim>(&entry.namespace, &entry.claim).await?;
        let claim = claim.filter(|claim| claims::wanted_volume(claim) == Some(&entry.volume));
        let Some(claim) = claim else { return Ok(None) };
        let volume = client.get::<PersistentVolume>("", &entry.volume).await?;
        Ok(claims::has_data_of(&volume, &claim).then(|| Box::new(volume)))
    }
}

fn is_held(volume: &PersistentVolume) -> bool {
    state::is_held(volume.metadata.annotations.as_ref())
}
