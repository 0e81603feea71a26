//! Takes a backup when one is due, while this server leads.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow};
use jiff::Timestamp;
use kontiki_base::{CancellationToken, backoff::Backoff};
use kontiki_config::backups::Schedule;
use kontiki_raft::Store;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::time::{Instant, sleep, timeout};

use super::{
    contents::Contents,
    destination::Destination,
    metrics,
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
}

impl Scheduler {
    pub(super) fn new(
        store: Store,
        server: String,
        schedule: Schedule,
        contents: Arc<Contents>,
        destination: Arc<Destination>,
    ) -> Scheduler {
        Scheduler { store, server, schedule, contents, destination, last: Arc::default() }
    }

    pub(super) async fn run(self, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.store.ready()).await.is_none() {
            return;
        }
        // Read first: no scrape after a restart may say that there is no backup.
        if let Ok((record, _)) = record::read(&self.store).await {
            *self.last.lock() = record;
        }
        let failures = metrics::register(&self.last, self.schedule.interval);
        tokio::select! { biased;
            () = record::follow(&self.store, |record| *self.last.lock() = record) => {}
            () = self.take_when_due(&failures, &shutdown) => {}
        }
    }

    async fn take_when_due(&self, failures: &IntCounter, shutdown: &CancellationToken) {
        let interval = self.schedule.interval;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX.min(interval));
        while let Some(Ok(())) = shutdown.run_until_cancelled(self.until_due()).await {
            let Err(error) = self.take_while_leading(failures, shutdown).await else {
                backoff.reset();
                continue;
            };
            let pause = backoff.next_exact_delay();
            failures.inc();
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
    async fn take_while_leading(
        &self,
        failures: &IntCounter,
        shutdown: &CancellationToken,
    ) -> Result<()> {
        let (cancel, mut leadership) = (CancellationToken::new(), self.store.leadership());
        let deposed = async { leadership.wait_for(|now| now.fence.is_none()).await.is_ok() };
        let mut taking = pin!(self.take(failures, &cancel));
        let outcome = tokio::select! { biased;
            () = shutdown.cancelled() => Ok("the server stops"),
            _ = deposed => Ok("this server no longer leads"),
            () = sleep(BACKUP_MAX) => Err(anyhow!("it did not end within {BACKUP_MAX:?}")),
            taken = &mut taking => return taken,
        };
        cancel.cancel();
        if !matches!(timeout(CLEANUP_MAX, taking).await, Ok(Ok(()))) {
            let why = outcome?;
            tracing::info!("backup to {} given up: {why}", self.destination);
        }
        Ok(())
    }

    async fn take(&self, failures: &IntCounter, cancel: &CancellationToken) -> Result<()> {
        let began = Instant::now();
        let passphrase = self.contents.passphrase()?;
        let stored = self.destination.list().await?;
        self.store.read_index().await.context("the store has no quorum")?;
        let backup = self.contents.take(passphrase).await?;
        let new = Stored { name: Name::from_manifest(&backup.manifest), bytes: backup.bytes };
        let to = &self.destination;
        if let Some(recent) = plan::recent(&stored, &new.name, self.schedule.interval) {
            drop(backup);
            tracing::info!("backup {} is in {to} already", recent.name);
            self.record(recent, Duration::ZERO).await;
            return Ok(());
        }
        to.write(backup, cancel).await?;
        tracing::info!(bytes = new.bytes, "backup {} written to {to}", new.name);
        self.record(new, began.elapsed()).await;
        for name in plan::expired(&stored, &new.name, self.schedule.retention) {
            if let Err(error) = to.delete(name).await {
                failures.inc();
                tracing::warn!("cannot delete the old backup {name} in {to}: {error:#}");
                break;
            }
        }
        Ok(())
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
