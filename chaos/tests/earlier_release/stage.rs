//! Three servers that are nodes and a worker, each with an installed binary of its own.

use std::{
    collections::BTreeMap,
    fs,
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
use kontiki_testkit::{Observation, eventually_blocking};

use crate::installed;

/// The hosts that begin with the earlier release.
pub(super) const NODES: [&str; 4] = ["s1", "s2", "s3", "w1"];
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
pub(super) const STEP_MAX: Duration = Duration::from_secs(180);

pub(super) struct Stage {
    /// The cluster's own commands run the old binary.
    pub(super) cluster: Cluster,
    pub(super) old: PathBuf,
    pub(super) new: PathBuf,
    pub(super) progress: Progress,
    services: Mutex<BTreeMap<String, Daemon>>,
}

impl Stage {
    pub(super) fn new() -> Result<Stage> {
        let given = std::env::var_os("KONTIKI_OLD_BIN");
        let given = given.context("set KONTIKI_OLD_BIN to the binary of an earlier release")?;
        let given = fs::canonicalize(given).context("KONTIKI_OLD_BIN names no file")?;
        let cluster =
            Cluster::builder().binary(&given).servers(3).agents_on(&SERVERS).workers(2).build()?;
        // The hosts get hard links, which need a file on the lab's file system.
        let old = cluster.lab().directory().join("old");
        let new = cluster.lab().directory().join("new");
        fs::copy(given, &old)?;
        fs::copy(product()?, &new)?;
        Ok(Stage { cluster, old, new, progress: Progress::default(), services: Mutex::default() })
    }

    /// Forms a cluster of the earlier release, and returns the token with which its worker joined.
    pub(super) fn form(&self) -> Result<String> {
        self.progress.heading("A cluster of the earlier release");
        fs::create_dir(self.file("backups"))?;
        fs::write(self.file("passphrase"), "correct horse battery staple\n")?;
        self.configure_servers("")?;
        self.install(&NODES, &self.old)?;
        self.start("s1")?;
        let server_token = self.cluster.create_token("s2")?;
        let agent_token = self.cluster.create_token("w1")?;
        self.join("s2", &server_token)?;
        self.join("s3", &server_token)?;
        self.join("w1", &agent_token)?;
        self.until("all servers vote", || self.cluster.check_voters())?;
        fs::copy(self.cluster.admin_kubeconfig()?, self.file("old.kubeconfig"))?;
        NODES.iter().try_for_each(|node| self.wait_for_node(node))?;
        Ok(agent_token)
    }

    /// Installs the new release on a spare host, and lets it join.
    pub(super) fn add_worker(&self, host: &str, token: &str) -> Result<()> {
        self.install(&[host], &self.new)?;
        self.join(host, token)?;
        self.wait_for_node(host)
    }

    fn wait_for_node(&self, node: &str) -> Result<()> {
        self.until(&format!("{node} is ready"), || {
            let table = self.old_client(&format!("get node {node}"))?;
            ensure!(table.contains(" Ready "), "{table}");
            Ok(())
        })
    }

    /// Writes the settings that servers read at their next start: a destination for backups, and
    /// one more line.
    pub(super) fn configure_servers(&self, line: &str) -> Result<()> {
        let settings = format!(
            "backup-dir: {}\nbackup-passphrase-file: {}\n{line}\n",
            self.file("backups"),
            self.file("passphrase")
        );
        Ok(fs::write(self.file("servers.yaml"), settings)?)
    }

    pub(super) fn install(&self, hosts: &[&str], binary: &Path) -> Result<()> {
        installed::replace(self.cluster.lab(), hosts, binary)
    }

    fn installed(&self, host: &str) -> Result<PathBuf> {
        self.host(host).map(installed::path)
    }

    /// Starts a host's service. The flags for joining stay for later starts, as in a settings file.
    fn join(&self, host: &str, token: &str) -> Result<()> {
        for flag in self.cluster.join_flags(host, token)? {
            self.cluster.add_flags(host, &[&flag]);
        }
        self.start(host)
    }

    pub(super) fn start(&self, host: &str) -> Result<()> {
        let mut command = Command::new(self.installed(host)?);
        command.args(self.cluster.arguments(host)?);
        if SERVERS.contains(&host) {
            command.args(["--config", &self.file("servers.yaml")]);
        }
        let service = self.host(host)?.spawn("kontiki", &mut command)?;
        self.services.lock().expect("no panics").insert(host.to_owned(), service);
        Ok(())
    }

    /// Fails unless the services that were started on [`NODES`] still run, and run this binary.
    pub(super) fn all_run(&self, binary: &Path) -> Result<()> {
        let size = fs::metadata(binary)?.len();
        for host in NODES {
            let pid = self.services.lock().expect("no panics")[host].pid;
            let running = fs::metadata(format!("/proc/{pid}/exe"));
            let running = running.with_context(|| format!("the service of {host} has ended"))?;
            ensure!(running.len() == size, "{host} does not run {}", binary.display());
        }
        Ok(())
    }

    /// Runs the `kontiki` that is installed on the first server, and shows what it prints.
    pub(super) fn administer(&self, line: &str) -> Result<String> {
        self.progress.log(&format!("kontiki {line}"));
        let printed = self.run(self.host("s1")?, &self.installed("s1")?, line)?;
        self.progress.output(&printed);
        Ok(printed)
    }

    /// Runs the earlier release's `kontiki` outside of the cluster, as a user who never upgrades.
    pub(super) fn old_client(&self, line: &str) -> Result<String> {
        self.run(self.cluster.lab().lan(), &self.old, line)
    }

    /// Every command uses the kubeconfig that the earlier release wrote.
    fn run(&self, host: &Host, binary: &Path, line: &str) -> Result<String> {
        let mut command = Command::new(binary);
        command.args(line.split(' '));
        command.env("KUBECONFIG", self.file("old.kubeconfig")).env("HOME", host.disk());
        let output = host.output(&mut command)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "kontiki {line}: {}\n{printed}", output.status);
        Ok(printed)
    }

    pub(super) fn get(&self, what: &str) -> Result<Value> {
        self.json(&format!("get {what}"))
    }

    fn json(&self, line: &str) -> Result<Value> {
        let printed = self.old_client(&format!("{line} -o json"))?;
        serde_json::from_str(&printed).with_context(|| format!("{line} printed {printed}"))
    }

    pub(super) fn cluster_version(&self) -> Result<u64> {
        self.json("member status")?["clusterVersion"].as_u64().context("no cluster version")
    }

    pub(super) fn until<O: Observation>(
        &self,
        what: &str,
        observe: impl FnMut() -> O,
    ) -> Result<O::Value> {
        let value = eventually_blocking(what, STEP_MAX, observe)?;
        self.progress.log(what);
        Ok(value)
    }

    pub(super) fn host(&self, name: &str) -> Result<&Host> {
        self.cluster.lab().host(name)
    }

    /// Returns the path of a file that all hosts can read.
    pub(super) fn file(&self, name: &str) -> String {
        self.cluster.lab().directory().join(name).display().to_string()
    }
}
