//! A server without an agent, for load generators and comparisons.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use crate::environment::{capture, say};

/// How long the server may take to become ready.
const READY_MAX: Duration = Duration::from_secs(60);

/// The server to measure. Dropping it kills the process and deletes its directory.
pub(crate) struct Server {
    child: Child,
    program: PathBuf,
    directory: PathBuf,
    started: Instant,
}

impl Server {
    /// Starts the command of a binary as a server.
    pub(crate) fn start(mut command: Command) -> Result<Server> {
        let program = PathBuf::from(command.get_program());
        let directory = std::env::temp_dir().join(format!("kontiki-bench-{}", std::process::id()));
        fs::create_dir_all(&directory)?;
        let log = fs::File::create(directory.join("log"))?;
        let flags = [
            "server",
            "--no-agent",
            "--node-name=bench",
            "--bind-address=127.0.0.1",
            "--api-port=16443",
            "--peer-port=12380",
            "--store-port=12379",
        ];
        let started = Instant::now();
        let child = command
            .args(flags)
            .arg("--data-dir")
            .arg(directory.join("data"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Server { child, program, directory, started })
    }

    /// Adds this server's kubeconfig and process id to a load generator's command.
    pub(crate) fn measure<'a>(&self, generator: &'a mut Command) -> &'a mut Command {
        let pid = format!("--pid=server={}", self.child.id());
        generator.arg("--kubeconfig").arg(self.kubeconfig()).arg(pid)
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.directory.join("data/admin.kubeconfig")
    }

    pub(crate) fn wait_until_ready(&self) -> Result<Duration> {
        loop {
            let probe = Command::new(&self.program)
                // An instrumented binary would leave its profile in the working directory.
                .env("LLVM_PROFILE_FILE", self.directory.join("probe.profraw"))
                .args(["get", "--raw=/readyz", "--kubeconfig"])
                .arg(self.kubeconfig())
                .output()?;
            if probe.status.success() {
                return Ok(self.started.elapsed());
            }
            ensure!(
                self.started.elapsed() < READY_MAX,
                "the server is not ready: {}",
                String::from_utf8_lossy(&probe.stderr).trim()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends SIGTERM to the server, and checks that it exits successfully.
    pub(crate) fn stop(mut self) -> Result<()> {
        capture(Command::new("sh").args(["-c", "kill $0"]).arg(self.child.id().to_string()))?;
        let status = self.child.wait()?;
        ensure!(status.success(), "the server ended with {status}");
        Ok(())
    }

    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        Ok(kibibytes.context("no VmRSS")? * 1024)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait().map(|_| ())) {
            say(&format!("cannot stop the server: {error}"));
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
