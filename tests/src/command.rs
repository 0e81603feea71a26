//! Running commands to their end.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    thread,
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use kontiki_testkit::programs;

/// Sends a process the signal with a name such as `STOP`.
pub fn signal(pid: u32, name: &str) -> Result<()> {
    let status = Command::new("kill").arg(format!("-{name}")).arg(pid.to_string()).status()?;
    ensure!(status.success(), "kill -{name}: {status}");
    Ok(())
}

#[derive(Clone, Debug)]
pub struct Finished {
    /// The exit code; `None` if it was killed.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// Its stdout, if it succeeded.
    pub fn success(self) -> Result<String> {
        ensure!(self.code == Some(0), "exit code {:?}, stderr: {}", self.code, self.stderr.trim());
        Ok(self.stdout)
    }

    /// Its stderr, if it failed.
    pub fn failure(self) -> Result<String> {
        ensure!(self.code != Some(0), "it succeeded, stdout: {}", self.stdout.trim());
        Ok(self.stderr)
    }
}

/// Returns the binary under test: `$KONTIKI_BIN`, or the one in the target directory of the tests.
pub fn kontiki_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("KONTIKI_BIN") {
        return Ok(PathBuf::from(path));
    }
    programs::built("kontiki")
}

/// A `kontiki` command without the environment's `KONTIKI_*` variables and kubeconfig.
pub fn kontiki<S: AsRef<std::ffi::OsStr>>(arguments: &[S]) -> Result<Command> {
    let mut command = Command::new(kontiki_binary()?);
    command.args(arguments).stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KONTIKI_") {
            command.env_remove(name);
        }
    }
    command.env_remove("KUBECONFIG");
    Ok(command)
}

/// Runs a `kontiki` verb to its end.
pub fn run_kontiki(arguments: &[&str]) -> Result<Finished> {
    run(kontiki(arguments)?, None)
}

/// Returns a command that runs the real kubectl.
pub fn kubectl(kubeconfig: &Path, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(programs::kubectl()?);
    command.arg("--kubeconfig").arg(kubeconfig).args(arguments).stdin(Stdio::null());
    Ok(command)
}

/// Runs a command to its end, or kills it when it takes too long.
pub fn run(mut command: Command, input: Option<&str>) -> Result<Finished> {
    let text = format!("{command:?}");
    if input.is_some() {
        command.stdin(Stdio::piped());
    }
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot start {text}"))?;
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        let input = input.to_owned();
        thread::spawn(move || std::io::Write::write_all(&mut stdin, input.as_bytes()));
    }
    let id = child.id().to_string();
    let watchdog = Watchdog::start(id);
    let Output { status, stdout, stderr } =
        child.wait_with_output().with_context(|| format!("cannot wait for {text}"))?;
    drop(watchdog);
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(Finished { code: status.code(), stdout: text(stdout), stderr: text(stderr) })
}

/// Kills a process that outlives [`crate::TIMEOUT`].
struct Watchdog {
    done: std::sync::mpsc::Sender<()>,
}

impl Watchdog {
    fn start(id: String) -> Watchdog {
        let (done, ended) = std::sync::mpsc::channel::<()>();
        let deadline = Instant::now() + crate::TIMEOUT;
        thread::spawn(move || {
            let left = deadline.saturating_duration_since(Instant::now());
            if ended.recv_timeout(left) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                let _ = Command::new("kill").args(["-9", &id]).status();
            }
        });
        Watchdog { done }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.done.send(());
    }
}
