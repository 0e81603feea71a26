//! What stops a server or agent: SIGTERM, SIGINT, and an order to restart.

use anyhow::{Context, Result};
use futures::FutureExt;
use kontiki_base::tasks::Tasks;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Process;

/// Receives SIGTERM and SIGINT from the time of its creation.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub fn listen() -> Result<Signals> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for a signal. Fails if a vital task fails.
    pub async fn stopped(&mut self, tasks: &Tasks) -> Result<()> {
        let shutdown = tasks.shutdown();
        let restart = async {
            match Process::current() {
                Some(process) => process.restart_ordered().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            _ = self.terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = self.interrupt.recv() => tracing::info!("SIGINT: stopping"),
            () = restart => {
                tracing::info!("stopping, to run another binary");
                return check(tasks);
            }
        }
        cancel_restart();
        check(tasks)
    }

    /// Runs `work` unless there is a signal first: then returns `None`.
    pub async fn unless_stopped<T>(
        &mut self,
        tasks: &Tasks,
        work: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        tokio::select! { biased;
            stopped = self.stopped(tasks) => stopped.map(|()| None),
            done = work => done.map(Some),
        }
    }
}

impl Drop for Signals {
    /// A signal may come while the process stops for a restart.
    fn drop(&mut self) {
        let has_come = |signal: &mut Signal| signal.recv().now_or_never().flatten().is_some();
        if has_come(&mut self.terminate) || has_come(&mut self.interrupt) {
            cancel_restart();
        }
    }
}

fn cancel_restart() {
    if let Some(process) = Process::current() {
        process.cancel_restart();
    }
}

fn check(tasks: &Tasks) -> Result<()> {
    match tasks.failure() {
        Some(failure) => anyhow::bail!("{failure}"),
        None => Ok(()),
    }
}
