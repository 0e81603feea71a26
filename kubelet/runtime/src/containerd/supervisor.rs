//! Restarts the private containerd when it exits, hangs, or differs from what is installed.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_cri::v1::VersionRequest;
use kontiki_base::{CancellationToken, backoff::Backoff, errors::error_chain};
use rustix::process::Signal;
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};

use super::{Containerd, RunningContainerd};
use crate::{Runtime, programs};

/// The restart back-off resets after containerd ran this long.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);
/// containerd hangs if it answers none of so many checks in a row.
const UNANSWERED_MAX: u32 = 12;
/// How long a new binary may take to read the configuration.
const TRIAL_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum TrialError {
    #[error("fails: {output}")]
    Failed { output: String },
    #[error("cannot be started")]
    Start(#[source] io::Error),
    #[error("does not respond")]
    Timeout,
}

impl Containerd {
    /// Keeps containerd running until shutdown.
    pub async fn supervise(self, running: RunningContainerd, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.keep_running(running)).await;
    }

    async fn keep_running(&self, mut running: RunningContainerd) {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        loop {
            let (since, pid) = (Instant::now(), running.pid);
            let stopped = tokio::select! { biased;
                () = running.ended() => {
                    tracing::warn!(pid, "containerd exited, restarting it");
                    Ok(())
                }
                () = self.until_it_hangs() => {
                    tracing::warn!(pid, "containerd does not respond, restarting it");
                    running.stop_with(Signal::KILL).await
                }
                what = self.until_outdated(pid) => {
                    tracing::info!(pid, "replacing containerd: {what}");
                    running.stop().await
                }
            };
            if let Err(error) = stopped {
                tracing::warn!("{}", error_chain(&error));
            }
            if since.elapsed() > HEALTHY_AFTER {
                backoff.reset();
            }
            running = loop {
                backoff.wait().await;
                match self.ensure().await {
                    Ok(running) => break running,
                    Err(error) => tracing::warn!("{}", error_chain(&error)),
                }
            };
        }
    }

    async fn until_it_hangs(&self) {
        let (runtime, interval) = (Runtime::new(&self.socket()), self.options.check_interval);
        let mut unanswered = 0;
        while unanswered < UNANSWERED_MAX {
            let check = timeout(interval, runtime.version(VersionRequest::default()));
            let (answer, ()) = tokio::join!(check, sleep(interval));
            unanswered = if matches!(answer, Ok(Ok(_))) { 0 } else { unanswered + 1 };
            if let Err(error) = self.rotate_log().await {
                tracing::debug!("cannot rotate {}: {error}", self.log().display());
            }
        }
    }

    /// Returns what has changed, once a restart would make a difference.
    async fn until_outdated(&self, pid: i32) -> &'static str {
        // Older releases did not record the program.
        let recorded = fs::read_to_string(self.fingerprint_file()).ok();
        let own =
            recorded.or_else(|| programs::fingerprint(Path::new(&format!("/proc/{pid}/exe"))));
        let running = (own, self.handlers());
        let (mut last, mut refused) = (running.clone(), None);
        loop {
            sleep(self.options.check_interval).await;
            let installed = (self.fingerprint(), self.handlers());
            // A package manager replaces several files, so it gets the time to finish.
            let is_settled = std::mem::replace(&mut last, installed.clone()) == installed;
            if !is_settled || installed == running || refused.as_ref() == Some(&installed) {
                continue;
            }
            match self.try_program().await {
                Ok(()) if installed.0 == running.0 => return "the installed runtimes changed",
                Ok(()) => return "another version is installed",
                Err(problem) => {
                    tracing::warn!(
                        "keeping the running containerd: the installed one {}",
                        error_chain(&problem)
                    );
                    refused = Some(installed);
                }
            }
        }
    }

    /// Checks that the installed program runs and accepts the configuration.
    async fn try_program(&self) -> Result<(), TrialError> {
        let mut command = Command::new(&self.program);
        command.env("PATH", kontiki_base::programs::search_path());
        command.arg("--config").arg(self.config_file()).args(["config", "dump"]).kill_on_drop(true);
        match timeout(TRIAL_MAX, command.output()).await {
            Ok(Ok(output)) if output.status.success() => Ok(()),
            Ok(Ok(output)) => Err(TrialError::Failed {
                output: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            }),
            Ok(Err(error)) => Err(TrialError::Start(error)),
            Err(_) => Err(TrialError::Timeout),
        }
    }

    /// Identifies the installed program.
    pub(super) fn fingerprint(&self) -> Option<String> {
        programs::fingerprint(&programs::find(&self.program)?)
    }

    /// Has the fingerprint of the program that was started last.
    pub(super) fn fingerprint_file(&self) -> PathBuf {
        self.dir.join("containerd.program")
    }
}
