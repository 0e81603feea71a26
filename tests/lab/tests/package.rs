//! The Debian package, installed into a minimal system, starts a cluster of one node.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{Host, Lab, Options, cluster::product, left_behind};
use kontiki_testkit::{eventually_blocking, programs};

/// How long the node may take to be ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// The environment of a service under systemd.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const KUBECONFIG: &str = "KUBECONFIG=/var/lib/kontiki/admin.kubeconfig";

/// Packages the binary under test, as `cargo xtask package` does.
fn package() -> Result<PathBuf> {
    let binary = product()?;
    let xtask = programs::built("xtask")?;
    let output = Command::new(&xtask).args(["package", "--binary"]).arg(&binary).output();
    let output = output.with_context(|| format!("cannot run {}", xtask.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cannot build the package: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// A host whose programs run in a copy of the minimal system.
struct Machine<'a> {
    host: &'a Host,
    root: PathBuf,
}

impl<'a> Machine<'a> {
    /// Mounts are the host's own and end with it.
    fn new(host: &'a Host) -> Result<Machine<'a>> {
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
        // runc cannot change the root of a container where the mount above is shared.
        host.run(&["mount", "--make-private", "/"])?;
        let target = |directory: &str| format!("{}{directory}", root.display());
        host.run(&["mount", "-t", "overlay", "-o", &layers, "overlay", &target("")])?;
        host.run(&["mount", "--make-shared", &target("")])?;
        host.run(&["mount", "-t", "proc", "proc", &target("/proc")])?;
        host.run(&["mount", "-t", "tmpfs", "tmpfs", &target("/run")])?;
        for directory in ["/dev", "/sys"] {
            host.run(&["mount", "--rbind", directory, &target(directory)])?;
        }
        // containerd's layers cannot lie on an overlay.
        host.run(&["mkdir", "-p", &target("/var/lib/kontiki")])?;
        let data = "/var/lib/kontiki";
        host.run(&["mount", "--bind", data, &target(data)])?;
        Ok(Machine { host, root })
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("chroot");
        command.arg(&self.root).args(["env", "-i", "HOME=/root", PATH, KUBECONFIG]).args(words);
        command
    }

    fn run(&self, words: &[&str]) -> Result<String> {
        let output = self.host.output(&mut self.command(words))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        ensure!(output.status.success(), "{words:?}: {stdout}{stderr}");
        Ok(stdout)
    }

    /// Repeats a command until it prints `expected`.
    fn wait_for(&self, words: &[&str], expected: &str) {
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
}

/// The command line that systemd would run.
fn exec_start(unit: &str) -> Vec<&str> {
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
    line.expect("the unit has ExecStart").split_whitespace().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_installed_package_runs_a_cluster_and_is_purged() {
    let package = package().unwrap();
    let lab = Lab::start(&Options::new(["n1"])).expect("a lab needs root and iproute2");
    let machine = Machine::new(lab.host("n1").unwrap()).unwrap();
    // What is copied below the data directory is seen in it.
    let copy = machine.host.disk().join("var-lib-kontiki/kontiki.deb");
    fs::copy(package, copy).unwrap();
    let install = ["apt-get", "install", "--yes", "--no-install-recommends"];
    machine.run(&[&install[..], &["/var/lib/kontiki/kontiki.deb"]].concat()).unwrap();

    // The lab's hosts share a disk and a hierarchy of cgroups.
    let settings = format!(
        "eviction-hard: []\nimage-gc-high-threshold: 100\ncgroup-root: {}\n",
        machine.host.pods_cgroup()
    );
    let write = format!(
        "mkdir /etc/kontiki/config.yaml.d; echo '{settings}' > /etc/kontiki/config.yaml.d/lab.yaml"
    );
    machine.run(&["sh", "-c", &write]).unwrap();
    let unit = machine.run(&["cat", "/usr/lib/systemd/system/kontiki.service"]).unwrap();
    let server = machine.host.spawn("kontiki", &mut machine.command(&exec_start(&unit))).unwrap();

    machine.wait_for(&["kontiki", "get", "nodes"], " Ready ");
    let object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: greeting}\ndata: {text: hello}";
    let apply = format!("echo '{object}' | kontiki apply -f -");
    machine.run(&["sh", "-c", &apply]).unwrap();
    let stored = machine.run(&["kontiki", "get", "configmap", "greeting", "-o", "yaml"]).unwrap();
    assert!(stored.contains("text: hello"), "{stored}");

    assert!(server.stop(Duration::from_secs(30)).await.success());
    machine.run(&["apt-get", "remove", "--yes", "kontiki"]).unwrap();
    machine.run(&["test", "-d", "/var/lib/kontiki/store"]).expect("a removal keeps the data");
    machine.run(&["apt-get", "purge", "--yes", "kontiki"]).unwrap();
    assert_eq!(machine.run(&["ls", "/var/lib/kontiki"]).unwrap(), "", "a purge deletes the data");
    let runtime = machine.run(&["sh", "-c", "grep -l containerd /proc/[0-9]*/comm || true"]);
    assert_eq!(runtime.unwrap(), "", "a purge ends containerd and the containers");
    let name = lab.name().to_owned();
    drop(lab);
    assert_eq!(left_behind(&name), [""; 0]);
}
