//! Runs commands on this machine, and starts named background processes that a later run can find
//! again.

use std::{
    fs::{self, File},
    io::Write,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_testkit::eventually_blocking;

/// Runs a command with a short input, and returns what it prints.
pub(crate) fn output(command: &mut Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
    child.stdin.take().context("no stdin")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{command:?} failed: {stdout}{}", stderr.trim());
    Ok(stdout.trim().to_owned())
}

pub(crate) fn shell(script: &str) -> Result<String> {
    output(Command::new("sh").args(["-ec", script]), "")
}

/// Starts a process that may outlive this one. It writes to `NAME.log`, and `NAME.former.log`
/// keeps what earlier ones wrote.
pub(crate) fn start(name: &str, command: &mut Command) -> Result<u32> {
    let file = format!("{name}.log");
    if let Ok(former) = fs::read(&file) {
        File::options()
            .create(true)
            .append(true)
            .open(format!("{name}.former.log"))?
            .write_all(&former)?;
    }
    let log = File::create(file)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let pid = command.spawn().with_context(|| format!("cannot start {command:?}"))?.id();
    fs::write(format!("{name}.pid"), pid.to_string())?;
    Ok(pid)
}

/// Returns the PID of the named process, if it is running. PIDs are reused, so the process must
/// also have the expected log file as its stderr.
pub(crate) fn find(name: &str) -> Option<u32> {
    let pid = fs::read_to_string(format!("{name}.pid")).ok()?.parse().ok()?;
    let log = fs::canonicalize(format!("{name}.log")).ok()?;
    (fs::read_link(format!("/proc/{pid}/fd/2")).ok()? == log).then_some(pid)
}

pub(crate) fn kill(name: &str) -> Result<()> {
    let Some(pid) = find(name) else { return Ok(()) };
    shell(&format!("kill -KILL {pid}"))?;
    eventually_blocking(format!("{name} ends"), Duration::from_secs(60), || find(name).is_none())
}
