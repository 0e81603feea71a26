//! The services of a host, and other programs that the commands run.

use std::{
    ffi::OsStr,
    io,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use kontiki_base::{fs::write_atomic, programs};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
};

pub(crate) const UNITS: &str = "/etc/systemd/system";

/// A service, named without `.service`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unit(pub(crate) &'static str);

pub(crate) const SERVER: Unit = Unit("kontiki");
pub(crate) const AGENT: Unit = Unit("kontiki-agent");

impl Unit {
    pub(crate) async fn exists(self) -> Result<bool> {
        let state = systemctl(&["show", "--property=LoadState", "--value", self.0]).await?;
        Ok(state.trim() == "loaded")
    }

    pub(crate) async fn is_active(self) -> bool {
        systemctl(&["is-active", self.0]).await.is_ok()
    }

    /// Starts the service without waiting. k3s reports that it is ready only once it has reached an
    /// API server, which may be started later.
    pub(crate) async fn start(self) -> Result<()> {
        systemctl(&["--no-block", "start", self.0]).await.map(drop)
    }

    pub(crate) async fn stop(self) -> Result<()> {
        systemctl(&["stop", self.0]).await.map(drop)
    }

    pub(crate) async fn enable_and_start(self) -> Result<()> {
        systemctl(&["enable", self.0]).await?;
        self.start().await
    }

    pub(crate) async fn disable_and_stop(self) -> Result<()> {
        systemctl(&["disable", self.0]).await?;
        self.stop().await
    }

    /// Stops the service, and keeps it from starting. Unlike disabling it, this also holds against
    /// the upgrade of a package, and leaves nothing to remember for the way back.
    pub(crate) async fn hold(self) -> Result<()> {
        let path = self.drop_in();
        let text = format!(
            "# Kontiki has replaced this service. `kontiki import back` removes this file.\n\
             [Unit]\nConditionPathExists=!{}\n",
            path.display()
        );
        write_file(&path, &text, 0o644)?;
        systemctl(&["daemon-reload"]).await?;
        self.stop().await
    }

    pub(crate) fn is_held(self) -> bool {
        self.drop_in().exists()
    }

    pub(crate) async fn release_and_start(self) -> Result<()> {
        remove_file(&self.drop_in())?;
        systemctl(&["daemon-reload"]).await?;
        self.start().await
    }

    fn drop_in(self) -> PathBuf {
        Path::new(UNITS).join(format!("{}.service.d/kontiki-import.conf", self.0))
    }
}

async fn systemctl(arguments: &[&str]) -> Result<String> {
    run(Path::new("systemctl"), arguments, "").await
}

/// Writes a file durably, and creates its folder if necessary.
pub(crate) fn write_file(path: &Path, text: &str, mode: u32) -> Result<()> {
    let write = || {
        let folder = path.parent().unwrap_or(path);
        std::fs::create_dir_all(folder)?;
        kontiki_base::fs::sync_directory(folder.parent().unwrap_or(folder))?;
        write_atomic(path, text, mode)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Removes a file durably, if it exists. One that came back after a power cut could start or stop
/// a service.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    kontiki_files::remove_if_exists(path)?;
    match path.parent().filter(|folder| folder.exists()) {
        Some(folder) => Ok(kontiki_base::fs::sync_directory(folder)?),
        None => Ok(()),
    }
}

/// Runs a program with `input` on stdin, and returns its stdout. There is no time limit, because
/// stopping a service or exporting an image takes as long as it takes.
pub(crate) async fn run(
    program: &Path,
    arguments: &[impl AsRef<OsStr>],
    input: &str,
) -> Result<String> {
    let mut command = Command::new(programs::find(program).unwrap_or_else(|| program.to_owned()));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot run {}", program.display()))?;
    let mut stdin = child.stdin.take().expect("stdin was piped");
    let write = async move {
        // If the program exits early, the reason is on stderr.
        let _ = stdin.write_all(input.as_bytes()).await;
    };
    let ((), output) = tokio::join!(write, child.wait_with_output());
    let output = output?;
    let words: Vec<_> = arguments.iter().map(|word| word.as_ref().to_string_lossy()).collect();
    ensure!(
        output.status.success(),
        "`{} {}` failed: {}",
        program.display(),
        words.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Starts a process that outlasts this command and its terminal.
pub(crate) fn spawn_detached(mut command: Command) -> io::Result<Child> {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    #[expect(unsafe_code, reason = "the closure makes one system call, which is safe after a fork")]
    unsafe {
        command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?));
    }
    command.spawn()
}
