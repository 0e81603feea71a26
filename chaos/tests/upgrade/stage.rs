//! A cluster whose hosts each have their own installed binary. Only `w2` has a service manager.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_lab::{
    Daemon, Host,
    cluster::{Cluster, product},
    progress::Progress,
};
use kontiki_testkit::eventually;

use crate::installed;

pub(crate) const HOSTS: [&str; 5] = ["s1", "s2", "s3", "w1", "w2"];
pub(crate) const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// The hosts with a worker.
pub(crate) const NODES: [&str; 3] = ["s1", "w1", "w2"];
pub(crate) const STEP_MAX: Duration = Duration::from_secs(120);
/// A minimal service manager. It restarts the service in a loop, and sets `SYSTEMD_EXEC_PID` as
/// systemd does.
const MANAGER: &str =
    r#"while :; do sh -c 'SYSTEMD_EXEC_PID=$$ exec "$0" "$@"' "$0" "$@"; sleep 0.5; done"#;

pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    /// The product's binary. `new` is a copy with one more byte.
    pub(crate) old: PathBuf,
    pub(crate) new: PathBuf,
    daemons: Mutex<BTreeMap<String, Daemon>>,
    progress: Progress,
}

impl Stage {
    pub(crate) fn new(cluster: Cluster) -> Result<Stage> {
        let lab = cluster.lab();
        let old = lab.directory().join("old");
        let new = lab.directory().join("new");
        // Every host reads all of it, several times.
        ensure!(Command::new("strip").arg(product()?).arg("-o").arg(&old).status()?.success());
        fs::copy(&old, &new)?;
        fs::File::options().append(true).open(&new)?.write_all(b"\0")?;
        let stage =
            Stage { cluster, old, new, daemons: Mutex::default(), progress: Progress::default() };
        stage.install(&HOSTS[..4], &stage.old)?;
        // A copy has no second hard link, like a file from a package. So this host has to copy the
        // running binary.
        fs::copy(&stage.old, stage.installed("w2"))?;
        Ok(stage)
    }

    /// Starts all hosts and the apps.
    pub(crate) async fn start(&self) -> Result<()> {
        fs::write(self.servers_config(), "cluster-version: 2\n")?;
        self.start_service("s1", &[])?;
        let token = |role: &str| fs::read_to_string(self.cluster.data("s1").ok()?.join(role)).ok();
        eventually("there are tokens", STEP_MAX, async || {
            token("server-token").and(token("agent-token")).is_some()
        })
        .await?;
        for name in &HOSTS[1..] {
            let token = token(if SERVERS.contains(name) { "server-token" } else { "agent-token" });
            let token = token.context("no token")?;
            self.start_service(name, &self.cluster.join_flags(name, token.trim())?)?;
        }
        let apply = async || self.cluster.apply(include_str!("apps.yaml"));
        eventually("the apps are applied", STEP_MAX, apply).await?;
        let count = |words: &[&str], text| {
            self.cluster.kontiki(words).map_or(0, |s| s.matches(text).count())
        };
        eventually("all servers vote", STEP_MAX, async || count(&["member", "list"], "voter") == 2)
            .await?;
        eventually("all pods are ready", STEP_MAX, async || {
            count(&["get", "pods"], "1/1") == NODES.len() + 1
        })
        .await
    }

    fn start_service(&self, name: &str, join: &[String]) -> Result<()> {
        let mut command = Command::new(self.installed(name));
        if name == "w2" {
            command = Command::new("sh");
            command.args(["-c", MANAGER]).arg(self.installed(name));
        }
        command.args(self.cluster.arguments(name)?);
        if SERVERS.contains(&name) {
            command.arg("--config").arg(self.servers_config());
        }
        let daemon = self.host(name).spawn("kontiki", command.args(join))?;
        self.daemons.lock().expect("no panics").insert(name.to_owned(), daemon);
        Ok(())
    }

    fn servers_config(&self) -> PathBuf {
        self.cluster.lab().directory().join("servers.yaml")
    }

    /// From their next start on, servers would raise the cluster version, as a newer release does.
    pub(crate) fn drop_cluster_version_flag(&self) -> Result<()> {
        Ok(fs::write(self.servers_config(), "")?)
    }

    pub(crate) fn cluster_version(&self) -> Result<u64> {
        let status: Value =
            serde_json::from_str(&self.cluster.kontiki(&["member", "status", "-o", "json"])?)?;
        status["clusterVersion"].as_u64().context("no cluster version")
    }

    pub(crate) fn host(&self, name: &str) -> &Host {
        self.cluster.lab().host(name).expect("a host of the lab")
    }

    /// The process that was started on a host.
    pub(crate) fn daemon(&self, name: &str) -> Daemon {
        self.daemons.lock().expect("no panics")[name].clone()
    }

    pub(crate) fn installed(&self, host: &str) -> PathBuf {
        installed::path(self.host(host))
    }

    pub(crate) fn install(&self, hosts: &[&str], binary: &Path) -> Result<()> {
        installed::replace(self.cluster.lab(), hosts, binary)
    }

    pub(crate) fn script(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.cluster.lab().directory().join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path)
    }

    /// The ids of a host's processes that were started as `kontiki WORDS`.
    pub(crate) fn processes(&self, host: &str, words: &str) -> Vec<String> {
        let pattern = format!("^{} {words}", self.installed(host).display());
        let found = self.host(host).run(&["pgrep", "--full", &pattern]).unwrap_or_default();
        found.split_whitespace().map(str::to_owned).collect()
    }

    /// Returns the process id of a host's service. Further matches are forked children that have
    /// not called `exec` yet.
    pub(crate) fn service(&self, host: &str) -> Result<String> {
        self.processes(host, "(server|agent)").into_iter().next().context("no service runs")
    }

    /// Fails unless the hosts run and have installed these binaries, which differ in size.
    pub(crate) fn expect(&self, hosts: &[&str], runs: &Path, installed: &Path) -> Result<()> {
        let size = |path: &Path| fs::metadata(path).map(|found| found.len());
        for host in hosts {
            let running = format!("/proc/{}/exe", self.service(host)?);
            let running = self.host(host).run(&["stat", "-Lc", "%s", &running])?;
            ensure!(running.trim() == size(runs)?.to_string(), "{host} does not run {runs:?}");
            ensure!(size(&self.installed(host))? == size(installed)?, "{host} lacks {installed:?}");
        }
        Ok(())
    }

    fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(product()?);
        command.args(words).env("KUBECONFIG", self.cluster.data("s2")?.join("admin.kubeconfig"));
        Ok(command)
    }

    /// Starts `kontiki WORDS` in the outside world.
    pub(crate) fn spawn(&self, name: &str, words: &[&str]) -> Result<Daemon> {
        self.cluster.lab().lan().spawn(name, &mut self.command(words)?)
    }

    fn run(&self, host: &str, words: &[&str]) -> Result<(bool, String)> {
        let output = self.host(host).output(&mut self.command(words)?)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        if matches!(words[0], "upgrade" | "reset") {
            self.progress.log(&format!("{host}: kontiki {}", words.join(" ")));
            self.progress.output(&printed);
        }
        Ok((output.status.success(), printed))
    }

    /// Runs `kontiki WORDS` on a host, and returns all that it prints.
    pub(crate) fn succeeds(&self, host: &str, words: &[&str]) -> Result<String> {
        let (has_succeeded, printed) = self.run(host, words)?;
        ensure!(has_succeeded, "{words:?} has failed: {printed}");
        Ok(printed)
    }

    pub(crate) fn fails(&self, host: &str, words: &[&str], reason: &str) -> Result<String> {
        let (has_succeeded, printed) = self.run(host, words)?;
        ensure!(
            !has_succeeded && printed.contains(reason),
            "{words:?} lacks {reason:?}: {printed}"
        );
        Ok(printed)
    }

    pub(crate) fn log(&self, host: &str, name: &str) -> String {
        let host = self.cluster.lab().host(host).unwrap_or(self.cluster.lab().lan());
        fs::read_to_string(host.disk().join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Adds the logs of the hosts, and those of the commands that ran in the background.
    pub(crate) fn with_logs(&self, error: anyhow::Error) -> anyhow::Error {
        let tail = |name| format!("{name}:\n{}\n", self.cluster.lab().lan().log_tail(name));
        self.cluster.with_logs(error.context(["first", "pod-restart"].map(tail).concat()))
    }
}
