//! The leader's loop that adds the volumes to the newest backup, and follows the orders of
//! `kontiki backup`. It does one thing at a time, so retention never meets a running backup.

mod check;
mod hooks;
mod pass;
mod plan;
mod save;
mod worker;

use std::{future::pending, sync::Arc, time::Duration};

use anyhow::Result;
use jiff::Timestamp;
use kontiki_apiserver::server_state::ServerState;
use kontiki_base::backoff::Backoff;
use kontiki_client::EventRecorder;
use kontiki_raft::Store;
use kontiki_volumes::{Context, Leader};
use tokio::time::{Instant, sleep_until};

use self::{hooks::Hooks, worker::Worker};
use super::{
    contents::Contents, destination::Destination, metrics, name::Name, queue, record,
    scheduler::Scheduler,
};
use crate::runs::{Job, RunResult};

const RETRY_FIRST: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);

pub(super) struct Volumes {
    pub(super) store: Store,
    pub(super) state: Arc<ServerState>,
    pub(super) server: String,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) contents: Arc<Contents>,
    pub(super) destination: Arc<Destination>,
    /// Without it, orders save the state only.
    pub(super) is_enabled: bool,
}

/// The last attempt of this term.
struct Attempt {
    backup: Option<Name>,
    retry: Option<Instant>,
    backoff: Backoff,
}

impl Volumes {
    pub(super) async fn run(self, leader: Leader) {
        leader.run(|cx| Box::pin(self.lead(cx))).await;
    }

    async fn lead(&self, cx: Context) {
        let events =
            EventRecorder::start(cx.client.clone(), "volume-backup", &self.server, &cx.tasks);
        let (store, state) = (self.store.clone(), self.state.clone());
        let worker = Worker {
            hooks: Hooks::new(store, state, cx.client.clone(), events.clone()),
            contents: self.contents.clone(),
            destination: self.destination.clone(),
            began: Timestamp::now(),
            events,
            cx,
        };
        let mut last =
            Attempt { backup: None, retry: None, backoff: Backoff::new(RETRY_FIRST, RETRY_MAX) };
        let mut backoff = Backoff::new(Duration::from_millis(200), RETRY_FIRST);
        let work = async {
            loop {
                match Box::pin(self.step(&worker, &mut last)).await {
                    Ok(()) => backoff.reset(),
                    Err(error) => backoff.failed("back up volumes", error).await,
                }
            }
        };
        // An application may be locked until its hook has run, so that never waits for an upload.
        tokio::select! { biased;
            () = worker.hooks.run_overdue() => {}
            () = work => {}
        }
    }

    /// Does the next piece of work, or waits until there may be one.
    async fn step(&self, worker: &Worker, last: &mut Attempt) -> Result<()> {
        let (record, revision) = record::read(&self.store).await?;
        // The record of a restored store names a backup of the former generation.
        let newest = record
            .and_then(|record| Name::parse(&record.backup.name))
            .filter(|name| name.generation == self.store.generation());
        let waiting = queue::list(&self.store).await?.into_iter().find(|run| run.result.is_none());
        if let Some(run) = waiting {
            let result = Box::pin(self.execute(worker, run.order.job, last)).await;
            let result = result.unwrap_or_else(|error| failure(&error));
            return queue::finish(&self.store, run.order, result).await;
        }
        let newest = newest.or(last.backup);
        if let Some(name) = newest
            && (newest != last.backup || last.retry.is_some_and(|at| at <= Instant::now()))
        {
            // Data of today must not become a part of a backup from before volumes were turned on.
            let is_inherited =
                last.backup.is_none() && name.time.as_second() < worker.began.as_second();
            if self.is_enabled && is_inherited && pass::lacks_volumes(worker, name).await {
                return Box::pin(self.execute(worker, Job::Backup, last)).await.map(drop);
            }
            self.attempt(worker, name, last).await;
            return Ok(());
        }
        let retry = async {
            match last.retry {
                Some(at) => sleep_until(at).await,
                None => pending().await,
            }
        };
        tokio::select! { biased;
            changed = record::changed(&self.store, queue::KEY, revision) => changed,
            changed = record::changed(&self.store, record::KEY, revision) => changed,
            () = retry => Ok(()),
        }
    }

    async fn execute(&self, worker: &Worker, job: Job, last: &mut Attempt) -> Result<RunResult> {
        if job == Job::Backup {
            let name = Box::pin(self.scheduler.take_now()).await?;
            return Ok(self.attempt(worker, name, last).await);
        }
        Box::pin(check::all(worker, &self.store, job == Job::CheckData)).await
    }

    async fn attempt(&self, worker: &Worker, name: Name, last: &mut Attempt) -> RunResult {
        if last.backup.replace(name) != Some(name) {
            last.backoff.reset();
        }
        let mut result = RunResult::default();
        if self.is_enabled {
            result = Box::pin(pass::run(worker, name)).await.unwrap_or_else(|error| {
                metrics::VOLUME_FAILURES.inc();
                tracing::error!("backup of volumes to {} failed: {error:#}", self.destination);
                failure(&error)
            });
        }
        let has_failed = !result.failures.is_empty();
        last.retry = has_failed.then(|| Instant::now() + last.backoff.next_exact_delay());
        RunResult { backup: Some(name.time), ..result }
    }
}

fn failure(error: &anyhow::Error) -> RunResult {
    RunResult { failures: vec![plan::message(error)], ..RunResult::default() }
}
