//! Starts and stops the process of each host, and restarts it as the systemd unit does.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    path::PathBuf,
    process::{Command, ExitStatus},
    time::Duration,
};

use anyhow::Result;
use kontiki_lab::{Daemon, Signal};
use parking_lot::MutexGuard;

use super::{POLL_INTERVAL, Testbed};
use crate::history::{Exit, HostSummary, Seconds};

/// `RestartSec` and `TimeoutStopSec` of the unit.
const RESTART_DELAY: Seconds = 2.0;
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Lines of a log that are shown with a violation.
const LINES_MAX: usize = 5;

/// The server or agent of a host. Changes take effect at its next start.
#[derive(Default)]
pub(crate) struct Service {
    pub(crate) binary: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<&'static str, OsString>,
    state: State,
}

impl Service {
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        // The machine's own configuration is not for the lab.
        command.args(&self.arguments).arg("--config=/dev/null").env_clear();
        command
            .envs(std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "KONTIKI_LOG"));
        command.env("HOME", "/run").envs(&self.environment);
        command
    }
}

#[derive(Default)]
enum State {
    #[default]
    Stopped,
    Running(Daemon),
    Exited(Seconds),
}

impl Testbed {
    pub(crate) fn service(&self, host: &str) -> MutexGuard<'_, Service> {
        self.services[host].lock()
    }

    pub(crate) fn start(&self, host: &str) -> Result<()> {
        self.spawn(host, &mut self.service(host))
    }

    fn spawn(&self, host: &str, service: &mut Service) -> Result<()> {
        let mut command = service.command();
        service.state = State::Running(self.lab().host(host)?.spawn("kontiki", &mut command)?);
        Ok(())
    }

    /// Ends the process until it is started again. After SIGTERM it has to exit with success.
    pub(crate) fn stop(&self, host: &str, signal: Signal) {
        let State::Running(daemon) = std::mem::take(&mut self.service(host).state) else { return };
        if signal == Signal::Kill {
            daemon.signal(signal);
        }
        let status = self.runtime.block_on(daemon.stop(STOP_TIMEOUT));
        if signal == Signal::Terminate && !status.success() {
            self.record_exit(host, status);
        }
    }

    /// Stops the process without closing its connections, and no longer supervises it.
    pub(super) fn freeze(&self, host: &str) {
        if let State::Running(daemon) = std::mem::take(&mut self.service(host).state) {
            daemon.signal(Signal::Stop);
        }
    }

    pub(crate) fn signal(&self, host: &str, signal: Signal) {
        if let State::Running(daemon) = &self.service(host).state {
            daemon.signal(signal);
        }
    }

    /// Returns the process of a host, if it runs.
    pub(crate) fn daemon(&self, host: &str) -> Option<Daemon> {
        match &self.service(host).state {
            State::Running(daemon) => Some(daemon.clone()),
            State::Exited(_) | State::Stopped => None,
        }
    }

    /// Whether the process has ended by itself after that time.
    pub(crate) fn has_exited(&self, host: &str, since: Seconds) -> bool {
        self.history().exits.iter().any(|exit| exit.host == host && exit.at > since)
    }

    /// Records exits and restarts processes, until it is dropped.
    pub(crate) async fn supervise(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            for (host, service) in &self.services {
                let mut service = service.lock();
                match &service.state {
                    State::Running(daemon) => {
                        if let Some(status) = daemon.exit_status() {
                            self.record_exit(host, status);
                            service.state = State::Exited(self.now());
                        }
                    }
                    State::Exited(at) if self.now() > at + RESTART_DELAY => {
                        if let Err(error) = self.spawn(host, &mut service) {
                            self.progress.log(&format!("cannot restart {host}: {error:#}"));
                            service.state = State::Exited(self.now());
                        }
                    }
                    State::Exited(_) | State::Stopped => {}
                }
            }
        }
    }

    fn record_exit(&self, host: &str, status: ExitStatus) {
        self.progress.log(&format!("{host} ended with {status}"));
        let mut last_lines: Vec<_> =
            self.log(host).lines().rev().take(LINES_MAX).map(str::to_owned).collect();
        last_lines.reverse();
        let exit =
            Exit { at: self.now(), host: host.to_owned(), status: status.to_string(), last_lines };
        self.history().exits.push(exit);
    }

    /// What all processes of a host have printed; empty if none was started.
    pub(crate) fn log(&self, host: &str) -> String {
        let bytes =
            fs::read(self.lab().directory().join(host).join("kontiki.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub(crate) fn summary(&self, host: &str) -> HostSummary {
        let kilobytes = || {
            let State::Running(Daemon { pid, .. }) = self.service(host).state else { return None };
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()
        };
        let log = self.log(host);
        let panics = log.lines().filter(|line| line.contains("panicked")).take(LINES_MAX);
        HostSummary {
            panics: panics.map(str::to_owned).collect(),
            peak_memory_megabytes: kilobytes().unwrap_or(0) / 1000,
        }
    }
}
