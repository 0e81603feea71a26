//! Transient units of systemd: slices for pods, and a scope for containerd.
//!
//! Each operation opens its own connection. A long-lived connection would receive every systemd
//! signal, and would be closed when systemd is upgraded.

mod connection;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use zbus::{OwnedObjectPath, Variant};

use self::connection::Connection;

/// systemd's private socket, which runc also uses if there is no bus daemon.
const SOCKET: &str = "/run/systemd/private";
/// The timeout of one operation. It is long because systemd does not respond while it reloads.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the processes of a scope get after SIGTERM, which shims may ignore.
const SCOPE_STOP_MICROSECONDS: u64 = 5_000_000;
const UNIT_EXISTS: &str = "org.freedesktop.systemd1.UnitExists";
const NO_SUCH_UNIT: &str = "org.freedesktop.systemd1.NoSuchUnit";

/// The D-Bus property name and value of a unit's weight or limit.
pub type Limit = (&'static str, u64);
type Properties<'a> = Vec<(&'a str, Variant<'a>)>;

#[derive(Debug, thiserror::Error)]
#[error("systemd cannot {action} {unit}")]
pub struct Error {
    action: &'static str,
    unit: String,
    source: Box<Failure>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the connection to it failed")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Encoding(#[from] zbus::Error),
    #[error("it answers the authentication with {answer:?}")]
    Authentication { answer: String },
    #[error("{message}")]
    Refused { name: String, message: String },
    #[error("the result of the job is {result:?}; journalctl has the reason")]
    Job { result: String },
    #[error("no response within {} s", OPERATION_TIMEOUT.as_secs())]
    Timeout,
}

/// A client of a systemd service manager.
pub struct Systemd {
    socket: PathBuf,
}

impl Systemd {
    /// Returns a client of the host's service manager.
    pub fn system() -> Systemd {
        Systemd::at(Path::new(SOCKET))
    }

    pub fn at(socket: &Path) -> Systemd {
        Systemd { socket: socket.to_owned() }
    }

    /// Returns whether systemd responds and manages the cgroup v2 hierarchy that this process sees.
    /// The result is false in a container that only shares the host's `/run`.
    pub async fn manages_cgroups(&self) -> bool {
        let cgroups = fs::read_to_string("/proc/1/cgroup").unwrap_or_default();
        // runc detects systemd by this directory.
        Path::new("/run/systemd/system").is_dir()
            && Path::new("/sys/fs/cgroup/init.scope").is_dir()
            && cgroups.lines().any(|line| line == "0::/init.scope")
            && matches!(tokio::time::timeout(OPERATION_TIMEOUT, self.connect()).await, Ok(Ok(_)))
    }

    /// Starts a slice with these limits, or updates the limits if the slice exists.
    pub async fn start_slice(&self, slice: &str, limits: &[Limit]) -> Result<(), Error> {
        let mut all = properties(limits);
        all.push(("Description", Variant::from("Kontiki pods")));
        // With this ordering, containers still have their volumes and the network while they stop
        // at shutdown.
        all.push(("After", Variant::from(vec!["local-fs.target", "network.target"])));
        let work = async {
            let mut connection = self.connect().await?;
            match start_transient(&mut connection, slice, all).await {
                Err(Failure::Refused { name, .. }) if name == UNIT_EXISTS => {
                    set_properties(&mut connection, slice, limits).await?;
                    run_job(&mut connection, "StartUnit", &(slice, "replace")).await
                }
                outcome => outcome,
            }
        };
        limited("start", slice, work).await
    }

    /// Changes the limits of a running unit. The change is not persisted.
    pub async fn set_limits(&self, unit: &str, limits: &[Limit]) -> Result<(), Error> {
        let work = async { set_properties(&mut self.connect().await?, unit, limits).await };
        limited("set the limits of", unit, work).await
    }

    /// Moves a process into a new scope in `slice`. At shutdown, systemd stops the units named by
    /// `outlives` before this scope.
    pub async fn start_scope(
        &self,
        scope: &str,
        pid: u32,
        slice: &str,
        outlives: &[&str],
    ) -> Result<(), Error> {
        let all = vec![
            ("Description", Variant::from("Kontiki's runtime of pods")),
            ("Slice", Variant::from(slice)),
            ("PIDs", Variant::from(vec![pid])),
            ("Before", Variant::from(outlives.to_vec())),
            // `Delegate` also keeps systemd from stopping the scope after an OOM kill of one
            // process.
            ("Delegate", Variant::from(true)),
            ("TasksMax", Variant::from(u64::MAX)),
            ("TimeoutStopUSec", Variant::from(SCOPE_STOP_MICROSECONDS)),
            ("CollectMode", Variant::from("inactive-or-failed")),
        ];
        let work = async { start_transient(&mut self.connect().await?, scope, all).await };
        limited("start", scope, work).await
    }

    /// Stops a unit, if it exists, with all units and processes in it.
    pub async fn stop(&self, unit: &str) -> Result<(), Error> {
        let work = async {
            match run_job(&mut self.connect().await?, "StopUnit", &(unit, "replace")).await {
                Err(Failure::Refused { name, .. }) if name == NO_SUCH_UNIT => Ok(()),
                outcome => outcome,
            }
        };
        limited("stop", unit, work).await
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        Connection::open(&self.socket).await
    }
}

async fn limited(
    action: &'static str,
    unit: &str,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Error> {
    let outcome = tokio::time::timeout(OPERATION_TIMEOUT, Box::pin(work)).await;
    let failed = |failure| Error { action, unit: unit.to_owned(), source: Box::new(failure) };
    outcome.unwrap_or(Err(Failure::Timeout)).map_err(failed)
}

fn properties(limits: &[Limit]) -> Properties<'static> {
    limits.iter().map(|(name, value)| (*name, Variant::from(*value))).collect()
}

async fn set_properties(
    connection: &mut Connection,
    unit: &str,
    limits: &[Limit],
) -> Result<(), Failure> {
    let until_reboot = true;
    connection.call("SetUnitProperties", &(unit, until_reboot, properties(limits))).await.map(drop)
}

async fn start_transient(
    connection: &mut Connection,
    unit: &str,
    properties: Properties<'_>,
) -> Result<(), Failure> {
    let other_units: Vec<(&str, Properties<'_>)> = Vec::new();
    run_job(connection, "StartTransientUnit", &(unit, "replace", properties, other_units)).await
}

/// Calls a method that queues a job, and waits for the job's end.
async fn run_job(
    connection: &mut Connection,
    method: &str,
    arguments: &(impl serde::Serialize + zbus::DynamicType),
) -> Result<(), Failure> {
    let job: OwnedObjectPath = connection.call(method, arguments).await?.body()?;
    loop {
        let (_, ended, _, result): (u32, OwnedObjectPath, String, String) =
            connection.signal("JobRemoved").await?.body()?;
        if ended == job {
            return if result == "done" { Ok(()) } else { Err(Failure::Job { result }) };
        }
    }
}
