//! Runs network programs such as `nft` and `iptables` with a timeout.

use std::{process::Stdio, time::Duration};

use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

/// Much longer than a transaction with a hundred thousand elements takes.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It does not exist or cannot be run.
    #[error("cannot run {program} (is it installed?)")]
    Start { program: &'static str, source: std::io::Error },
    /// It exited with an error.
    #[error("{program} failed: {message}")]
    Failed {
        program: &'static str,
        /// The first lines of its stderr.
        message: String,
    },
    #[error("{program} did not finish in {TIMEOUT:?}")]
    TimedOut { program: &'static str },
}

/// Runs a program with `input` on stdin, and returns its stdout.
pub async fn run(program: &'static str, arguments: &[&str], input: &str) -> Result<String, Error> {
    match timeout(TIMEOUT, run_to_end(program, arguments, input)).await {
        Ok(result) => result,
        Err(_) => Err(Error::TimedOut { program }),
    }
}

async fn run_to_end(
    program: &'static str,
    arguments: &[&str],
    input: &str,
) -> Result<String, Error> {
    let start = |source| Error::Start { program, source };
    let found = kontiki_base::programs::find(program);
    let mut command = Command::new(found.unwrap_or_else(|| program.into()));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().map_err(start)?;
    let mut stdin = child.stdin.take().expect("stdin was piped");
    let write = async move {
        // If the program exits early, the reason is on stderr.
        let _ = stdin.write_all(input.as_bytes()).await;
    };
    let ((), output) = tokio::join!(write, child.wait_with_output());
    let output = output.map_err(start)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message =
        String::from_utf8_lossy(&output.stderr).lines().take(3).collect::<Vec<_>>().join(" ");
    Err(Error::Failed { program, message })
}
