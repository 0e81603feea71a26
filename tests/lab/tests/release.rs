//! Tests that a release's archive, packages and image can each run a pod on a host that has no
//! containerd, `nft` or `ip`.
//!
//! `KONTIKI_RELEASE` names the directory with the files. Without it, the files are built from the
//! binary under test.

mod image;

use std::{
    fs,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_lab::{Daemon, Lab, Options, cluster::product};
use kontiki_testkit::programs;

use crate::{machine::Machine, package::package};

const STOP_MAX: Duration = Duration::from_secs(30);
const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

fn files(lab: &Lab) -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("KONTIKI_RELEASE") {
        return fs::canonicalize(directory).context("KONTIKI_RELEASE names no folder");
    }
    let directory = lab.directory().join("release");
    let mut xtask = Command::new(programs::built("xtask")?);
    xtask.args(["release", "--binary"]).arg(product()?).arg("--output").arg(&directory);
    ensure!(xtask.status()?.success(), "cannot make the release");
    Ok(directory)
}

/// Returns a machine with the release in `/mnt`.
fn bare_machine(lab: &Lab) -> Result<Machine<'_>> {
    let machine = Machine::new(lab.host("n1")?)?;
    machine.attach(&files(lab)?)?;
    let found =
        machine.shell("for p in containerd runc nft ip iptables; do command -v $p || :; done")?;
    ensure!(found.is_empty(), "the minimal system has {found}");
    Ok(machine)
}

/// Returns a shell command that creates a pod. The pod is named after its node, and is ready once
/// it responds.
fn apply_pod(node: &str) -> String {
    format!(
        "echo 'apiVersion: v1\nkind: Pod\nmetadata: {{name: {node}}}\nspec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  containers:
  - name: web
    image: kontiki.dev/demo-web:v1
    readinessProbe: {{httpGet: {{path: /readyz, port: 8080}}, periodSeconds: 1}}' | kontiki apply -f -"
    )
}

fn start_server_and_pod(machine: &Machine) -> Result<Daemon> {
    machine.write_lab_settings()?;
    let server = machine.host.spawn("kontiki", &mut machine.command(&["kontiki", "server"]))?;
    machine.wait_for(&["sh", "-c", &apply_pod("n1")], "pod/n1");
    machine.wait_for(&["kontiki", "get", "pod", "n1"], "1/1");
    Ok(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_runs_a_pod_and_is_removed_without_a_trace() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = bare_machine(&lab)?;
    let before = machine.files()?;
    let began = Instant::now();
    let output = machine.shell("sh /mnt/install.sh")?;
    assert!(output.ends_with("    kontiki server\n"), "{output}");
    let installed = began.elapsed();
    let server = start_server_and_pod(&machine)?;
    println!("installed after {installed:.1?}, a pod is ready after {:.1?}", began.elapsed());

    assert!(machine.shell("kubectl get nodes")?.contains(" Ready "));
    // Under systemd, the install script waits for this line in the output of `kontiki doctor`.
    machine
        .shell("env -i /usr/local/bin/kontiki doctor --only cluster -v | grep -E '^ok +api$'")?;
    machine.shell("grep -q '^--- .*-runc-dev ' /usr/local/share/doc/kontiki/copyright")?;
    assert!(machine.shell("sh /mnt/install.sh")?.ends_with("    kontiki upgrade\n"));

    let uninstall = "sh /usr/local/share/kontiki/install.sh --uninstall --yes";
    assert!(machine.shell(uninstall).is_err(), "the server still runs");
    assert!(server.stop(STOP_MAX).await.success());
    machine.shell(uninstall)?;
    // kubectl's cache belongs to the user, not to the installation.
    machine.shell("rm -rf ~/.kube")?;
    // So does the lab's file of settings, with the folders that it is in.
    machine.shell("cd /etc; rm kontiki/config.yaml.d/lab.yaml; rmdir -p kontiki/config.yaml.d")?;
    assert_eq!(machine.shell("grep -lE 'containerd|pause|demo-web' /proc/[0-9]*/comm || :")?, "");
    machine.has_only(&before)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deb_runs_a_pod_and_is_purged() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = bare_machine(&lab)?;
    machine.shell(&format!("dpkg --install /mnt/kontiki_{VERSION}_{ARCH}.deb"))?;
    assert!(start_server_and_pod(&machine)?.stop(STOP_MAX).await.success());
    machine.shell("dpkg --purge kontiki")?;
    assert_eq!(
        machine.shell("ls /var/lib/kontiki; grep -l containerd /proc/[0-9]*/comm || :")?,
        ""
    );
    Ok(())
}

/// `KONTIKI_OLD_DEB` names the package of release 0.2.0. The default is the package from `cargo
/// xtask package`.
#[tokio::test(flavor = "multi_thread")]
async fn a_package_without_programs_is_upgraded_and_taken_back_under_its_pod() -> Result<()> {
    let old = std::env::var_os("KONTIKI_OLD_DEB").map_or_else(package, |old| Ok(old.into()))?;
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = bare_machine(&lab)?;
    fs::copy(old, machine.host.disk().join("var-lib-kontiki/old.deb"))?;
    machine.shell("apt-get install --yes --no-install-recommends /var/lib/kontiki/old.deb")?;
    machine.shell("echo 'cluster-version: 4' >> /etc/kontiki/config.yaml")?;
    let server = start_server_and_pod(&machine)?;
    let process = || machine.shell("grep -lx demo-web /proc/[0-9]*/comm || :");
    let size =
        || machine.shell("stat -Lc %s $(grep -lx kontiki /proc/[0-9]*/comm | sed 's/comm/exe/;q')");
    let pod = process()?;
    let old_size = size()?;
    assert_eq!(pod.lines().count(), 1);
    machine.shell(&format!("dpkg --install /mnt/kontiki_{VERSION}_{ARCH}.deb"))?;
    machine.shell("apt-get autoremove --yes")?;
    for (flag, is_old) in [("", false), ("--rollback", true)] {
        machine.shell(&format!("kontiki upgrade --settle=1s {flag}"))?;
        assert_eq!(size()? == old_size, is_old);
        machine.wait_for(&["kontiki", "logs", "n1"], "");
        assert_eq!(process()?, pod);
    }
    machine.shell("dpkg --install /var/lib/kontiki/old.deb; kontiki delete pod n1")?;
    machine.shell(&apply_pod("n1"))?;
    machine.wait_for(&["kontiki", "get", "pod", "n1"], "1/1");
    assert!(server.stop(STOP_MAX).await.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rpm_runs_a_pod_and_its_removal_keeps_the_data() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = bare_machine(&lab)?;
    let root = machine.root.to_string_lossy();
    // `--nodeps` is needed, because Debian's glibc is not in the RPM database.
    let rpm = |verb, what| machine.host.run(&["rpm", "--root", &root, "--nodeps", verb, what]);
    let package = format!("{root}/mnt/kontiki-{VERSION}-1.{}.rpm", std::env::consts::ARCH);
    rpm("--install", package.as_str())?;
    rpm("--verify", "kontiki")?;
    assert_eq!(machine.shell("stat -c %a /etc/kontiki/config.yaml")?, "600\n");
    assert!(start_server_and_pod(&machine)?.stop(STOP_MAX).await.success());
    machine.shell("echo 'profile: cis' >>/etc/kontiki/config.yaml")?;
    rpm("--erase", "kontiki")?;
    machine.shell("grep ^profile /etc/kontiki/config.yaml")?;
    machine.shell("test ! -e /usr/bin/kontiki; test -d /var/lib/kontiki/store").map(drop)
}
