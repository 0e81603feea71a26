//! The lab with hosts that look like machines: each has its own `/etc`, `/opt` and `/var/log`, a
//! stand-in for systemd, and Kontiki installed. Clients run outside of them.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_json::Value;
use kontiki_lab::{
    Host, Lab,
    balancer::Balancer,
    cluster::{API_PORT, product},
    progress::Progress,
};
use kontiki_testkit::{Observation, Wait};

use super::Options;

pub(super) const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
pub(super) const WORKER: &str = "w1";
/// The timeout for each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_mins(4);
/// Most observations start a kubectl, which is too expensive for a shorter interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROGRAMS: [&str; 11] = [
    "coredns",
    "etcd",
    "etcdctl",
    "helm",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubeadm",
    "kubectl",
    "kubelet",
];

pub(super) struct Site {
    /// Several control nodes are behind it.
    balancer: Option<Balancer>,
    pub(super) lab: Lab,
    pub(super) progress: Progress,
}

impl Site {
    /// Starts the control nodes `c1`, `c2`, … and the worker, without any service.
    pub(super) fn new(options: &Options, control_nodes: u8) -> Result<Site> {
        let names = Vec::from_iter((1..=control_nodes).map(|number| format!("c{number}")));
        let hosts = names.iter().map(String::as_str).chain([WORKER]);
        let lab = Lab::start(&kontiki_lab::Options::new(hosts))?;
        let mut site = Site { balancer: None, lab, progress: Progress::default() };
        site.install_programs(options)?;
        let lan = site.lab.lan();
        for host in site.lab.hosts().iter().chain([lan]) {
            site.boot(host)?;
            site.script(host, include_str!("host/install.sh"), &[&host.cgroup()])?;
        }
        if control_nodes > 1 {
            let listener = lan.listen(SocketAddr::new(lan.address(), API_PORT))?;
            let backends = site.control_nodes().iter().map(api_address).collect();
            site.balancer = Some(Balancer::start(listener, lan.network()?, backends)?);
        }
        Ok(site)
    }

    fn boot(&self, host: &Host) -> Result<()> {
        let disk = host.disk().to_string_lossy();
        let arguments = [&*disk, &self.file("bin"), &host.cgroup()];
        self.script(host, include_str!("host/boot.sh"), &arguments).map(drop)
    }

    /// Switches all hosts off and on. No service starts.
    pub(super) fn reboot(&self) -> Result<()> {
        let hosts = self.lab.hosts();
        hosts.iter().try_for_each(|host| self.lab.power_off(host.name()))?;
        for host in hosts {
            self.lab.power_on(host.name())?;
            self.boot(host)?;
            self.line(host, "systemctl daemon-reload")?;
        }
        Ok(())
    }

    /// Fills the folder that is `/usr/local/bin` on all hosts.
    fn install_programs(&self, options: &Options) -> Result<()> {
        let folder = PathBuf::from(self.file("bin"));
        let programs = options.programs.canonicalize().context("--programs")?;
        let systemctl = self.write("bin/systemctl", include_str!("host/systemctl.sh"))?;
        fs::set_permissions(systemctl, fs::Permissions::from_mode(0o755))?;
        for name in PROGRAMS {
            ensure!(programs.join(name).exists(), "{} has no program {name}", programs.display());
            symlink(programs.join(name), folder.join(name))?;
        }
        fs::copy("/proc/self/exe", folder.join("converter"))?;
        // Somebody who tries commands by hand wants each new build, and a scenario only one.
        if options.hold {
            symlink(product()?, folder.join("kontiki"))?;
        } else {
            fs::copy(product()?, folder.join("kontiki"))?;
        }
        Ok(())
    }

    pub(super) fn control_nodes(&self) -> &[Host] {
        let hosts = self.lab.hosts();
        &hosts[..hosts.len() - 1]
    }

    /// The control node on which the cluster is made, and later imported.
    pub(super) fn first(&self) -> &Host {
        &self.lab.hosts()[0]
    }

    pub(super) fn worker(&self) -> &Host {
        &self.lab.hosts()[self.control_nodes().len()]
    }

    /// The address of the API in kubeconfigs.
    pub(super) fn endpoint(&self) -> SocketAddr {
        self.balancer.as_ref().map_or_else(|| api_address(self.first()), Balancer::address)
    }

    /// Returns the path of a file in the lab's directory, which all hosts see.
    pub(super) fn file(&self, name: &str) -> String {
        self.lab.directory().join(name).display().to_string()
    }

    /// Writes a file in the lab's directory, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.file(name);
        fs::create_dir_all(Path::new(&path).parent().context("a file without a folder")?)?;
        fs::write(&path, text).with_context(|| format!("write {path}"))?;
        Ok(path)
    }

    /// Returns a command for a host, with nothing of this process' environment.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).env_clear().env("PATH", PATH).env("HOME", self.file("home"));
        command
    }

    /// Runs a program on a host, expects it to succeed, and returns its standard output.
    pub(super) fn run(&self, host: &Host, words: &[&str]) -> Result<String> {
        let output = host.output(&mut self.command(words))?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        // A script is too long for a message.
        let shown = Vec::from_iter(words.iter().filter(|word| !word.contains('\n')).copied());
        ensure!(
            output.status.success(),
            "{} on {} failed ({}): {}{printed}",
            shown.join(" "),
            host.name(),
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(printed)
    }

    /// Runs a command line whose words have no spaces.
    pub(super) fn line(&self, host: &Host, line: &str) -> Result<String> {
        self.run(host, &Vec::from_iter(line.split_whitespace()))
    }

    pub(super) fn script(&self, host: &Host, script: &str, arguments: &[&str]) -> Result<String> {
        self.run(host, &[&["bash", "-ec", script, "script"], arguments].concat())
    }

    /// Runs a command of the product, and shows what it has printed and how long it took.
    pub(super) fn kontiki(&self, host: &Host, line: &str) -> Result<String> {
        let started = Instant::now();
        let printed = self.script(host, &format!("kontiki {line} 2>&1"), &[])?;
        let seconds = started.elapsed().as_secs_f64();
        self.progress.log(&format!("{}: kontiki {line} took {seconds:.1} s", host.name()));
        self.progress.output(&printed);
        Ok(printed)
    }

    /// Runs kubectl outside of the cluster, with the kubeconfig of its old administrator.
    pub(super) fn kubectl(&self, line: &str) -> Result<String> {
        let kubeconfig = self.file("admin.conf");
        self.line(self.lab.lan(), &format!("kubectl --kubeconfig={kubeconfig} {line}"))
    }

    pub(super) fn get(&self, what: &str) -> Result<Value> {
        Ok(self.kubectl(&format!("get {what} --output=json"))?.parse()?)
    }

    pub(super) fn apply(&self, namespace: &str, manifest: &str) -> Result<()> {
        let file = self.write("manifest.yaml", manifest)?;
        self.kubectl(&format!("apply --namespace={namespace} --filename={file}")).map(drop)
    }

    pub(super) fn helm(&self, line: &str) -> Result<String> {
        let kubeconfig = self.file("admin.conf");
        self.line(self.lab.lan(), &format!("helm --kubeconfig={kubeconfig} -n shop {line}"))
    }

    /// Waits until `observe` returns `true`, `Some` or `Ok`.
    pub(super) fn until<O: Observation>(
        &self,
        what: &str,
        mut observe: impl FnMut() -> O,
    ) -> Result<O::Value> {
        let wait = Wait::new(what, STEP_MAX).every(POLL_INTERVAL);
        loop {
            match observe().into_result() {
                Ok(value) => return Ok(value),
                Err(seen) => wait.again_blocking(seen)?,
            }
        }
    }

    /// Copies the logs of all hosts' units and pods.
    pub(super) fn save_logs(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).context("--results")?;
        for host in self.lab.hosts().iter().chain([self.lab.lan()]) {
            let mut copy = Command::new("cp");
            copy.arg("-rT").arg(host.disk().join("var-log")).arg(folder.join(host.name()));
            // Files of pods may vanish meanwhile, so the status says nothing.
            copy.output().context("run cp")?;
        }
        Ok(())
    }
}

pub(super) fn api_address(host: &Host) -> SocketAddr {
    SocketAddr::new(host.address(), API_PORT)
}

/// Does the work for all items at the same time.
pub(super) fn at_once<T: Sync>(items: &[T], work: impl Fn(&T) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| work(item))));
        threads.into_iter().try_for_each(|thread| thread.join().expect("the work does not panic"))
    })
}
