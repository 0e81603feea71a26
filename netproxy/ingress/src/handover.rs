//! Passes listening sockets to the node's next process, so that clients wait during a restart and are
//! not refused.
//!
//! Each socket is also held open by a keeper: a child process that exits a few seconds after this
//! process exits or calls `exec`. The next process copies the socket from the keeper with
//! `pidfd_getfd`.
//!
//! systemd's file descriptor store is not used: it would block the ports for ever after a
//! downgrade, and not every node has systemd. The keeper is a shell, because a copy of this binary
//! would need far more memory and would prevent overwriting the binary's file.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder},
    io::{self, PipeWriter},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::fs::DirBuilderExt,
    },
    path::{Component, Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::{
    fs::fstat,
    process::{
        Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal,
    },
};
use tokio::process::{Child, Command};

/// The keeper's script. Its stdin is a pipe from this process, and its stdout is the socket. The
/// sleep covers `RestartSec`, and is short because the keeper cannot tell a final stop from a
/// restart.
const KEEPER: &str = "read -r _; exec sleep 5";
/// The socket's file descriptor in a keeper.
const STANDARD_OUTPUT: i32 = 1;
/// How long inherited sockets stay open if the node cannot start serving them. Closing them makes
/// load balancers choose another node.
const UNSERVED_MAX: Duration = Duration::from_secs(30);

/// The name prefix of Gateway sockets. Other sockets are named by their port number.
pub(crate) const GATEWAY_PREFIX: &str = "gateway-";

/// Receives sockets from the previous process, and passes sockets to the next process. The default
/// value does neither.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// The directory with one file per port, which records the keeper's process id and the socket's
    /// inode.
    directory: Option<PathBuf>,
    inherited: Arc<Mutex<BTreeMap<String, OwnedFd>>>,
}

/// Returns where the node with this data directory records its keepers.
pub fn directory(data_dir: &Path) -> PathBuf {
    let names = data_dir.components().filter(|part| matches!(part, Component::Normal(_)));
    Path::new("/run/kontiki").join(names.collect::<PathBuf>()).join("ingress")
}

/// Kills the keepers of a stopped node, which frees its ports at once.
pub fn kill_keepers(directory: &Path) {
    for record in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Ok((keeper, _)) = find(&record.path()) {
            // The keeper may just have exited.
            let _ = pidfd_send_signal(keeper, Signal::KILL);
        }
    }
}

impl Handover {
    /// Takes over the surviving sockets of these ports and of Gateways. Call this before any slow
    /// startup work.
    pub fn begin(directory: PathBuf, ports: impl IntoIterator<Item = u16>) -> Handover {
        let records = fs::read_dir(&directory).into_iter().flatten().flatten();
        let recorded = records.filter_map(|record| record.file_name().into_string().ok());
        let of_gateways = recorded.filter(|name| name.starts_with(GATEWAY_PREFIX));
        let names = ports.into_iter().map(|port| port.to_string()).chain(of_gateways);
        let inherit = |name: String| find(&directory.join(&name)).ok().map(|found| (name, found.1));
        let found: BTreeMap<String, OwnedFd> = names.filter_map(inherit).collect();
        let has_sockets = !found.is_empty();
        let inherited = Arc::new(Mutex::new(found));
        if has_sockets {
            let unserved = inherited.clone();
            // A thread is used because no tokio runtime exists yet.
            std::thread::spawn(move || {
                std::thread::sleep(UNSERVED_MAX);
                unserved.lock().clear();
            });
        }
        Handover { directory: Some(directory), inherited }
    }

    /// Closes the inherited sockets that are not wanted.
    pub fn retain(&self, is_wanted: impl Fn(&str) -> bool) {
        self.inherited.lock().retain(|port, _| is_wanted(port));
    }

    /// Leaves the inherited sockets that were never served to the next process.
    pub fn pass_on(&self) {
        let unserved = std::mem::take(&mut *self.inherited.lock());
        for (port, socket) in unserved {
            if let Some(keeper) = self.keep(&port, socket.as_fd()) {
                keeper.detach();
            }
        }
    }

    /// Takes the inherited socket of a port, with its backlog of clients.
    pub(crate) fn take(&self, port: &str) -> Option<OwnedFd> {
        self.inherited.lock().remove(port)
    }

    /// Starts the keeper of a socket. Returns `None` if handover is off, or, with a warning, if the
    /// keeper cannot be started.
    pub(crate) fn keep(&self, port: &str, socket: BorrowedFd<'_>) -> Option<Keeper> {
        let started = Keeper::start(self.directory.as_ref()?, port, socket);
        let warn = |error: &io::Error| {
            tracing::warn!(
                "Ingress port {port} will refuse clients while this node restarts: {error}. Keeping \
                 it open needs /bin/sh, a writable /run and the system call pidfd_getfd"
            );
        };
        started.inspect_err(warn).ok()
    }
}

/// Reads a keeper's record file, and returns a pidfd for the keeper and a copy of its socket.
fn find(record: &Path) -> io::Result<(OwnedFd, OwnedFd)> {
    let text = fs::read_to_string(record)?;
    let (pid, inode) = text.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
    let pid = pid.parse::<i32>().ok().filter(|pid| *pid > 0).and_then(Pid::from_raw);
    let keeper = pidfd_open(pid.ok_or(io::ErrorKind::InvalidData)?, PidfdFlags::empty())?;
    let socket = pidfd_getfd(&keeper, STANDARD_OUTPUT, PidfdGetfdFlags::empty())?;
    // The inode is checked because the process id may have been reused.
    if fstat(&socket)?.st_ino.to_string() != inode {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok((keeper, socket))
}

/// The parent's handle to a running keeper.
pub(crate) struct Keeper {
    process: Child,
    pipe: PipeWriter,
    record: PathBuf,
}

impl Keeper {
    fn start(directory: &Path, port: &str, socket: BorrowedFd<'_>) -> io::Result<Keeper> {
        // The mode lets pods with user namespaces traverse the parent directories.
        DirBuilder::new().recursive(true).mode(0o711).create(directory)?;
        let inode = fstat(socket)?.st_ino;
        let (input, pipe) = io::pipe()?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", KEEPER]).arg(format!("ingress-port-{port}")).current_dir("/");
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdin(input).stdout(socket.try_clone_to_owned()?).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let record = directory.join(port);
        let text = format!("{} {inode}", process.id().unwrap_or_default());
        // A keeper whose socket cannot be copied would only block the port for the next process.
        let recorded = kontiki_base::fs::write_atomic(&record, text, 0o600);
        if let Err(error) = recorded.and_then(|()| find(&record)) {
            let _ = process.start_kill();
            return Err(error);
        }
        Ok(Keeper { process, pipe, record })
    }

    /// Kills the keeper, to close the socket of a port that is no longer served.
    pub(crate) async fn kill(mut self) {
        let _ = self.process.kill().await;
        let _ = fs::remove_file(&self.record);
    }

    /// Leaves the keeper running. Its timer starts only when this process exits, which takes a
    /// server several seconds.
    pub(crate) fn detach(self) {
        std::mem::forget(self.pipe);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Binds a port, and leaves it open only in a keeper. Returns the port and the keeper.
    fn kept(directory: &Path) -> (u16, Keeper) {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        (port, Keeper::start(directory, &port.to_string(), socket.as_fd()).unwrap())
    }

    #[tokio::test]
    async fn next_process_accepts_the_clients_that_have_waited() {
        let directory = tempfile::tempdir().unwrap();
        let (port, keeper) = kept(directory.path());
        let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let next = Handover::begin(directory.path().to_owned(), [port]);
        keeper.kill().await;
        let socket = TcpListener::from(next.take(&port.to_string()).unwrap());
        assert_eq!(socket.accept().unwrap().1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn clients_outlast_a_process_that_never_serves() {
        let directory = tempfile::tempdir().unwrap();
        let (port, keeper) = kept(directory.path());
        let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let refusing = Handover::begin(directory.path().to_owned(), [port]);
        keeper.kill().await;
        refusing.pass_on();
        let next = Handover::begin(directory.path().to_owned(), [port]);
        kill_keepers(directory.path());
        let socket = TcpListener::from(next.take(&port.to_string()).unwrap());
        assert_eq!(socket.accept().unwrap().1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn port_that_is_not_served_is_freed() {
        let directory = tempfile::tempdir().unwrap();
        let (port, mut keeper) = kept(directory.path());
        let next = Handover::begin(directory.path().to_owned(), [port]);
        kill_keepers(directory.path());
        keeper.process.wait().await.unwrap();
        TcpListener::bind(("127.0.0.1", port)).unwrap_err();
        next.retain(|_| false);
        TcpListener::bind(("127.0.0.1", port)).unwrap();
    }

    #[tokio::test]
    async fn stale_and_damaged_records_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let (port, keeper) = kept(directory.path());
        let other_socket = format!("{} 1", keeper.process.id().unwrap());
        for text in [other_socket.as_str(), "", "0 1", "-1 1", "a b"] {
            fs::write(directory.path().join(port.to_string()), text).unwrap();
            let next = Handover::begin(directory.path().to_owned(), [port]);
            assert!(next.take(&port.to_string()).is_none(), "{text}");
        }
        keeper.kill().await;
    }
}
