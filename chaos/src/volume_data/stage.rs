//! Starts the cluster for volume scenarios, runs `kontiki` commands against it, and manages the
//! disks of its two workers.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use kontiki_json::{Value, json};
use kontiki_lab::{Daemon, Host, LOCAL_VOLUMES, busybox, cluster::Cluster, disk::Disk};
use kontiki_testkit::{Observation, eventually_blocking};

use super::bucket::Bucket;

/// The timeout for each step. It exceeds the two minutes that a volume move waits for an
/// unresponsive node.
pub(super) const STEP_MAX: Duration = Duration::from_secs(200);
const DISK_BYTES: u64 = 8 << 30;
const SNAPSHOT_CLASS: &str = "
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: local
  annotations: {snapshot.storage.kubernetes.io/is-default-class: 'true'}
driver: kontiki.dev/local
deletionPolicy: Delete
";

/// Where the workers keep their volumes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disks {
    /// Each worker has its own ext4, which can fill up and lose power.
    Own,
    /// Each worker has its own XFS.
    Reflinks,
    /// The workers share the machine's disk, so that no further loop device distorts measurements.
    Shared,
}

pub struct Stage {
    pub cluster: Cluster,
    pub bucket: Bucket,
    binary: PathBuf,
}

impl Stage {
    pub fn start(binary: &Path, servers: usize, disks: Disks) -> Result<Stage> {
        Stage::start_with(binary, servers, disks, Bucket::flags)
    }

    /// Starts the cluster with custom flags for the backup destination.
    pub fn start_with(
        binary: &Path,
        servers: usize,
        disks: Disks,
        flags: fn(&Bucket) -> String,
    ) -> Result<Stage> {
        let cluster = Cluster::builder().binary(binary).servers(servers).workers(2).build()?;
        let bucket = Bucket::start(cluster.lab().lan())?;
        let flags =
            format!("{} --backup-passphrase-file={}", flags(&bucket), bucket.path("passphrase"));
        for server in cluster.servers() {
            cluster.add_flags(server, &Vec::from_iter(flags.split(' ')));
            // Verification is off, because scenarios attribute all downloads from the bucket to
            // restores.
            cluster.add_flags(server, &["--backup-verify-budget=0"]);
        }
        let stage = Stage { cluster, bucket, binary: binary.to_owned() };
        for worker in stage.cluster.workers() {
            match disks {
                Disks::Own => stage.add_disk(worker)?,
                Disks::Reflinks => stage.disk(worker)?.create_xfs(DISK_BYTES)?,
                Disks::Shared => {}
            }
        }
        stage.cluster.form()?;
        busybox::import(&stage.cluster, &["w1", "w2"])?;
        Ok(stage)
    }

    /// Runs a scenario, and adds the tails of the hosts' logs to its error.
    pub fn run<T>(&self, scenario: impl FnOnce(&Stage) -> Result<T>) -> Result<T> {
        let value = scenario(self).map_err(|error| self.cluster.with_logs(error))?;
        self.cluster.check_alive().map(|()| value)
    }

    /// Waits for a condition. Unlike the cluster's waits, this wait continues if a service has
    /// exited.
    pub fn until<O: Observation>(
        &self,
        what: &str,
        observe: impl FnMut() -> O,
    ) -> Result<O::Value> {
        eventually_blocking(what, STEP_MAX, observe)
    }

    pub fn host(&self, name: &str) -> Result<&Host> {
        self.cluster.lab().host(name)
    }

    fn command(&self, line: &str) -> Result<Command> {
        let mut command = Command::new("timeout");
        command.arg(STEP_MAX.as_secs().to_string()).arg(&self.binary).args(line.split(' '));
        command
            .env("KUBECONFIG", self.cluster.admin_kubeconfig()?)
            .env("HOME", self.cluster.lab().lan().disk());
        Ok(command)
    }

    /// Runs a `kontiki` command from outside the cluster, and returns its stdout and stderr.
    pub fn kontiki(&self, line: &str) -> Result<String> {
        self.kontiki_on(self.cluster.lab().lan(), line)
    }

    pub fn kontiki_on(&self, host: &Host, line: &str) -> Result<String> {
        let output = host.output(&mut self.command(line)?)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "kontiki {line}: {}\n{printed}", output.status);
        Ok(printed)
    }

    /// Runs a command, and checks that it exits with 1 and prints `reason`.
    pub fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let error = match self.kontiki(line) {
            Ok(printed) => bail!("kontiki {line} succeeded: {printed}"),
            Err(error) => error.to_string(),
        };
        let printed = error.split_once("exit status: 1\n").unwrap_or_default().1;
        ensure!(printed.contains(reason), "expected {reason:?} from {error}");
        Ok(())
    }

    /// Starts a command, and does not wait for it.
    pub fn spawn(&self, line: &str) -> Result<Daemon> {
        self.cluster.lab().lan().spawn("commands", &mut self.command(line)?)
    }

    pub fn get(&self, what: &str) -> Result<Value> {
        let words = Vec::from_iter(["get", "-o", "json"].into_iter().chain(what.split(' ')));
        Ok(serde_json::from_str(&self.cluster.kontiki(&words)?)?)
    }

    /// Takes a backup, and returns its timestamp, which is also its name.
    pub fn back_up(&self) -> Result<String> {
        let printed = self.kontiki("backup now")?;
        let mut lines = printed.lines();
        let time =
            lines.find_map(|line| line.strip_prefix("Backup ")?.strip_suffix(" is complete."));
        time.map(str::to_owned).with_context(|| format!("no backup is named in {printed}"))
    }

    /// Installs schemaless VolumeSnapshot CRDs and a default VolumeSnapshotClass.
    pub fn define_snapshots(&self) -> Result<()> {
        for (kind, plural, scope) in [
            ("VolumeSnapshot", "volumesnapshots", "Namespaced"),
            ("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster"),
            ("VolumeSnapshotContent", "volumesnapshotcontents", "Cluster"),
        ] {
            let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {
                    "name": format!("{plural}.snapshot.storage.k8s.io"),
                    "annotations": {"api-approved.kubernetes.io": "unapproved, for tests"},
                },
                "spec": {
                    "group": "snapshot.storage.k8s.io", "scope": scope,
                    "names": {"kind": kind, "plural": plural},
                    "versions": [{
                        "name": "v1", "served": true, "storage": true,
                        "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema},
                    }],
                },
            });
            self.cluster.apply(&definition.to_string())?;
        }
        self.add_snapshot_class()
    }

    pub fn add_snapshot_class(&self) -> Result<()> {
        self.until("snapshots are defined", || self.cluster.apply(SNAPSHOT_CLASS)).map(drop)
    }

    pub fn disk(&self, worker: &str) -> Result<Disk<'_>> {
        Ok(Disk { host: self.host(worker)?, mount_point: LOCAL_VOLUMES })
    }

    pub fn add_disk(&self, worker: &str) -> Result<()> {
        self.disk(worker)?.create(DISK_BYTES)
    }

    /// Runs `work` while the worker's own disk has room for a database's writes, but not for its copy.
    pub fn with_full_disk<T>(&self, worker: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.disk(worker)?.open()?;
        // Volumes leave a fortieth of the disk free, and copies a twentieth.
        let script = "fallocate -l $(($(stat -f -c '%a * %S' $0) - (300 << 20))) $0/filler";
        self.host(worker)?.run(&["sh", "-c", script, LOCAL_VOLUMES])?;
        let value = work()?;
        fs::remove_file(self.host(worker)?.path(LOCAL_VOLUMES)?.join("filler"))?;
        Ok(value)
    }

    /// Returns the names of a worker's volume files, including snapshots and unfinished copies.
    pub fn files(&self, worker: &str) -> Result<Vec<String>> {
        let words = ["find", LOCAL_VOLUMES, "-xdev", "-type", "f", "-printf", "%P\n"];
        let found = self.host(worker)?.run(&words)?;
        // The marks of adopted folders have no data, and outlast their volumes.
        Ok(found.lines().filter(|file| !file.starts_with("adopted/")).map(str::to_owned).collect())
    }

    /// Returns the folders in `/proc` of a host's processes whose first argument is one of
    /// `commands`.
    pub fn processes(&self, host: &str, commands: &[&str]) -> Result<Vec<PathBuf>> {
        let matches = |process: &PathBuf| {
            let line = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
            line.split('\0').nth(1).is_some_and(|word| commands.contains(&word))
        };
        let entries = fs::read_dir(self.host(host)?.path("/proc")?)?;
        Ok(entries.flatten().map(|entry| entry.path()).filter(matches).collect())
    }
}

pub fn text(value: &Value) -> Result<String> {
    value.as_str().map(str::to_owned).with_context(|| format!("{value} is no text"))
}
