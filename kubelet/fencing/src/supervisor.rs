//! The agent's side of the fencing guard: starts the process and extends its deadline.

use std::{
    fs::{File, TryLockError},
    io::{self, Write},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use kontiki_heartbeat::fencing::{BootTime, Countdown};
use kontiki_kubelet_core::resources::hierarchy::Hierarchy;
use kontiki_kubelet_runtime::protect;
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::{
    process::{Child, Command},
    time::sleep,
};

use crate::{
    Error,
    guard::{
        self,
        state::{Directory, Stage, Targets},
    },
};

const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/guard"));
const START_POLL: Duration = Duration::from_millis(10);

/// Returns the fencing guard's state directory for the kubelet with this data directory.
pub fn state_directory(run_dir: &Path, data_dir: &Path) -> PathBuf {
    let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    run_dir.join(absolute.strip_prefix("/").unwrap_or(&absolute)).join("guard")
}

pub struct Supervisor {
    pub directory: Directory,
    /// The countdown to the deadline. Its lock is held while the deadline is written or a pod is
    /// added.
    countdown: Mutex<Countdown>,
    child: tokio::sync::Mutex<Option<Child>>,
}

impl Supervisor {
    /// Opens the state directory, and resumes any deadline that an earlier agent process left.
    pub fn open(path: PathBuf) -> Supervisor {
        let directory = Directory::new(path);
        let countdown = Countdown::resume(Some(BootTime(directory.deadline())));
        Supervisor { directory, countdown: Mutex::new(countdown), child: Default::default() }
    }

    pub(crate) fn has_promise(&self) -> bool {
        self.countdown.lock().is_running(BootTime::now())
    }

    /// Extends the deadline. If the old deadline has already passed, all armed pods are tripped
    /// first, even if the fencing guard has not acted yet.
    pub fn extend(&self, offered: BootTime) -> io::Result<()> {
        let mut countdown = self.countdown.lock();
        let pods = self.directory.pods()?;
        let now = BootTime::now();
        if !countdown.is_running(now) {
            for uid in &pods {
                self.directory.advance(uid, Stage::Armed, Stage::Tripped)?;
            }
        }
        countdown.advance(now, Some(offered));
        let deadline = countdown.deadline().filter(|_| !pods.is_empty());
        deadline.map_or(Ok(()), |deadline| self.directory.set_deadline(deadline.0))
    }

    /// Arms a pod. The pod is guarded only after the next call of [`Supervisor::ensure_running`].
    pub fn arm(&self, uid: &str, targets: &Targets) -> Result<(), Error> {
        let countdown = self.countdown.lock();
        let deadline = countdown.deadline().filter(|_| countdown.is_running(BootTime::now()));
        self.directory.set_deadline(deadline.ok_or(Error::NoPromise)?.0)?;
        Ok(self.directory.arm(uid, targets)?)
    }

    /// Starts a fencing guard if there are pods and no guard is running. If `cgroups` is given, the
    /// process is moved out of the agent's systemd unit.
    pub async fn ensure_running(&self, cgroups: Option<&Hierarchy>) -> io::Result<()> {
        let mut own = self.child.lock().await;
        own.take_if(|child| !matches!(child.try_wait(), Ok(None)));
        if !self.is_missing()? {
            return Ok(());
        }
        let mut child = self.spawn()?;
        if let (Some(pid), Some(cgroups)) = (child.id(), cgroups) {
            Box::pin(protect::move_guard("guard", pid.cast_signed(), cgroups)).await;
        }
        tracing::info!(pid = child.id(), "started the guard of fenced pods");
        child.stdin = None;
        while self.is_missing()? {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("it has ended with {status}")));
            }
            sleep(START_POLL).await;
        }
        *own = Some(child);
        Ok(())
    }

    /// Returns whether [`Supervisor::ensure_running`] started a process whose exit it has not
    /// observed yet.
    pub(crate) async fn has_child(&self) -> bool {
        self.child.lock().await.is_some()
    }

    fn is_missing(&self) -> io::Result<bool> {
        if self.directory.is_empty() {
            return Ok(false);
        }
        let lock = self.directory.lock_file()?;
        match lock.try_lock() {
            // Closing the file would not release the lock while another thread is forking.
            Ok(()) => lock.unlock().map(|()| true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Starts the fencing guard from an in-memory file, because the disk may be full and `/run` is
    /// often mounted with `noexec`.
    fn spawn(&self) -> io::Result<Child> {
        // Older kernels reject the `EXEC` flag, which newer kernels may require.
        let memory = memfd_create(guard::NAME, MemfdFlags::CLOEXEC | MemfdFlags::EXEC)
            .or_else(|_| memfd_create(guard::NAME, MemfdFlags::CLOEXEC))?;
        let mut program = File::from(memory);
        program.write_all(PROGRAM)?;
        let path = format!("/proc/self/fd/{}", program.as_raw_fd());
        Command::from(guard::command(Path::new(&path), &self.directory))
            .stdin(Stdio::piped())
            .spawn()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timely_extension_keeps_a_pod_armed() {
        let targets = Targets { cgroup: "/none".into(), cuts: Vec::new() };
        let after = |seconds| BootTime::now().0 + Duration::from_secs(seconds);
        for (stored, expected) in [
            (after(600), Stage::Armed),
            (after(0), Stage::Tripped),
            (Duration::ZERO, Stage::Tripped),
        ] {
            let root = tempfile::tempdir().unwrap();
            let earlier = Supervisor::open(root.path().to_owned());
            assert!(matches!(earlier.arm("u", &targets), Err(Error::NoPromise)));
            earlier.directory.arm("u", &targets).unwrap();
            earlier.directory.set_deadline(stored).unwrap();

            let restarted = Supervisor::open(root.path().to_owned());
            restarted.extend(BootTime(after(900))).unwrap();
            restarted.arm("u", &targets).unwrap();
            assert_eq!(restarted.directory.stage("u"), Some(expected));
            assert_eq!(restarted.directory.disarm("u").is_ok(), expected == Stage::Armed);
        }
    }
}
