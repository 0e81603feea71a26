//! Notifies the watchdog of systemd, if the service's unit has `WatchdogSec`.
//!
//! A restart cures a process that hangs, but makes overload or a lost quorum worse. So a thread of
//! its own sends the notifications, and does not depend on the store, the API or containerd. It
//! holds them back only while an async runtime has been stalled for minutes.

use std::{
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    sync::Mutex,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::{runtime::Handle, task::JoinHandle};

/// The timeout must be longer than this, as for Kubernetes' kubelet.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// systemd advises two. With four, a busy machine may delay one by three quarters of the timeout.
const NOTIFICATIONS_PER_TIMEOUT: u32 = 4;
/// How long an empty task may wait for the runtime. Overload delays tasks by seconds.
const STALL_MAX: Duration = Duration::from_secs(5 * 60);

static RUNTIMES: Mutex<Vec<(Handle, RuntimeProbe)>> = Mutex::new(Vec::new());

/// Starts the notifications if systemd expects them. They go on until the process ends or executes
/// another binary, which inherits the variables and the process id.
pub fn start() -> Result<()> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let Some(settings) = Settings::read(variable, std::process::id())? else { return Ok(()) };
    let socket = UnixDatagram::unbound().context("cannot open a socket for systemd's watchdog")?;
    thread::Builder::new()
        .name("watchdog".to_owned())
        .spawn(move || notify_periodically(&socket, &settings))
        .context("cannot start the thread for systemd's watchdog")?;
    Ok(())
}

/// Makes further notifications depend on this runtime too.
pub fn observe(runtime: &Handle) {
    RUNTIMES.lock().expect("no holder panics").push((runtime.clone(), RuntimeProbe::default()));
}

/// Must be called once in each interval.
fn is_any_stalled(interval: Duration) -> bool {
    let mut is_stalled = false;
    for (runtime, probe) in RUNTIMES.lock().expect("no holder panics").iter_mut() {
        is_stalled |= probe.is_stalled(runtime, interval);
    }
    is_stalled
}

#[derive(Debug)]
struct Settings {
    address: SocketAddr,
    interval: Duration,
}

impl Settings {
    /// Returns `None` if systemd has no watchdog for this process.
    fn read(variable: impl Fn(&str) -> Option<String>, own_pid: u32) -> Result<Option<Settings>> {
        let Some(microseconds) = variable("WATCHDOG_USEC") else { return Ok(None) };
        let Some(socket) = variable("NOTIFY_SOCKET") else { return Ok(None) };
        // The variables may be inherited from another service that has started this process.
        if variable("WATCHDOG_PID").is_some_and(|pid| pid != own_pid.to_string()) {
            return Ok(None);
        }
        let timeout = microseconds.parse().map(Duration::from_micros).with_context(|| {
            format!("WATCHDOG_USEC must be a number of microseconds, not {microseconds:?}")
        })?;
        ensure!(
            timeout > TIMEOUT_MIN,
            "the timeout {timeout:?} of systemd's watchdog must be longer than {TIMEOUT_MIN:?}; \
             set WatchdogSec=60 in the unit"
        );
        let address = match socket.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(&socket),
        };
        let address = address
            .with_context(|| format!("NOTIFY_SOCKET must name a Unix socket, not {socket:?}"))?;
        Ok(Some(Settings { address, interval: timeout / NOTIFICATIONS_PER_TIMEOUT }))
    }
}

fn notify_periodically(socket: &UnixDatagram, settings: &Settings) {
    let Settings { address, interval } = settings;
    loop {
        if is_any_stalled(*interval) {
            tracing::error!("tasks have hung for {STALL_MAX:?}; not notifying systemd's watchdog");
        } else if let Err(error) = socket.send_to_addr(b"WATCHDOG=1", address) {
            tracing::warn!("cannot notify systemd's watchdog at {address:?}: {error}");
        }
        thread::sleep(*interval);
    }
}

/// Measures how long a runtime takes to run an empty task.
#[derive(Default)]
struct RuntimeProbe {
    task: Option<JoinHandle<()>>,
    /// The sum of the intervals. A clock would also count a pause of the whole machine.
    waited: Duration,
}

impl RuntimeProbe {
    /// Must be called once in each interval. A runtime that was shut down cancels the task, so the
    /// end of the process is no stall.
    fn is_stalled(&mut self, runtime: &Handle, interval: Duration) -> bool {
        if self.task.as_ref().is_none_or(JoinHandle::is_finished) {
            self.task = Some(runtime.spawn(async {}));
            self.waited = Duration::ZERO;
        } else {
            self.waited += interval;
        }
        self.waited >= STALL_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the settings of process 7 from words of the form `NAME=VALUE`.
    fn read(environment: &str) -> Result<Option<Settings>> {
        let variable = |name: &str| {
            let mut pairs = environment.split(' ').filter_map(|word| word.split_once('='));
            pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
        };
        Settings::read(variable, 7)
    }

    #[test]
    fn only_a_watchdog_for_this_process_is_notified() {
        for (environment, expected) in [
            ("NOTIFY_SOCKET=/a", "off"),
            ("WATCHDOG_USEC=10000000", "off"),
            ("NOTIFY_SOCKET=/a WATCHDOG_USEC=10000000", "2.5s"),
            ("NOTIFY_SOCKET=/a WATCHDOG_USEC=10000000 WATCHDOG_PID=7", "2.5s"),
            ("NOTIFY_SOCKET=/a WATCHDOG_USEC=1 WATCHDOG_PID=8", "off"),
            ("NOTIFY_SOCKET=/a WATCHDOG_USEC=1000000", "must be longer than 1s"),
            ("NOTIFY_SOCKET=/a WATCHDOG_USEC=-1", "microseconds, not \"-1\""),
        ] {
            let outcome = match read(environment) {
                Ok(None) => "off".to_owned(),
                Ok(Some(settings)) => format!("{:?}", settings.interval),
                Err(error) => error.to_string(),
            };
            assert!(outcome.contains(expected), "{environment}: {outcome}");
        }
        let settings = read("NOTIFY_SOCKET=@a WATCHDOG_USEC=10000000").unwrap().unwrap();
        assert_eq!(settings.address.as_abstract_name(), Some(&b"a"[..]));
    }

    #[test]
    fn runtime_is_stalled_after_five_minutes_without_running_a_task() {
        // This kind of runtime runs tasks only during `block_on`.
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        let mut probe = RuntimeProbe::default();
        let mut minutes_until_stall =
            || (0..10).find(|_| probe.is_stalled(&handle, Duration::from_secs(60)));
        assert_eq!(minutes_until_stall(), Some(5));
        runtime.block_on(handle.spawn(async {})).unwrap();
        assert_eq!(minutes_until_stall(), Some(5), "progress resets the count");
        drop(runtime);
        assert_eq!(minutes_until_stall(), None, "a shutdown is no stall");
    }
}
