//! A minimal Debian on a host of the lab, into which tests install Kontiki.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use kontiki_lab::Host;
use kontiki_testkit::{eventually_blocking, programs};

/// How long the node may take to be ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// The environment of a service under systemd.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const KUBECONFIG: &str = "KUBECONFIG=/var/lib/kontiki/admin.kubeconfig";

/// A host whose programs run in a copy of the minimal system.
pub(crate) struct Machine<'a> {
    pub(crate) host: &'a Host,
    pub(crate) root: PathBuf,
}

impl<'a> Machine<'a> {
    /// Sets up the system. Its mounts belong to the host and disappear with it.
    pub(crate) fn new(host: &'a Host) -> Result<Machine<'a>> {
        let disk = host.disk();
        let root = disk.join("root");
        for directory in ["root", "upper", "work"] {
            fs::create_dir_all(disk.join(directory))?;
        }
        let layers = format!(
            "lowerdir={},upperdir={},workdir={}",
            programs::installed("bare-root")?.display(),
            disk.join("upper").display(),
            disk.join("work").display()
        );
        // runc cannot change the root of a container if the parent mount is shared.
        host.run(&["mount", "--make-private", "/"])?;
        let target = |directory: &str| format!("{}{directory}", root.display());
        host.run(&["mount", "-t", "overlay", "-o", &layers, "overlay", &target("")])?;
        host.run(&["mount", "--make-shared", &target("")])?;
        host.run(&["mount", "-t", "proc", "proc", &target("/proc")])?;
        host.run(&["mount", "-t", "tmpfs", "tmpfs", &target("/run")])?;
        for directory in ["/dev", "/sys"] {
            host.run(&["mount", "--rbind", directory, &target(directory)])?;
        }
        // containerd's overlayfs layers cannot be stored on another overlayfs.
        host.run(&["mkdir", "-p", &target("/var/lib/kontiki")])?;
        let data = "/var/lib/kontiki";
        host.run(&["mount", "--bind", data, &target(data)])?;
        let machine = Machine { host, root };
        // This file normally comes from Debian's installer, and no package contains it.
        machine.shell("echo 127.0.0.1 localhost > /etc/hosts")?;
        Ok(machine)
    }

    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("chroot");
        command.arg(&self.root).args(["env", "-i", "HOME=/root", PATH, KUBECONFIG]).args(words);
        command
    }

    pub(crate) fn run(&self, words: &[&str]) -> Result<String> {
        let output = self.host.output(&mut self.command(words))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        ensure!(output.status.success(), "{words:?}: {stdout}{stderr}");
        Ok(stdout)
    }

    /// Repeats a command until it prints `expected`.
    pub(crate) fn wait_for(&self, words: &[&str], expected: &str) {
        let outcome =
            eventually_blocking(format!("{words:?} prints {expected:?}"), READY_MAX, || {
                let output = self.run(words)?;
                ensure!(output.contains(expected), "{output}");
                Ok(())
            });
        if let Err(error) = outcome {
            panic!("{error}; the log ends with\n{}", self.host.log_tail("kontiki"));
        }
    }

    /// Runs a shell command line.
    pub(crate) fn shell(&self, line: &str) -> Result<String> {
        self.run(&["sh", "-ec", line])
    }

    /// Mounts a directory of this machine at `/mnt`.
    pub(crate) fn attach(&self, directory: &Path) -> Result<()> {
        let target = format!("{}/mnt", self.root.display());
        self.host.run(&["mount", "-o", "bind,ro", &directory.to_string_lossy(), &target]).map(drop)
    }

    /// Writes the settings that are needed because the lab's hosts share a disk and a hierarchy of
    /// cgroups.
    pub(crate) fn write_lab_settings(&self) -> Result<()> {
        let settings = format!(
            "eviction-hard: []\nimage-gc-high-threshold: 100\ncgroup-root: {}\n",
            self.host.pods_cgroup()
        );
        let directory = "/etc/kontiki/config.yaml.d";
        self.shell(&format!("mkdir -p {directory}; echo '{settings}' >{directory}/lab.yaml"))
            .map(drop)
    }

    /// Returns the paths of all files and directories that an installation could have made.
    pub(crate) fn files(&self) -> Result<BTreeSet<String>> {
        // `mount` keeps its own table in `/run/mount`, which does not come from an installation.
        let others = "! -path '/run/mount*'";
        let list = self.shell(&format!("find / /run /var/lib/kontiki -xdev {others}"))?;
        Ok(list.lines().map(str::to_owned).collect())
    }

    /// Fails unless the set of files equals `before`.
    pub(crate) fn has_only(&self, before: &BTreeSet<String>) -> Result<()> {
        let now = self.files()?;
        let changed: Vec<&String> = now.symmetric_difference(before).collect();
        ensure!(changed.is_empty(), "these files have come or gone: {changed:?}");
        Ok(())
    }
}
