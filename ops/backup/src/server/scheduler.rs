//! Takes a backup when one is due, while this server leads.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow};
use jiff::Timestamp;
use kontiki_base::{CancellationToken, backoff::Backoff};
use kontiki_config::backups::Schedule;
use kontiki_raft::Store;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{
    contents::Contents,
    destination::Destination,
    metrics::{self, FAILURES},
    name::{Name, Stored},
    plan, record,
    record::Record,
};

/// Pauses after failures, unless the interval is shorter.
const RETRY_FIRST: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a backup may take. Its checkpoint keeps files on the store's disk meanwhile.
const BACKUP_MAX: Duration = Duration::from_secs(3_600);
/// How long a cancelled backup may take to remove what it has written. Shutdown waits for it.
const CLEANUP_MAX: Duration = Duration::from_secs(3);
/// The longest sleep: the system clock may be set, or the machine suspended.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The scheduler of one server.
pub(super) struct Scheduler {
    store: Store,
    server: String,
    schedule: Schedule,
    contents: Arc<Contents>,
    destination: Arc<Destination>,
    /// The store's record, or this server's last success if that could not be recorded.
    last: Arc<Mutex<Option<Record>>>,
    /// A write removes what other writes have left, so there is only one at a time.
    writing: tokio::sync::Mutex<()>,
}

impl Scheduler {
    pub(super) fn new(
        store: Store,
        server: String,
        schedule: Schedule,
        contents: Arc<Contents>,
        destination: Arc<Destination>,
    ) -> Scheduler {
        let (last, writing) = Default::default();
        Scheduler { store, server, schedule, contents, destination, last, writing }
    }

    pub(super) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.store.ready()).await.is_none() {
            return;
        }
        // Read first: no scrape after a restart may say that there is no backup.
        if let Ok((record, _)) = record::read(&self.store).await {
            *self.last.lock() = record;
        }
        metrics::register(&self.last, self.schedule.interval);
        tokio::select! { biased;
            () = record::follow(&self.store, |record| *self.last.lock() = record) => {}
            () = self.take_when_due(&shutdown) => {}
        }
    }

    /// Takes a backup although none is due. Dropping the future gives it up.
    pub(super) async fn take_now(&self) -> Result<Name> {
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let taken = timeout(BACKUP_MAX, self.take(None, &cancel)).await;
        taken.with_context(|| format!("the backup did not end within {BACKUP_MAX:?}"))?
    }

    async fn take_when_due(&self, shutdown: &CancellationToken) {
        let interval = self.schedule.interval;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX.min(interval));
        while let Some(Ok(())) = shutdown.run_until_cancelled(self.until_due()).await {
            let Err(error) = self.take_while_leading(shutdown).await else {
                backoff.reset();
                continue;
            };
            let pause = backoff.next_exact_delay();
            FAILURES.inc();
            let to = &self.destination;
            tracing::error!("backup to {to} failed, next attempt in {pause:?}: {error:#}");
            shutdown.run_until_cancelled(sleep(pause)).await;
        }
    }

    /// Waits until this member leads and a backup is due. Fails when the store has stopped.
    async fn until_due(&self) -> Result<()> {
        let mut leadership = self.store.leadership();
        loop {
            leadership.wait_for(|leadership| leadership.fence.is_some()).await?;
            // A new leader has applied the last record, which may not have been reported yet.
            let recorded = record::read(&self.store).await.ok().and_then(|(record, _)| record);
            let known = self.last.lock().clone();
            let (now, interval) = (Timestamp::now(), self.schedule.interval);
            let wait = |last: Option<Record>| plan::wait(last.map(|one| one.time()), now, interval);
            match wait(recorded).max(wait(known)) {
                Duration::ZERO => return Ok(()),
                wait => sleep(wait.min(SLEEP_MAX)).await,
            }
        }
    }

    /// Takes a backup. Giving it up for the next leader is no failure.
    async fn take_while_leading(&self, shutdown: &CancellationToken) -> Result<()> {
        let (cancel, mut leadership) = (CancellationToken::new(), self.store.leadership());
        let deposed = async { leadership.wait_for(|now| now.fence.is_none()).await.is_ok() };
        let mut taking = pin!(self.take(Some(self.schedule.interval), &cancel));
        let outcome = tokio::select! { biased;
            () = shutdown.cancelled() => Ok("the server stops"),
            _ = deposed => Ok("this server no longer leads"),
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

    /// A backup of the last `interval` that is at the destination already counts instead.
    async fn take(&self, interval: Option<Duration>, cancel: &CancellationToken) -> Result<Name> {
        let _writing = self.writing.lock().await;
        let began = Instant::now();
        let passphrase = self.contents.passphrase()?;
        let stored = self.destination.list().await?;
        self.store.read_index().await.context("the store has no quorum")?;
        let backup = self.contents.take(passphrase).await?;
        let new = Stored { name: Name::from_manifest(&backup.manifest), bytes: backup.bytes };
        let to = &self.destination;
        if let Some(recent) = interval.and_then(|one| plan::recent(&stored, &new.name, one)) {
            drop(backup);
            tracing::info!("backup {} is in {to} already", recent.name);
            self.record(recent, Duration::ZERO).await;
            return Ok(recent.name);
        }
        to.write(backup, cancel).await?;
        tracing::info!(bytes = new.bytes, "backup {} written to {to}", new.name);
        self.record(new, began.elapsed()).await;
        for name in plan::expired(&stored, &new.name, self.schedule.retention) {
            if let Err(error) = to.delete(name).await {
                FAILURES.inc();
                tracing::warn!("cannot delete the old backup {name} in {to}: {error:#}");
                break;
            }
        }
        Ok(new.name)
    }

    async fn record(&self, backup: Stored, took: Duration) {
        let record = Record {
            backup: backup.into(),
            server: self.server.clone(),
            destination: self.destination.to_string(),
            duration_seconds: took.as_secs_f64(),
        };
        *self.last.lock() = Some(record.clone());
        if let Err(error) = record.write(&self.store).await {
            tracing::warn!("cannot tell the other servers of backup {}: {error:#}", backup.name);
        }
    }
}
