//! The process of a server or agent, which replaces itself by another binary.
//!
//! It stops as for SIGTERM, and then calls `exec`. So its service manager notices nothing.

use std::{
    ffi::CString,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use anyhow::{Context, Result, ensure};
use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use rustix::process::{Pid, getpid};

use super::{
    binaries::{Binaries, Descriptions, RUNNING},
    record::Record,
    watchdog::Watchdog,
    wire::HostState,
};

/// `SERVICE:WATCHDOG`, the process ids, in the environment of a binary on trial.
const TRIAL: &str = "KONTIKI_UPGRADE_TRIAL";

static CURRENT: OnceLock<Process> = OnceLock::new();

/// The upgrade state of this process. The methods that execute orders are blocking and mutually
/// exclusive.
pub struct Process {
    /// Differs with each start.
    pub(super) id: String,
    /// The children of the binary that this process ran before.
    pub(super) inherited: Vec<Pid>,
    /// `--cluster-version`.
    pub(super) cluster_version_max: Option<u32>,
    data_dir: PathBuf,
    pub(super) binaries: Binaries,
    /// Cancelled once a server on trial may serve.
    pub(super) admitted: CancellationToken,
    restart: CancellationToken,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    on_trial: bool,
    watchdog: Option<Watchdog>,
    /// What to run after the stop.
    successor: Option<PathBuf>,
    descriptions: Descriptions,
}

impl Process {
    /// Called by the main thread, before this binary starts any child process.
    pub fn begin(data_dir: &Path, cluster_version_max: Option<u32>) -> &'static Process {
        CURRENT.get_or_init(|| {
            let watchdog = inherited_watchdog();
            let binaries = Binaries::for_this_process(watchdog.is_some());
            if watchdog.is_some() {
                tracing::info!("this binary is on trial until the upgrade is complete");
                rename_process(&binaries.installed);
            }
            let mut inherited = children();
            inherited.retain(|child| watchdog.is_none_or(|watchdog| watchdog.0 != *child));
            Process {
                id: format!("{:016x}", rand::random::<u64>()),
                inherited,
                cluster_version_max,
                data_dir: data_dir.to_owned(),
                binaries,
                admitted: CancellationToken::new(),
                restart: CancellationToken::new(),
                state: Mutex::new(State {
                    on_trial: watchdog.is_some(),
                    watchdog,
                    ..State::default()
                }),
            }
        })
    }

    /// `None` if this is no server or agent.
    pub fn current() -> Option<&'static Process> {
        CURRENT.get()
    }

    /// The highest cluster version to use: until an upgrade is complete, the old binary may come back.
    pub fn cluster_version_limit(&self) -> Option<u32> {
        let held = held_cluster_version(&Record::load(&self.data_dir), self.is_on_trial());
        if let Some(version) = held {
            tracing::info!(
                version,
                "the cluster version stays until `kontiki upgrade` is complete"
            );
        }
        held.into_iter().chain(self.cluster_version_max).min()
    }

    /// Waits until a restart is ordered.
    pub(crate) async fn restart_ordered(&self) {
        self.restart.cancelled().await;
    }

    /// Stops the process and starts it again as its service manager would.
    pub fn start_again(&self) {
        self.state.lock().successor.get_or_insert_with(|| self.binaries.installed.clone());
        self.restart.cancel();
    }

    /// Cancels a pending restart, so that the process exits after it stops.
    pub(crate) fn cancel_restart(&self) {
        self.state.lock().successor = None;
    }

    /// Called when the server or agent has stopped. Does not return if another binary takes over.
    pub fn end(&self, outcome: Result<()>) -> Result<()> {
        let mut state = self.state.lock();
        if let Some(successor) = state.successor.take() {
            if let Err(error) = &outcome {
                tracing::warn!("before the restart: {error:#}");
            }
            return Err(self.exec(&successor, state.watchdog));
        }
        match (&outcome, state.watchdog.take()) {
            (_, None) => {}
            (Err(error), Some(_)) => Record::note_failure(&self.data_dir, &format!("{error:#}")),
            (Ok(()), Some(watchdog)) => {
                watchdog.stop();
                Record::note_failure(&self.data_dir, "it was stopped");
            }
        }
        outcome
    }

    fn exec(&self, program: &Path, watchdog: Option<Watchdog>) -> anyhow::Error {
        tracing::info!("running {}", program.display());
        let mut command = Command::new(program);
        command.arg0(&self.binaries.installed).args(std::env::args_os().skip(1)).env_remove(TRIAL);
        if let Some(Watchdog(pid)) = watchdog {
            command.env(TRIAL, format!("{}:{}", getpid().as_raw_nonzero(), pid.as_raw_nonzero()));
        }
        // The next binary passes this limit on to containers.
        let _ = kontiki_base::open_files::restore();
        anyhow::Error::new(command.exec()).context(format!("cannot run {}", program.display()))
    }

    pub fn is_on_trial(&self) -> bool {
        self.state.lock().on_trial
    }

    pub(super) fn inspect(&self) -> Result<HostState> {
        let mut state = self.state.lock();
        let (record, on_trial) = (Record::load(&self.data_dir), state.on_trial);
        let known = &mut state.descriptions;
        let running = known.describe(Path::new(RUNNING))?.context("/proc is not mounted")?;
        let newest = known.describe(&self.binaries.newest(&record))?;
        let previous = known.describe(&self.binaries.previous())?;
        Ok(HostState {
            process: self.id.clone(),
            on_trial,
            next: newest.filter(|newest| on_trial || newest.digest != running.digest),
            previous: previous.filter(|previous| on_trial || previous.digest != running.digest),
            running,
            previous_level: record.previous_level,
            holds_cluster_version: held_cluster_version(&record, on_trial).is_some(),
            upgrade: record.upgrade,
            failure: record.failure,
        })
    }

    pub(super) fn stage(&self, upgrade: &str) -> Result<()> {
        let state = self.state.lock();
        // During a trial the running binary is the new one, so it must not become the rollback
        // target.
        if !state.on_trial {
            self.binaries.keep(Path::new(RUNNING))?;
        }
        Record::update(&self.data_dir, |record| {
            upgrade.clone_into(&mut record.upgrade);
            if !state.on_trial {
                record.previous_level = kontiki_raft::DATA_LEVEL;
            }
        })?;
        self.binaries.install_previous(&self.data_dir)
    }

    /// Stops, to run the next binary on trial.
    pub(super) fn restart(&self, timeout_seconds: u64, cluster_version: Option<u32>) -> Result<()> {
        let mut state = self.state.lock();
        let installed = &self.binaries.installed;
        ensure!(
            self.binaries.is_staged(&Record::load(&self.data_dir)),
            "{} was replaced during the upgrade",
            installed.display()
        );
        Record::update(&self.data_dir, |record| {
            (record.ready, record.failure) = (false, None);
            record.cluster_version = cluster_version;
        })?;
        let watchdog = Watchdog::start(installed, &self.data_dir, timeout_seconds);
        let watchdog = watchdog.context("cannot start the watchdog")?;
        if let Some(earlier) = state.watchdog.replace(watchdog) {
            earlier.stop();
        }
        state.successor = Some(self.binaries.next());
        self.restart.cancel();
        Ok(())
    }

    /// Stops the process to run the previous binary. On a server, that binary must support the
    /// cluster version.
    pub(super) fn roll_back(&self, cluster_version: Option<u32>) -> Result<()> {
        let mut state = self.state.lock();
        // The command checks this too, but the version may have risen since, and a server that has
        // gone back too far cannot read its store.
        if let Some(version) = cluster_version {
            ensure!(
                Record::load(&self.data_dir).previous_level >= version,
                "its previous binary does not understand cluster version {version}; restore a \
                 backup from before the upgrade instead"
            );
        }
        self.binaries.install_previous(&self.data_dir)?;
        if let Some(watchdog) = state.watchdog.take() {
            watchdog.stop();
        }
        state.successor = Some(self.binaries.installed.clone());
        self.restart.cancel();
        Ok(())
    }

    /// Ends the trial, and runs the old binary at once, which reports the reason.
    pub(super) fn give_up(&self, reason: &str) {
        Record::note_failure(&self.data_dir, reason);
        let watchdog = self.state.lock().watchdog.take();
        if let Some(watchdog) = watchdog {
            watchdog.stop();
        }
        self.start_again();
    }

    /// Tells the watchdog that this process is ready.
    pub(super) fn set_ready(&self) -> Result<()> {
        let state = self.state.lock();
        if !state.on_trial || state.successor.is_some() {
            return Ok(());
        }
        Record::update(&self.data_dir, |record| record.ready = true)
    }

    pub(super) fn commit(&self) -> Result<()> {
        let mut state = self.state.lock();
        ensure!(state.on_trial, "it does not run the new binary any more");
        self.binaries.install_next(&self.data_dir)?;
        state.on_trial = false;
        if let Some(watchdog) = state.watchdog.take() {
            watchdog.stop();
        }
        tracing::info!("this binary is installed as {}", self.binaries.installed.display());
        Ok(())
    }

    /// Lets later processes raise the cluster version. Returns whether it was held back.
    pub(super) fn free_cluster_version(&self) -> Result<bool> {
        let state = self.state.lock();
        ensure!(!state.on_trial, "its binary is still on trial");
        let was_held = held_cluster_version(&Record::load(&self.data_dir), false).is_some();
        Record::update(&self.data_dir, |record| record.cluster_version = None)?;
        Ok(was_held)
    }
}

/// Returns the cluster version that an upgrade holds this server at. The old binary needs no limit.
/// The new binary keeps it after its own commit, because other servers may still be on trial.
fn held_cluster_version(record: &Record, on_trial: bool) -> Option<u32> {
    record.cluster_version.filter(|_| on_trial || record.staged.is_none())
}

fn inherited_watchdog() -> Option<Watchdog> {
    let text = std::env::var(TRIAL).ok()?;
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let (service, watchdog) = text.split_once(':')?;
    pid(watchdog).filter(|_| pid(service) == Some(getpid())).map(Watchdog)
}

fn children() -> Vec<Pid> {
    let text = std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
    text.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}

/// Names the process after the installed binary. `ps` and the journal would otherwise show the name
/// of the file on trial.
fn rename_process(installed: &Path) {
    if let Ok(name) = CString::new(installed.file_name().unwrap_or_default().as_bytes()) {
        let _ = rustix::thread::set_name(&name);
    }
}
