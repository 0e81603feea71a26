//! Carries out the orders for this host, and reports.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use async_trait::async_trait;
use kontiki_base::{
    backoff::{Backoff, retry_if},
    tasks::{TaskKind, Tasks, failed_loops},
};
use kontiki_client::Error;
use kontiki_raft::Store;
use tokio::sync::watch;

use super::{
    process::Process,
    wire::{Action, HostState, Order, Report},
};

pub(super) const UPGRADE: TaskKind = TaskKind::logged("upgrade");
/// How long a request is retried, which is longer than a server takes to restart.
const RETRY_MAX: Duration = Duration::from_mins(1);

/// The interval of the check for failed loops. A failed loop stays marked as down for much longer,
/// so no failure is missed.
const LOOPS_INTERVAL: Duration = Duration::from_millis(200);

/// What differs between servers and agents.
#[async_trait]
pub(crate) trait Host: Send + Sync + 'static {
    fn name(&self) -> &str;
    /// The store of a server.
    fn store(&self) -> Option<&Store>;
    /// Lets a server's cluster version rise to `max`, even if the future is dropped.
    async fn allow_cluster_version(&self, _max: Option<u32>) {}
    /// Waits until this process does all of its work.
    async fn ready(&self);
    async fn send(&self, report: &Report) -> Result<(), Error>;
}

/// Follows the orders until the tasks are stopped. A new order ends the work on the last one.
pub(crate) fn follow(host: impl Host, orders: watch::Receiver<Option<Order>>, tasks: &Tasks) {
    let Some(process) = Process::current() else { return };
    if process.is_on_trial() {
        let guard =
            tasks.shutdown().run_until_cancelled_owned(guard_trial(|| process.is_on_trial()));
        tasks.spawn(TaskKind::vital("trial of the upgrade"), async {
            guard.await.unwrap_or(Ok(()))
        });
    }
    tasks.spawn_permanent(
        "upgrade",
        (Arc::new(host), orders),
        move |(host, mut orders), _| async move {
            let follower = Follower { host: &*host, process };
            let follow = async {
                let mut has_reported = false;
                loop {
                    let order = orders.borrow_and_update().clone();
                    // Boxed, so that it takes no memory without an order.
                    let work =
                        order.map(|order| Box::pin(follower.receive(order, &mut has_reported)));
                    let work = async {
                        if let Some(work) = work {
                            work.await;
                        }
                        std::future::pending().await
                    };
                    tokio::select! { biased;
                        changed = orders.changed() => if changed.is_err() { return },
                        () = work => {}
                    }
                }
            };
            tokio::join!(follower.pass_trial(), follow);
        },
    );
}

/// Fails if a loop goes down at any point while the upgrade is on trial, since the leader's loops
/// may start long after the host is ready. The failure stops the process, which rolls back to the
/// old binary.
async fn guard_trial(is_on_trial: impl Fn() -> bool + Copy + Send + 'static) -> Result<()> {
    // `is_on_trial` blocks while an order is being carried out.
    while tokio::task::spawn_blocking(is_on_trial).await? {
        check_loops()?;
        tokio::time::sleep(LOOPS_INTERVAL).await;
    }
    Ok(())
}

fn check_loops() -> Result<()> {
    match failed_loops().keys().next() {
        Some(name) => bail!("the loop {name:?} has failed"),
        None => Ok(()),
    }
}

/// Passes an order on, unless it is the current one.
pub(crate) fn publish(orders: &watch::Sender<Option<Order>>, order: Option<Order>) {
    orders.send_if_modified(|current| {
        let is_new = *current != order;
        *current = order;
        is_new
    });
}

/// Repeats a request while servers restart.
pub(crate) async fn retry<T, F>(request: impl FnMut() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    let started = tokio::time::Instant::now();
    let is_retryable = |error: &Error| error.is_transient() && started.elapsed() < RETRY_MAX;
    retry_if(backoff, "send a request of the upgrade", is_retryable, request).await
}

struct Follower<'a> {
    host: &'a dyn Host,
    process: &'static Process,
}

impl Follower<'_> {
    /// Records when a binary on trial is ready. This waits for no order, because `kontiki upgrade`
    /// may have died.
    async fn pass_trial(&self) {
        if self.process.is_on_trial()
            && let Err(error) = self.await_ready().await
        {
            tracing::error!("cannot record that this binary is ready: {error:#}");
        }
    }

    async fn await_ready(&self) -> Result<()> {
        self.host.ready().await;
        while check_loops().is_err() && self.process.is_on_trial() {
            tokio::time::sleep(LOOPS_INTERVAL).await;
        }
        self.blocking(Process::set_ready).await
    }

    async fn receive(&self, order: Order, has_reported: &mut bool) {
        if !order.is_for(self.host.name()) {
            // This first report tells the command about a restart that it did not order.
            if !*has_reported {
                self.report("", None).await;
                *has_reported = true;
            }
            return;
        }
        self.report(&order.id, None).await;
        *has_reported = true;
        let outcome = self.carry_out(order.action).await.map_err(|error| format!("{error:#}"));
        if let Err(problem) = &outcome {
            tracing::warn!("cannot follow an order of `kontiki upgrade`: {problem}");
        }
        self.report(&order.id, Some(outcome)).await;
    }

    async fn carry_out(&self, action: Action) -> Result<HostState> {
        let store = self.host.store();
        match action {
            Action::Inspect => {}
            Action::Stage { upgrade } => self.blocking(move |this| this.stage(&upgrade)).await?,
            Action::Restart { process, timeout_seconds, .. } if process == self.process.id => {
                let version = store.map(Store::cluster_version);
                self.blocking(move |this| this.restart(timeout_seconds, version)).await?;
                return std::future::pending().await;
            }
            Action::RollBack { process } if process == self.process.id => {
                let version = store.map(Store::cluster_version);
                self.blocking(move |this| this.roll_back(version)).await?;
                return std::future::pending().await;
            }
            Action::AwaitReady | Action::Restart { .. } | Action::RollBack { .. } => {
                self.await_ready().await?;
            }
            Action::Commit => {
                check_loops()?;
                self.blocking(Process::commit).await?;
            }
            Action::RaiseClusterVersion => {
                // Do not await between these two calls, or the next order could cancel the second.
                if self.process.free_cluster_version()? {
                    self.host.allow_cluster_version(self.process.cluster_version_max).await;
                }
            }
        }
        self.blocking(Process::inspect).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Process) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let process = self.process;
        tokio::task::spawn_blocking(move || work(process)).await?
    }

    async fn report(&self, order: &str, outcome: Option<Result<HostState, String>>) {
        let report = Report { order: order.to_owned(), process: self.process.id.clone(), outcome };
        if let Err(error) = retry(|| self.host.send(&report)).await {
            tracing::info!("cannot report to `kontiki upgrade`: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_loop_is_fatal_only_on_trial() {
        let tasks = Tasks::new();
        tasks.spawn_permanent("broken", (), |(), _| async {});
        let error = guard_trial(|| true).await.unwrap_err();
        assert_eq!(error.to_string(), r#"the loop "broken" has failed"#);
        guard_trial(|| false).await.unwrap();
        tasks.stop().await;
    }
}
