//! One host of the lab: a set of namespaces with process 1, an address and a disk of its own.
//!
//! A host is powered on for as long as its process 1 lives. When that process is killed, the kernel
//! removes everything in the host at once: daemons, containers, mounts, and the network with its
//! rules and routes. As on a real machine, only the disk (a directory here) survives a power cut.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    net::{IpAddr, SocketAddr, TcpListener},
    os::{
        fd::AsRawFd,
        unix::{fs::MetadataExt, process::CommandExt},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::Mutex,
    time::Duration,
};

use anyhow::{Context, bail, ensure};

use crate::{
    daemon::{Daemon, Signal, send},
    namespaces::{self, Network, Scope},
};

/// Where a node keeps its local volumes, seen from inside its host.
pub const LOCAL_VOLUMES: &str = "/var/lib/kontiki/kubelet/local-volumes";
const LOG_TAIL_LINES: usize = 20;
const VAR_LIB: &str = "var-lib";

/// Directories whose paths programs hard-code, each bound to a directory of the host's own disk.
/// All of `/var/lib` is among them, because a node decides whether `kubelet` there is a link.
const DISK_BINDS: [(&str, &str); 4] = [
    (VAR_LIB, "/var/lib"),
    ("var-lib-kontiki", "/var/lib/kontiki"),
    ("var-log-containers", "/var/log/containers"),
    ("var-log-pods", "/var/log/pods"),
];

#[derive(Debug)]
pub struct Host {
    name: String,
    /// Unique on the machine: the lab's name and the host's.
    full_name: String,
    addresses: Mutex<Vec<IpAddr>>,
    disk: PathBuf,
    init_program: PathBuf,
    init: Mutex<Option<Child>>,
}

impl Host {
    pub(crate) fn new(lab: &str, name: &str, addresses: Vec<IpAddr>, directory: &Path) -> Host {
        Host {
            name: name.to_owned(),
            full_name: format!("{lab}.{name}"),
            addresses: Mutex::new(addresses),
            disk: directory.join(name),
            init_program: directory.join("lab-init"),
            init: Mutex::new(None),
        }
    }

    /// Its name, which is also its hostname.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its address on the lab's network, the IPv4 one if it has both.
    pub fn address(&self) -> IpAddr {
        self.addresses()[0]
    }

    /// All its addresses: one, or one of each family.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.addresses.lock().expect("no code panics while it holds this lock").clone()
    }

    pub(crate) fn set_address(&self, address: IpAddr) {
        *self.addresses.lock().expect("no code panics while it holds this lock") = vec![address];
    }

    /// Returns the host's disk directory, which survives a power cut.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// The cgroup that everything of this host which uses cgroups must live under.
    pub fn cgroup(&self) -> String {
        format!("/{}", self.full_name)
    }

    pub fn pods_cgroup(&self) -> String {
        format!("{}/kubepods", self.cgroup())
    }

    pub fn is_on(&self) -> bool {
        self.lock().is_some()
    }

    /// Returns the last lines of `NAME.log` on the host's disk, or an empty string if there is no
    /// such log.
    pub fn log_tail(&self, name: &str) -> String {
        let log = fs::read_to_string(self.disk.join(format!("{name}.log"))).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }

    /// Process 1 of the host, for `nsenter --target`.
    pub fn init_pid(&self) -> anyhow::Result<u32> {
        let guard = self.lock();
        let init = guard.as_ref().with_context(|| format!("host {} is off", self.name))?;
        Ok(init.id())
    }

    /// Translates an absolute path inside the host into a path that this process can open, through
    /// the host's mounts.
    pub fn path(&self, inside: &str) -> anyhow::Result<PathBuf> {
        Ok(format!("/proc/{}/root{inside}", self.init_pid()?).into())
    }

    /// The host's network, for threads of this process that speak from inside it.
    pub fn network(&self) -> anyhow::Result<Network> {
        let pid = self.init_pid()?;
        Network::from_process(pid).with_context(|| format!("open the network of {}", self.name))
    }

    /// A socket listening inside the host.
    pub fn listen(&self, address: SocketAddr) -> anyhow::Result<TcpListener> {
        let listener = self.network()?.run(|| TcpListener::bind(address));
        listener.with_context(|| format!("listen on {address} in {}", self.name))
    }

    /// Runs a program in the host to its end.
    pub fn output(&self, command: &mut Command) -> anyhow::Result<Output> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = self.start(command, Scope::Host)?;
        child.wait_with_output().with_context(|| format!("wait for {command:?}"))
    }

    /// Runs a program in the host and expects it to succeed; gives its standard output.
    pub fn run(&self, words: &[&str]) -> anyhow::Result<String> {
        let [program, arguments @ ..] = words else { bail!("no program to run") };
        let output = self.output(Command::new(program).args(arguments))?;
        stdout_of(&format!("{} on {}", words.join(" "), self.name), &output)
    }

    /// Starts a daemon in the host; what it prints goes to `NAME.log` on the host's disk.
    pub fn spawn(&self, name: &str, command: &mut Command) -> anyhow::Result<Daemon> {
        let path = self.disk.join(format!("{name}.log"));
        let log = fs::File::options().create(true).append(true).open(&path);
        let log = log.with_context(|| format!("open {}", path.display()))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Daemon::watch(self.start(command, Scope::Host)?))
    }

    /// Runs a program of the machine in the host's network only.
    pub(crate) fn plumb(&self, words: &[&str]) -> anyhow::Result<String> {
        let [program, arguments @ ..] = words else { bail!("no program to run") };
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = self.start(&mut command, Scope::Network)?.wait_with_output()?;
        stdout_of(&format!("{} in the network of {}", words.join(" "), self.name), &output)
    }

    /// Hangs every process of the host, containers included, at one instant.
    pub fn pause(&self) -> anyhow::Result<()> {
        // Pid -1 means every process in the PID namespace except the sender and process 1.
        self.run(&["sh", "-c", "kill -STOP -1"]).map(drop)
    }

    pub fn resume(&self) -> anyhow::Result<()> {
        self.run(&["sh", "-c", "kill -CONT -1"]).map(drop)
    }

    pub(crate) fn boot(&self) -> anyhow::Result<()> {
        let mut guard = self.lock();
        ensure!(guard.is_none(), "host {} is on already", self.name);
        let mut command = Command::new(&self.init_program);
        command.arg0("kontiki-lab-init").arg(&self.full_name).arg(&self.name);
        for (directory, target) in DISK_BINDS {
            let source = self.disk.join(directory);
            let mount_point = match target.strip_prefix("/var/lib/") {
                Some(name) => self.disk.join(VAR_LIB).join(name),
                None => target.into(),
            };
            for path in [&source, &mount_point] {
                fs::create_dir_all(path).with_context(|| format!("make {}", path.display()))?;
            }
            command.arg(source).arg(target);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut init = namespaces::spawn_init(&mut command).context("start process 1 of a host")?;
        let mut word = String::new();
        let stdout = init.stdout.take().expect("stdout was piped");
        let _ = BufReader::new(stdout.take(4096)).read_line(&mut word);
        if word.trim() != "ready" {
            let _ = init.kill();
            let _ = init.wait();
            bail!("host {} does not start: {}", self.name, word.trim());
        }
        *guard = Some(init);
        Ok(())
    }

    /// Kills everything in the host and waits until it is gone.
    pub(crate) fn kill(&self) {
        let volumes = self.mounted_volumes().unwrap_or_default();
        let Some(mut init) = self.lock().take() else { return };
        send(init.id(), Signal::Kill);
        // A frozen file system outlives the host, and writers that are blocked on it cannot be
        // killed.
        while !volumes.is_empty() && matches!(init.try_wait(), Ok(None)) {
            volumes.iter().for_each(thaw);
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = init.wait();
        volumes.iter().for_each(thaw);
    }

    /// Opens the roots of the host's local volumes. They are found by their mounts, because the
    /// disk may have failed.
    fn mounted_volumes(&self) -> anyhow::Result<Vec<fs::File>> {
        let mounts = fs::read_to_string(format!("/proc/{}/mounts", self.init_pid()?))?;
        let machine = self.disk.metadata()?.dev();
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        Ok(points
            .filter(|point| Path::new(point).parent() == Some(Path::new(LOCAL_VOLUMES)))
            .filter_map(|point| fs::File::open(self.path(point).ok()?).ok())
            .filter(|root| root.metadata().is_ok_and(|root| root.dev() != machine))
            .collect())
    }

    fn start(&self, command: &mut Command, scope: Scope) -> anyhow::Result<Child> {
        let pid = self.init_pid()?;
        namespaces::spawn(pid, scope, command)
            .with_context(|| format!("start {:?} on {}", command.get_program(), self.name))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        self.init.lock().expect("no code panics while it holds this lock")
    }
}

/// Thaws a file system, if it is frozen.
fn thaw(root: &fs::File) {
    const FITHAW: libc::Ioctl = 0xc004_5878;
    #[expect(unsafe_code, reason = "the ioctl does not use its argument")]
    unsafe {
        libc::ioctl(root.as_raw_fd(), FITHAW, 0);
    }
}

/// Returns a program's stdout, or an error with its output if it failed.
fn stdout_of(what: &str, output: &Output) -> anyhow::Result<String> {
    let text = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(text.into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    bail!("{what} failed ({}): {} {}", output.status, stderr.trim(), text.trim())
}
