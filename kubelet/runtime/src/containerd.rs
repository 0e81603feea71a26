//! Starts, supervises and adopts a private containerd.
//!
//! containerd runs in its own process group and cgroup, so it outlives a kubelet that stops or
//! crashes. The next kubelet finds it by its socket, or by its pid file while it starts. Containers
//! belong to their shims and outlive both. A running containerd is replaced when its configuration
//! or its program has changed, or when it hangs.

mod configure;
mod supervisor;

use std::{
    fs::{self, File},
    io,
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use k8s_cri::v1::VersionRequest;
use kontiki_base::async_fd;
use kontiki_kubelet_core::resources::hierarchy::{Driver, Hierarchy};
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};
use tokio::{
    io::unix::AsyncFd,
    net::UnixStream,
    process::Command,
    time::{Instant, sleep, timeout},
};

use crate::{
    Runtime,
    handlers::{self, Handlers},
    protect,
    registries::Registries,
};

/// How long containerd may take to start. Before it listens, it checks every existing container one
/// by one. After this time containerd is considered hung, and is killed.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How often a slow start is logged.
const START_NOTICE: Duration = Duration::from_secs(60);
/// How long containerd may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The log is rotated at this size.
const LOG_SIZE_MAX: u64 = 10 << 20;

/// What an administrator sets for a private containerd.
#[derive(Clone, Debug)]
pub struct ContainerdOptions {
    /// Mirrors and credentials of registries.
    pub registries: Registries,
    /// Runtime handlers in addition to the well-known ones.
    pub handlers: Handlers,
    /// The handler of pods without a RuntimeClass.
    pub default_handler: String,
    /// The directory of files that are merged into containerd's configuration.
    pub drop_in_dir: Option<PathBuf>,
    /// Whether the pods' network namespaces are in `/run/netns`, where network plugins expect them.
    pub standard_netns_dir: bool,
    /// Whether systemd creates the cgroups of containers.
    pub systemd_cgroup: bool,
    /// Whether containers get an SELinux label.
    pub selinux: bool,
    /// How often it is checked whether it responds and is up to date.
    pub check_interval: Duration,
}

impl Default for ContainerdOptions {
    fn default() -> ContainerdOptions {
        ContainerdOptions {
            registries: Registries::default(),
            handlers: Handlers::new(),
            default_handler: handlers::RUNC.to_owned(),
            drop_in_dir: None,
            standard_netns_dir: false,
            systemd_cgroup: false,
            selinux: false,
            check_interval: Duration::from_secs(10),
        }
    }
}

/// Why containerd does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The binary could not be started.
    #[error("cannot start {} (is the package containerd installed?)", program.display())]
    Start { program: PathBuf, source: io::Error },
    /// It exited during its start, or never responded.
    #[error("containerd {problem}; its log is {}", log.display())]
    NotReady { problem: String, log: PathBuf },
    /// The binary does not work, or refuses the configuration.
    #[error("the installed containerd fails: {output}")]
    Trial { output: String },
    /// A file or process operation failed.
    #[error("cannot {action}")]
    Io {
        /// What was tried.
        action: String,
        source: io::Error,
    },
}

fn failed(action: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    let action = action.into();
    move |source| Error::Io { action, source }
}

/// Supervises one private containerd.
pub struct Containerd {
    program: PathBuf,
    dir: PathBuf,
    cni_bin_dir: PathBuf,
    cni_conf_dir: PathBuf,
    run_dir: Option<PathBuf>,
    cgroups: Option<Hierarchy>,
    lowers_oom_scores: bool,
    options: ContainerdOptions,
}

impl Containerd {
    /// A containerd with this binary and the root directory `dir`.
    pub fn new(
        program: &Path,
        dir: PathBuf,
        cni_bin_dir: &Path,
        cni_conf_dir: PathBuf,
    ) -> Containerd {
        Containerd {
            program: program.to_owned(),
            dir,
            cni_bin_dir: cni_bin_dir.to_owned(),
            cni_conf_dir,
            run_dir: None,
            cgroups: None,
            lowers_oom_scores: false,
            options: ContainerdOptions::default(),
        }
    }

    /// Keeps state that does not outlive a reboot below this directory.
    pub fn with_run_dir(mut self, run_dir: &Path) -> Containerd {
        self.run_dir = Some(run_dir.to_owned());
        self
    }

    /// Uses the CNI plugins that this node's pods need, and the administrator's settings.
    pub fn with_options(mut self, options: ContainerdOptions, cni_bin_dir: PathBuf) -> Containerd {
        self.cni_bin_dir = cni_bin_dir;
        self.options = options;
        self
    }

    /// Makes containerd run in the node's runtime cgroup and use the node's cgroup driver. Must be
    /// called after `with_options`.
    pub fn in_cgroups(mut self, hierarchy: Hierarchy) -> Containerd {
        self.options.systemd_cgroup = hierarchy.driver == Driver::Systemd;
        self.cgroups = Some(hierarchy);
        self
    }

    async fn move_to_cgroup(&self, running: &RunningContainerd) {
        if let Some(hierarchy) = &self.cgroups {
            protect::move_containerd(running.pid, hierarchy).await;
        }
    }

    /// Lowers the OOM scores of containerd and its shims, if `allowed`.
    pub fn with_low_oom_score(mut self, allowed: bool) -> Containerd {
        self.lowers_oom_scores = allowed;
        self
    }

    pub fn socket(&self) -> PathBuf {
        self.dir.join("containerd.sock")
    }

    fn log(&self) -> PathBuf {
        self.dir.join("containerd.log")
    }

    fn config_file(&self) -> PathBuf {
        self.dir.join("config.toml")
    }

    /// The running containerd, if any: the process that listens on the socket, or one that is
    /// starting.
    pub async fn running(&self) -> Result<Option<RunningContainerd>, Error> {
        let Ok(stream) = UnixStream::connect(self.socket()).await else {
            return Ok(self.starting());
        };
        let peer = stream
            .peer_cred()
            .map_err(failed("get the pid of the process that listens on containerd's socket"))?;
        let Some(pid) = peer.pid() else { return Ok(None) };
        Ok(RunningContainerd::watch(pid).ok())
    }

    fn pid_file(&self) -> PathBuf {
        self.dir.join("containerd.pid")
    }

    /// A containerd that was started and does not listen yet. A second one would block on the lock
    /// of its database.
    fn starting(&self) -> Option<RunningContainerd> {
        let pid: i32 = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        let running = RunningContainerd::watch(pid).ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = self.config_file();
        let mut words = command.split(|byte| *byte == 0);
        words.any(|word| word == config.as_os_str().as_encoded_bytes()).then_some(running)
    }

    async fn start(&self) -> Result<RunningContainerd, Error> {
        // Log rotation and the fingerprint are best effort, because containerd must start on a full
        // disk.
        let _ = self.rotate_log().await;
        if fs::write(self.fingerprint_file(), self.fingerprint().unwrap_or_default()).is_err() {
            let _ = fs::remove_file(self.fingerprint_file());
        }
        let log = self.open_log().map_err(failed("open containerd's log"))?;
        let errors = log.try_clone().map_err(failed("open containerd's log"))?;
        let mut command = Command::new(&self.program);
        command
            .arg("--config")
            .arg(self.config_file())
            .env("PATH", kontiki_base::programs::search_path())
            // containerd would report its own start and stop to systemd as those of this service.
            .env_remove("NOTIFY_SOCKET")
            // Each exec and exec probe writes a file there. Otherwise that is in /tmp, which may be
            // missing or full, or in the folder of a login, which ends with it.
            .env("XDG_RUNTIME_DIR", "/run")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .process_group(0)
            .kill_on_drop(false);
        restore_open_files(&mut command);
        let child = command
            .spawn()
            .map_err(|source| Error::Start { program: self.program.clone(), source })?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
        let pid = pid.ok_or_else(|| self.start_failed("exited immediately"))?;
        let running = RunningContainerd::watch(pid).map_err(failed("watch containerd"))?;
        let pid_file = self.pid_file();
        fs::write(&pid_file, pid.to_string())
            .map_err(failed(format!("write {}", pid_file.display())))?;
        // tokio reaps the child by itself after `child` is dropped.
        self.wait_until_started(&running).await?;
        tracing::info!(pid, "started containerd");
        Ok(running)
    }

    /// Only root can read the log: containerd writes its configuration to it.
    fn open_log(&self) -> io::Result<File> {
        let log = File::options().create(true).append(true).open(self.log())?;
        log.set_permissions(PermissionsExt::from_mode(0o600))?;
        Ok(log)
    }

    /// Copies and truncates a long log, because containerd keeps it open.
    async fn rotate_log(&self) -> io::Result<()> {
        if fs::metadata(self.log())?.len() <= LOG_SIZE_MAX {
            return Ok(());
        }
        let copied = tokio::fs::copy(self.log(), self.dir.join("containerd.log.1")).await;
        self.open_log()?.set_len(0).and(copied.map(drop))
    }

    fn start_failed(&self, problem: &str) -> Error {
        Error::NotReady { problem: problem.to_owned(), log: self.log() }
    }

    /// Returns the error for a containerd that has exited, with the last line of its log as the
    /// reason.
    fn exited(&self) -> Error {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let reason = log.lines().last().and_then(|line| line.strip_prefix("containerd:"));
        let reason = reason.map(|reason| format!(":{reason}")).unwrap_or_default();
        self.start_failed(&format!("exited during its start{reason}"))
    }

    async fn wait_until_started(&self, running: &RunningContainerd) -> Result<(), Error> {
        // An adopted containerd is moved too, because the kubelet that started it may have crashed
        // before moving it.
        self.move_to_cgroup(running).await;
        let socket = self.socket();
        let answering = timeout(START_TIMEOUT, wait_until_ready(&socket));
        tokio::select! { biased;
            () = running.ended() => return Err(self.exited()),
            outcome = answering => if outcome.is_ok() { return Ok(()) }
        }
        running.stop().await?;
        Err(self.start_failed("did not respond in time and was killed"))
    }
}

/// Waits until containerd responds on a socket. There is no event for that, so it polls: often
/// during the time that a start usually takes, then less often.
pub async fn wait_until_ready(socket: &Path) {
    let started = Instant::now();
    let mut notice_at = started + START_NOTICE;
    loop {
        let runtime = Runtime::new(socket);
        if runtime.version(VersionRequest::default()).await.is_ok() {
            return;
        }
        if Instant::now() >= notice_at {
            notice_at += START_NOTICE;
            tracing::warn!("containerd at {} does not respond yet", socket.display());
        }
        let is_slow = started.elapsed() > Duration::from_secs(5);
        sleep(Duration::from_millis(if is_slow { 500 } else { 20 })).await;
    }
}

/// Containers inherit the limit of open files from containerd, and some programs are slow with a
/// high limit. So containerd gets the original limit, not the raised one of this process.
#[expect(unsafe_code, reason = "what runs between fork and exec has no safe interface")]
fn restore_open_files(command: &mut Command) {
    // SAFETY: the function makes one system call and allocates nothing.
    unsafe { command.pre_exec(kontiki_base::open_files::restore) };
}

pub struct RunningContainerd {
    pid: i32,
    process: AsyncFd<OwnedFd>,
    /// The installed program, handlers and drop-ins when this containerd was last started or
    /// adopted.
    checked_against: Option<configure::Installed>,
}

impl RunningContainerd {
    /// Its process id.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    fn watch(pid: i32) -> io::Result<RunningContainerd> {
        let process = Pid::from_raw(pid).ok_or(Errno::SRCH)?;
        let process = async_fd::readable(pidfd_open(process, PidfdFlags::empty())?)?;
        Ok(RunningContainerd { pid, process, checked_against: None })
    }

    /// Waits until it exits.
    pub async fn ended(&self) {
        // The descriptor becomes readable when the process exits. An error can only mean the same.
        let _ = self.process.readable().await;
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(self.process.get_ref(), signal)?)
    }

    /// Stops it with SIGTERM, then SIGKILL. Its containers keep running.
    pub async fn stop(&self) -> Result<(), Error> {
        self.stop_with(Signal::TERM).await
    }

    async fn stop_with(&self, signal: Signal) -> Result<(), Error> {
        self.signal(signal).map_err(failed("stop containerd"))?;
        if timeout(STOP_TIMEOUT, self.ended()).await.is_err() {
            self.signal(Signal::KILL).map_err(failed("kill containerd"))?;
            self.ended().await;
        }
        Ok(())
    }
}
