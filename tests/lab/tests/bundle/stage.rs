//! A server and an agent that each have their own installed binary, and pods on both.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{
    Daemon, Host, Signal,
    cluster::{Cluster, product},
};
use kontiki_testkit::{Observation, programs};

pub(super) const NODES: [&str; 2] = ["s1", "w1"];
const STEP_MAX: Duration = Duration::from_secs(180);

pub(super) struct Stage {
    pub(super) cluster: Cluster,
    daemons: BTreeMap<String, Daemon>,
}

impl Stage {
    pub(super) fn run(scenario: impl FnOnce(&mut Stage) -> Result<()>) -> Result<()> {
        let cluster = Cluster::builder().workers(1).agents_on(&["s1"]).build()?;
        let mut stage = Stage { cluster, daemons: BTreeMap::new() };
        scenario(&mut stage).map_err(|error| stage.cluster.with_logs(error))
    }

    /// Copies a binary without its symbols, because each host reads the whole file several times.
    pub(super) fn stripped(&self, name: &str, binary: &Path) -> Result<PathBuf> {
        let path = self.cluster.lab().directory().join(name);
        ensure!(Command::new("strip").arg(binary).arg("-o").arg(&path).status()?.success());
        Ok(path)
    }

    /// Bundles the product with the pinned programs. Each `NAME=PATH` in `own` replaces one of them
    /// with a file from this machine.
    pub(super) fn bundled(&self, name: &str, own: &[&str]) -> Result<PathBuf> {
        let path = self.stripped(name, &product()?)?;
        let mut xtask = Command::new(programs::built("xtask")?);
        let output = xtask.arg("bundle").args([&path, &path]).args(own).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(path)
    }

    pub(super) fn host(&self, name: &str) -> &Host {
        self.cluster.lab().host(name).expect("a host of the lab")
    }

    /// Replaces the binary of both hosts, as a package manager does.
    pub(super) fn install(&self, binary: &Path) -> Result<()> {
        for disk in NODES.map(|name| self.host(name).disk()) {
            fs::hard_link(binary, disk.join("unpacked"))?;
            fs::rename(disk.join("unpacked"), disk.join("kontiki"))?;
        }
        Ok(())
    }

    /// Runs a script on a host. In the script, `kontiki` is that host's binary.
    pub(super) fn shell(&self, name: &str, script: &str) -> Result<String> {
        let disk = self.host(name).disk().display();
        let script = format!("unset KUBECONFIG; export HOME={disk} PATH={disk}:$PATH; {script}");
        Ok(self.host(name).run(&["sh", "-ec", &script])?.trim().to_owned())
    }

    pub(super) fn wait<O: Observation>(
        &self,
        what: &str,
        f: impl FnMut() -> O,
    ) -> Result<O::Value> {
        self.cluster.eventually_blocking(what, STEP_MAX, f)
    }

    /// Forms the cluster and starts the pods.
    pub(super) fn form(&mut self, server_flags: &[&str]) -> Result<()> {
        self.start("s1", server_flags)?;
        let join = self.cluster.join_flags("w1", &self.cluster.create_token("w1")?)?;
        self.start("w1", &[&join[0], &join[1]])?;
        self.wait("the cluster has formed", || self.cluster.check_formed())?;
        self.cluster.apply(include_str!("apps.yaml")).map(drop)
    }

    pub(super) fn start(&mut self, name: &str, flags: &[&str]) -> Result<()> {
        let mut command = Command::new(self.host(name).disk().join("kontiki"));
        command.args(self.cluster.arguments(name)?).args(flags);
        let daemon = self.host(name).spawn("kontiki", &mut command)?;
        self.daemons.insert(name.to_owned(), daemon);
        Ok(())
    }

    pub(super) fn stop(&self, name: &str) -> Result<()> {
        let daemon = &self.daemons[name];
        daemon.signal(Signal::Terminate);
        self.wait("the service has ended", || daemon.exit_status()).map(drop)
    }

    pub(super) fn reboot(&mut self, name: &str, flags: &[&str]) -> Result<()> {
        self.cluster.lab().power_off(name)?;
        self.cluster.lab().power_on(name)?;
        self.start(name, flags)
    }

    pub(super) fn upgrade(&self, flags: &[&str]) -> Result<String> {
        self.cluster.kontiki(&[&["upgrade", "--settle=1s", "--timeout=120s"], flags].concat())
    }

    /// Waits until all pods are ready, have their memory limit and answer at their host ports.
    /// Returns the output of [`PROCESSES`] on both nodes.
    pub(super) fn pods(&self) -> Result<String> {
        self.wait("the pods work", || -> Result<String> {
            let pods = self.cluster.kontiki(&["get", "pods"])?;
            ensure!(pods.matches("1/1").count() == 3 && pods.lines().count() == 4, "{pods}");
            let mut all = String::new();
            for (name, count) in NODES.into_iter().zip([1, 2]) {
                let url = format!("http://{}:8081/healthz", self.host(name).address());
                self.cluster.lab().lan().run(&["curl", "-sSf", "--noproxy", "*", "-m2", &url])?;
                let found = self.shell(name, PROCESSES)?;
                ensure!(found.lines().count() == count && found.contains(" 67108864"), "{found}");
                all += &found;
            }
            Ok(all)
        })
    }

    /// Replaces the pods that have host ports, which requires a working kubelet on each node.
    pub(super) fn replace_pods(&self) -> Result<String> {
        self.cluster.kontiki(&["delete", "pods", "-l", "app=web", "--timeout=120s"])?;
        self.pods()
    }

    /// Waits until a host runs this containerd.
    pub(super) fn expect_containerd(&self, name: &str, program: &str) -> Result<()> {
        let script = format!("test /proc/$(pgrep -ox containerd)/exe -ef {program}");
        self.wait("containerd runs", || self.shell(name, &script)).map(drop).context(script)
    }
}

/// Prints the id, cgroup and memory limit of each container's process.
const PROCESSES: &str = r#"for pid in $(pgrep -x demo-web); do
    cgroup=$(grep -E -m1 ':memory:|^0::' /proc/$pid/cgroup | cut -d: -f3)
    cd /sys/fs/cgroup
    echo $pid $cgroup $(cat memory$cgroup/memory.limit_in_bytes || cat .$cgroup/memory.max)
done"#;
