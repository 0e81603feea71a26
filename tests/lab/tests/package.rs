//! The Debian package, installed into a minimal system, starts a cluster of one node.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{Lab, Options, cluster::product, left_behind};
use kontiki_testkit::programs;

use crate::machine::Machine;

/// Packages the binary under test, as `cargo xtask package` does.
pub(crate) fn package() -> Result<PathBuf> {
    let binary = product()?;
    let xtask = programs::built("xtask")?;
    let output = Command::new(&xtask).args(["package", "--binary"]).arg(&binary).output();
    let output = output.with_context(|| format!("cannot run {}", xtask.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cannot build the package: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// Returns the command line that systemd would run.
fn exec_start(unit: &str) -> Vec<&str> {
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
    line.expect("the unit has ExecStart").split_whitespace().collect()
}

/// A pod that needs the rules of a policy to start. Below a `chroot` no exec finds its program, but
/// the failure shows how far it has come.
const PROBED_POD: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - name: web
    image: kontiki.dev/demo-web:v1
    readinessProbe: {exec: {command: [/absent]}, periodSeconds: 1, timeoutSeconds: 10}
";

#[tokio::test(flavor = "multi_thread")]
async fn an_installed_package_runs_a_cluster_and_is_purged() {
    let package = package().unwrap();
    let lab = Lab::start(&Options::new(["n1"])).expect("a lab needs root and iproute2");
    let machine = Machine::new(lab.host("n1").unwrap()).unwrap();
    // The machine can see the package once it is copied into the data directory.
    let copy = machine.host.disk().join("var-lib-kontiki/kontiki.deb");
    fs::copy(package, copy).unwrap();
    let install = ["apt-get", "install", "--yes", "--no-install-recommends"];
    machine.run(&[&install[..], &["/var/lib/kontiki/kontiki.deb"]].concat()).unwrap();

    machine.write_lab_settings().unwrap();
    machine.shell("rm -f /etc/hosts /etc/protocols; mv /tmp /tmp.away").unwrap();
    let unit = machine.run(&["cat", "/usr/lib/systemd/system/kontiki.service"]).unwrap();
    let server = machine.host.spawn("kontiki", &mut machine.command(&exec_start(&unit))).unwrap();

    machine.wait_for(&["kontiki", "get", "nodes"], " Ready ");
    let object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: greeting}\ndata: {text: hello}";
    let apply = format!("echo '{object}' | kontiki apply -f -");
    machine.run(&["sh", "-c", &apply]).unwrap();
    let stored = machine.run(&["kontiki", "get", "configmap", "greeting", "-o", "yaml"]).unwrap();
    assert!(stored.contains("text: hello"), "{stored}");
    machine.wait_for(&["kontiki", "get", "serviceaccounts"], "default");
    machine.shell(&format!("echo '{PROBED_POD}' | kontiki apply -f -")).unwrap();
    machine.wait_for(&["kontiki", "get", "events"], "stat /absent");
    machine.shell("mv /tmp.away /tmp").unwrap();

    assert!(server.stop(Duration::from_secs(30)).await.success());
    machine.run(&["apt-get", "remove", "--yes", "kontiki"]).unwrap();
    machine.run(&["test", "-d", "/var/lib/kontiki/store"]).expect("a removal keeps the data");
    machine.run(&["apt-get", "purge", "--yes", "kontiki"]).unwrap();
    let left = machine.run(&["ls", "/var/lib/kontiki"]).unwrap();
    assert_eq!(left, "kontiki.deb\n", "a purge deletes the data, and no other file");
    let runtime = machine.run(&["sh", "-c", "grep -l containerd /proc/[0-9]*/comm || true"]);
    assert_eq!(runtime.unwrap(), "", "a purge ends containerd and the containers");
    let name = lab.name().to_owned();
    drop(lab);
    assert_eq!(left_behind(&name), [""; 0]);
}
