//! A new node mounts `/var/lib/kubelet`, and its pods' files still belong to its data folder.

use std::time::Duration;

use anyhow::{Result, ensure};
use kontiki_lab::cluster::Cluster;
use kontiki_testkit::eventually;

const SERVER: &str = "s1";
const WORKER: &str = "w1";
/// Timeout of each step, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(90);
const SCRATCH: &str = "pods/*/volumes/kubernetes.io~empty-dir/scratch";

const SETTINGS_IN_BOTH_PLACES: &str =
    "cd /var/lib; mkdir -p kubelet/seccomp kontiki/kubelet/seccomp
    echo current | tee kontiki/kubelet/seccomp/a > kontiki/kubelet/seccomp/b
    echo older > kubelet/seccomp/a; touch -d 2020-01-01 kubelet/seccomp/a
    echo newer > kubelet/seccomp/b; touch -d 2021-01-01 kontiki/kubelet/seccomp/b";
const EARLY_SERVICES: &str = "cd /var/lib; mkdir -p share kubelet/seccomp kubelet/device-plugins
    echo profile > share/a.json; mount --bind share kubelet/seccomp
    echo early > kubelet/device-plugins/early";

const MANIFEST: &str = r"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: web, image: 'kontiki.dev/demo-web:v1', volumeMounts: [{name: scratch, mountPath: /s}]}
      volumes: [{name: scratch, emptyDir: {}}]
";

#[test]
fn pods_are_mounted_at_the_usual_path_and_move_with_the_data_folder() -> Result<()> {
    Cluster::builder().agents_on(&[SERVER]).workers(1).build()?.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let shell = |host: &str, script: &str| cluster.lab().host(host)?.run(&["sh", "-ec", script]);
    let has_usual_mounts = async |host: &str| {
        let look = "grep ' /var/lib/kubelet/pods/.*projected' /proc/mounts
            ! grep ' /var/lib/[a-z]*/kubelet/.*pods/' /proc/mounts";
        eventually("a token is mounted at the usual path", STEP_MAX, async || shell(host, look))
            .await
    };
    shell(WORKER, "mkdir /var/lib/kubelet; echo {} > /var/lib/kubelet/config.json")?;
    shell(SERVER, SETTINGS_IN_BOTH_PLACES)?;
    cluster.start_first_server()?;
    let read_token = async || shell(SERVER, "cat /var/lib/kontiki/agent-token");
    let token = eventually("there is a token", STEP_MAX, read_token).await?;
    cluster.join(WORKER, token.trim())?;
    cluster.apply(MANIFEST)?;
    has_usual_mounts(SERVER).await?;
    let files = shell(SERVER, "cd /var/lib/kubelet/seccomp; cat a b b.replaced")?;
    ensure!(files == "current\nnewer\ncurrent\n", "{files}");
    has_usual_mounts(WORKER).await?;
    let write = format!("cd /var/lib/kontiki/kubelet/{SCRATCH}; echo kept > file");
    eventually("the volume is written", STEP_MAX, async || shell(WORKER, &write)).await?;

    // After a boot, /etc/fstab and other services come before the kubelet.
    cluster.lab().power_off(WORKER)?;
    cluster.lab().power_on(WORKER)?;
    shell(WORKER, EARLY_SERVICES)?;
    cluster.join(WORKER, token.trim())?;
    has_usual_mounts(WORKER).await?;
    let look = "cd /var/lib; cat share/a.json kubelet/seccomp/a.json kubelet/device-plugins/early
        grep -c ' /var/lib/kubelet/seccomp ' /proc/mounts";
    let files = shell(WORKER, look)?;
    ensure!(files == "profile\nprofile\nearly\n1\n", "{files}");
    let reset = |folder: &str| {
        let binary = kontiki_lab::cluster::product()?;
        shell(WORKER, &format!("{} reset --yes --data-dir {folder}", binary.display()))
    };
    cluster.stop_service(WORKER, STEP_MAX).await?;
    let refusal = reset("/var/lib/kontiki").unwrap_or_else(|error| format!("{error:#}"));
    ensure!(refusal.contains("/var/lib/kubelet/seccomp; unmount it first"), "{refusal}");

    // The original stays, as it does until an administrator trusts the copy.
    cluster.lab().power_off(WORKER)?;
    cluster.lab().power_on(WORKER)?;
    shell(WORKER, "cp -a /var/lib/kontiki /var/lib/copy")?;
    // Without a reboot, the original's folder is still mounted.
    shell(WORKER, "mount --bind /var/lib/kontiki/kubelet/root-dir /var/lib/kubelet")?;
    cluster.add_flags(WORKER, &["--data-dir=/var/lib/copy"]);
    cluster.join(WORKER, token.trim())?;
    has_usual_mounts(WORKER).await?;
    let files = shell(WORKER, &format!("cd /var/lib/kubelet; cat {SCRATCH}/file config.json"))?;
    ensure!(files == "kept\n{}\n", "{files}");
    shell(WORKER, "test /var/lib/kubelet -ef /var/lib/copy/kubelet/root-dir")?;

    // After a boot, the links of a data folder may lead to the pods of another kubelet.
    cluster.lab().power_off(WORKER)?;
    cluster.lab().power_on(WORKER)?;
    let foreign = format!("/var/lib/kubelet/pods/{}/data", "f".repeat(32));
    shell(WORKER, &format!("mount --mkdir -t tmpfs other {foreign}; touch {foreign}/rows"))?;
    reset("/var/lib/kontiki")?;
    shell(WORKER, &format!("rm {foreign}/rows; umount {foreign}; rm -r /var/lib/kubelet/pods"))?;

    cluster.join(WORKER, token.trim())?;
    has_usual_mounts(WORKER).await?;
    cluster.stop_service(WORKER, STEP_MAX).await?;
    reset("/var/lib/copy")?;
    let look =
        "grep ' /var/lib/.*kubelet' /proc/mounts || :; find /var/lib -maxdepth 1 -name kubelet
        find /var/lib/copy/kubelet ! -type d";
    let left = shell(WORKER, look)?;
    ensure!(left == "/var/lib/copy/kubelet/config.json\n", "{left}");

    // The kept settings do not make the next installation an old node.
    cluster.join(WORKER, token.trim())?;
    has_usual_mounts(WORKER).await?;
    shell(WORKER, "test -f /var/lib/kubelet/config.json")?;

    // An administrator's disk at the path stays, even if it has a copy of the folder.
    cluster.lab().power_off(WORKER)?;
    cluster.lab().power_on(WORKER)?;
    let fill = "cp -a /var/lib/copy/kubelet/root-dir/. /var/lib/kubelet";
    shell(WORKER, &format!("mount -t tmpfs disk /var/lib/kubelet; {fill}"))?;
    cluster.join(WORKER, token.trim())?;
    let look = "grep ' /var/lib/copy/kubelet/root-dir/pods/.*projected' /proc/mounts";
    eventually("pods use the data folder", STEP_MAX, async || shell(WORKER, look)).await?;
    shell(WORKER, "grep '^disk /var/lib/kubelet ' /proc/mounts")?;

    // The node uses that disk once it is in the right place, even if it is empty.
    cluster.lab().power_off(WORKER)?;
    cluster.lab().power_on(WORKER)?;
    shell(WORKER, "mount -t tmpfs disk /var/lib/copy/kubelet/root-dir")?;
    cluster.join(WORKER, token.trim())?;
    has_usual_mounts(WORKER).await?;
    let mode = shell(
        WORKER,
        "grep -q '^disk /var/lib/kubelet ' /proc/mounts; stat -c %a /var/lib/kubelet /var/lib/kubelet/pods/*",
    )?;
    ensure!(mode == "700\n750\n", "other users can read the secrets of pods: {mode}");

    // A reset leaves the disk mounted, with only the administrator's files.
    shell(WORKER, "cd /var/lib/kubelet; touch config.json plugins/shop.jar")?;
    cluster.stop_service(WORKER, STEP_MAX).await?;
    reset("/var/lib/copy")?;
    let left =
        shell(WORKER, "cd /var/lib/copy/kubelet; mountpoint -q root-dir; find . ! -type d | sort")?;
    ensure!(left == "./root-dir/config.json\n./root-dir/plugins/shop.jar\n", "{left}");
    Ok(())
}
