//! Takes a backup when one is due, while this server leads.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use jiff::Timestamp;
use kontiki_base::{
    CancellationToken,
    backoff::{Backoff, retry},
    tasks::{TaskKind, Tasks},
};
use kontiki_raft::Store;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{
    abandoned,
    contents::BackupSource,
    destination::{Destination, Upload},
    directory::mount,
    expiry::Expiry,
    inventory::extra_key,
    metrics::{self, FAILURES},
    name::{Name, Stored},
    plan,
    reader::fetch::{self, Corrupt},
    record,
    record::Record,
};
use crate::encrypted_state::Locked;

/// The retry delays after failures, capped by the backup interval.
const RETRY_FIRST: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// The timeout of a backup, which limits how long its checkpoint occupies the store's disk.
const BACKUP_MAX: Duration = Duration::from_secs(3_600);
/// How long a cancelled backup may take to remove what it has written. Shutdown waits for it.
const CLEANUP_MAX: Duration = Duration::from_secs(3);
/// The longest single sleep. It is short because the system clock may jump or the machine may be
/// suspended.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The scheduler of one server.
pub(super) struct Scheduler {
    store: Store,
    server: String,
    interval: Duration,
    expiry: Expiry,
    contents: Arc<BackupSource>,
    destination: Arc<Destination>,
    /// The store's record, or this server's last success if that could not be recorded.
    last: Arc<Mutex<Option<Record>>>,
    /// Serializes writes, because each write removes the partial files of other writes.
    writing: tokio::sync::Mutex<()>,
}

/// A backup that is at the destination.
pub(super) struct CompletedBackup {
    pub(super) name: Name,
    /// The reason why the backup could not be read back.
    pub(super) unverified: Option<String>,
}

/// Why a backup is taken.
#[derive(Clone, Copy, PartialEq)]
enum Occasion {
    Schedule,
    Order,
    Extra,
}

impl Scheduler {
    pub(super) fn new(
        server: String,
        interval: Duration,
        contents: Arc<BackupSource>,
        expiry: Expiry,
    ) -> Scheduler {
        Scheduler {
            store: expiry.store.clone(),
            destination: expiry.destination.clone(),
            server,
            interval,
            contents,
            expiry,
            last: Arc::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>, tasks: Tasks) {
        let shutdown = tasks.shutdown();
        if shutdown.run_until_cancelled(self.store.ready()).await.is_none() {
            return;
        }
        // The record is read first, so that the metrics never report a missing backup after a
        // restart.
        if let Ok((record, _)) = record::read(&self.store).await {
            *self.last.lock() = record;
        }
        metrics::register(&self.last, self.interval);
        tasks.spawn_permanent("record of backups", self.clone(), |scheduler, _| async move {
            let remember = |record| *scheduler.last.lock() = record;
            tokio::select! { biased;
                () = record::follow(&scheduler.store, remember) => {}
                () = scheduler.remember_mount() => {}
            }
        });
        let lead = |_, term: Tasks| {
            // The schedule runs as a task, which is awaited at the end of the term, so that a
            // cancelled backup can clean up.
            let schedule = self.clone().take_when_due(term.clone(), shutdown.clone());
            term.spawn_infallible(TaskKind::part("backup schedule"), schedule);
            std::future::pending()
        };
        tasks.each_term("scheduled backups", self.store.fence(), lead).await;
    }

    /// Records the folder's mount point, which a follower must know before it first leads. Never
    /// returns.
    async fn remember_mount(&self) {
        if matches!(*self.destination, Destination::Directory(_))
            && let Ok(stored) = self.destination.list().await
        {
            // The next backup reports a failure.
            let _ = mount::require(&self.store, &self.server, &self.destination, &stored).await;
        }
        std::future::pending().await
    }

    /// Takes a backup outside the schedule. Dropping the future cancels the backup.
    pub(super) async fn take_now(&self) -> Result<CompletedBackup> {
        self.take_unscheduled(Occasion::Order).await
    }

    /// Takes an extra backup after a repository was found damaged, or a volume was filled. It makes
    /// no regular backup expire, because the older backups are needed most after damage.
    pub(super) async fn take_extra(&self) -> Result<CompletedBackup> {
        self.take_unscheduled(Occasion::Extra).await
    }

    async fn take_unscheduled(&self, occasion: Occasion) -> Result<CompletedBackup> {
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let taken = timeout(BACKUP_MAX, Box::pin(self.take(occasion, &cancel))).await;
        taken.with_context(|| format!("the backup did not end within {BACKUP_MAX:?}"))?
    }

    async fn take_when_due(self: Arc<Self>, term: Tasks, shutdown: CancellationToken) {
        let term_over = term.shutdown();
        let interval = self.interval;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX.min(interval));
        term_over.run_until_cancelled(Box::pin(self.look_for_set_back(&term))).await;
        while term_over.run_until_cancelled(self.until_due()).await.is_some() {
            let Err(error) = self.take_while_leading(&term_over, &shutdown).await else {
                backoff.reset();
                continue;
            };
            let pause = backoff.next_exact_delay();
            FAILURES.inc();
            let to = &self.destination;
            tracing::error!("backup to {to} failed, next attempt in {pause:?}: {error:#}");
            term_over.run_until_cancelled(sleep(pause)).await;
        }
    }

    /// Writes this term's baseline, and records the abandoned backups if the destination answers.
    async fn look_for_set_back(&self, term: &Tasks) {
        if abandoned::add_baseline(&self.store).await.is_err() {
            // Backups do not wait for the retries, because a store that accepts no writes needs them.
            let store = self.store.clone();
            let term_over = term.shutdown();
            term.spawn_infallible(TaskKind::logged("baseline of backups"), async move {
                let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
                let add = retry(backoff, "record the store's revision", || {
                    abandoned::add_baseline(&store)
                });
                term_over.run_until_cancelled(Box::pin(add)).await;
            });
        }
        let has_backups = self.last.lock().is_some();
        if has_backups && let Ok(stored) = self.destination.impatient().list().await {
            // The next backup reports both a finding and a failure.
            let _ = abandoned::find(&self.store, &stored).await;
        }
    }

    /// Waits until a backup is due.
    async fn until_due(&self) {
        loop {
            // The record is read from the store, because a new leader's cached copy may lag behind.
            let recorded = record::read(&self.store).await.ok().and_then(|(record, _)| record);
            let known = self.last.lock().clone();
            let now = Timestamp::now();
            let interval = self.interval;
            let wait =
                |last: Option<Record>| plan::wait(last.map(|record| record.time()), now, interval);
            match wait(recorded).max(wait(known)) {
                Duration::ZERO => return,
                wait => sleep(wait.min(SLEEP_MAX)).await,
            }
        }
    }

    /// Takes a backup. Cancelling it because leadership was lost is not a failure.
    async fn take_while_leading(
        &self,
        term_over: &CancellationToken,
        shutdown: &CancellationToken,
    ) -> Result<()> {
        let cancel = CancellationToken::new();
        let mut taking = Box::pin(self.take(Occasion::Schedule, &cancel));
        let outcome = tokio::select! { biased;
            () = shutdown.cancelled() => Ok("the server stops"),
            () = term_over.cancelled() => Ok("this server no longer leads"),
            () = sleep(BACKUP_MAX) => Err(anyhow!("it did not end within {BACKUP_MAX:?}")),
            taken = &mut taking => return taken.map(drop),
        };
        cancel.cancel();
        if !matches!(timeout(CLEANUP_MAX, taking).await, Ok(Ok(_))) {
            let why = outcome?;
            tracing::info!("backup to {} given up: {why}", self.destination);
        }
        Ok(())
    }

    /// Takes a backup. A scheduled run instead adopts an existing backup from the last interval, if
    /// the destination has one.
    async fn take(
        &self,
        occasion: Occasion,
        cancel: &CancellationToken,
    ) -> Result<CompletedBackup> {
        let _writing = self.writing.lock().await;
        // Two backups must not share a second, because users select backups by their time.
        let last_second = self.last.lock().as_ref().map(|record| record.backup.time);
        if last_second == Some(Timestamp::now().as_second()) {
            sleep(Duration::from_secs(1)).await;
        }
        let began = Instant::now();
        let to = &self.destination;
        let passphrase = self.contents.passphrase()?;
        let stored = to.list().await?;
        self.store.read_index().await.context("the store has no quorum")?;
        mount::require(&self.store, &self.server, to, &stored).await?;
        abandoned::settle(&self.store, &stored).await?;
        if let Some(later) = abandoned::newest_own(&self.store, &stored).await? {
            bail!(
                "{later} had a later revision than the store, which was probably set back to an \
                 older disk; stop the server and run `kontiki recover`, so that it gets a line of \
                 backups of its own. If a copy of this cluster wrote that file, stop the copy and \
                 move its backups away instead"
            );
        }
        if self.is_new_destination(&stored) {
            self.contents.check_new_passphrase()?;
        }
        self.contents.line().await?.publish(to).await?;
        let encrypts_state = self.contents.encrypts_state();
        let backup = self.contents.take(passphrase.clone()).await?;
        let upload = Upload::new(backup, passphrase.clone().filter(|_| encrypts_state)).await?;
        let new = upload.file;
        if occasion == Occasion::Extra {
            kontiki_repository::Objects::put(&**to, &extra_key(new.name), Bytes::new()).await?;
        }
        let recent = plan::recent(&stored, &new.name, self.interval);
        let adopted = match recent.filter(|_| occasion == Occasion::Schedule) {
            Some(recent) => self.adopt(recent, passphrase.clone()).await,
            None => None,
        };
        let (new, unverified) = if let Some(adopted) = adopted {
            drop(upload);
            adopted
        } else {
            abandoned::admit(&self.store, new.name).await?;
            to.write(upload, cancel).await?;
            tracing::info!(bytes = new.bytes, "backup {} written to {to}", new.name);
            (new, self.verify_own(new, passphrase).await?)
        };
        self.record(new, began.elapsed(), unverified.is_none()).await;
        self.expiry.apply(new.name).await;
        Ok(CompletedBackup { name: new.name, unverified })
    }

    /// Whether the cluster has never used this destination. If each server has its own folder, only
    /// the store's record shows earlier use.
    fn is_new_destination(&self, stored: &[Stored]) -> bool {
        let recorded = self.last.lock().as_ref().map(|record| record.destination.clone());
        recorded != Some(self.destination.to_string())
            && stored.iter().all(|backup| backup.name.cluster != self.store.cluster_id())
    }

    /// Reads a backup back. Write-only credentials are allowed, so a failed request is only
    /// reported and returned as text. An error means that the file is damaged or cannot be
    /// decrypted.
    async fn verify(&self, backup: Stored, passphrase: Option<String>) -> Result<Option<String>> {
        match fetch::read_back(&self.destination, backup, passphrase).await {
            Ok(_) => Ok(None),
            Err(error) if error.is::<Corrupt>() || error.is::<Locked>() => Err(error),
            Err(error) => {
                tracing::warn!("cannot read the backup {} back: {error:#}", backup.name);
                Ok(Some(format!("{error:#}")))
            }
        }
    }

    /// Verifies a backup that was just written with this passphrase, so decryption must succeed.
    async fn verify_own(
        &self,
        backup: Stored,
        passphrase: Option<String>,
    ) -> Result<Option<String>> {
        let error = match self.verify(backup, passphrase).await {
            Ok(unverified) => return Ok(unverified),
            Err(error) if error.is::<Locked>() => anyhow!("its first bytes are damaged"),
            Err(error) => error,
        };
        self.discard(backup).await;
        Err(error.context("the destination does not return what was written"))
    }

    /// Verifies the backup from an earlier attempt for reuse, and returns it with the result of
    /// `verify`. Returns `None` if it is unusable, and deletes it if it is corrupt.
    async fn adopt(
        &self,
        backup: Stored,
        passphrase: Option<String>,
    ) -> Option<(Stored, Option<String>)> {
        match self.verify(backup, passphrase).await {
            Ok(unverified) => {
                tracing::info!("backup {} is in {} already", backup.name, self.destination);
                Some((backup, unverified))
            }
            Err(error) => {
                tracing::warn!(
                    "backup {} cannot be read, so another is taken: {error:#}",
                    backup.name
                );
                // A backup that cannot be decrypted may be intact and use another server's
                // passphrase.
                if error.is::<Corrupt>() {
                    self.discard(backup).await;
                }
                None
            }
        }
    }

    /// Deletes a damaged backup, which would otherwise be `latest` and displace an intact backup.
    async fn discard(&self, backup: Stored) {
        if let Err(error) = self.destination.delete(backup.name).await {
            tracing::warn!("cannot delete the damaged backup {}: {error:#}", backup.name);
        }
    }

    async fn record(&self, backup: Stored, took: Duration, is_verified: bool) {
        let earlier = self.last.lock().as_ref().and_then(|record| record.verified);
        let record = Record {
            backup: backup.into(),
            server: self.server.clone(),
            destination: self.destination.to_string(),
            duration_seconds: took.as_secs_f64(),
            verified: if is_verified { Some(backup.name.time) } else { earlier },
        };
        *self.last.lock() = Some(record.clone());
        if let Err(error) = record.write(&self.store).await {
            tracing::warn!("cannot tell the other servers of backup {}: {error:#}", backup.name);
        }
    }
}
