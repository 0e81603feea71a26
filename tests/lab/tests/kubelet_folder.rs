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
const HAS_DISK: &str = "grep '^disk /var/lib/kubelet ' /proc/mounts";

const SETTINGS_IN_BOTH_PLACES: &str =
    "cd /var/lib; mkdir -p kubelet/seccomp kontiki/kubelet/seccomp
    echo current | tee kontiki/kubelet/seccomp/a > kontiki/kubelet/seccomp/b
    echo older > kubelet/seccomp/a; touch -d 2020-01-01 kubelet/seccomp/a
    echo newer > kubelet/seccomp/b; touch -d 2021-01-01 kontiki/kubelet/seccomp/b";
const EARLY_SERVICES: &str = "cd /var/lib; mkdir -p share kubelet/seccomp kubelet/device-plugins
    echo profile > share/a.json; mount --bind share kubelet/seccomp
    echo early > kubelet/device-plugins/early";

const REPLACE_MOUNT: &str = "umount --recursive --lazy /var/lib/kubelet
    mount --bind /var/lib/kontiki/kubelet/root-dir /var/lib/kubelet";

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

const LEAVING_POD: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: leaving, namespace: default}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: 'kontiki.dev/demo-web:v1'}]
";

#[test]
fn pods_are_mounted_at_the_usual_path_and_move_with_the_data_folder() -> Result<()> {
    Cluster::builder().agents_on(&[SERVER]).workers(1).build()?.run(run)
}

async fn run(cluster: &Cluster) -> Result<()> {
    let worker = first_start_keeps_settings(cluster).await?;
    links_resolve_below_host(&worker).await?;
    lost_mount_stops_the_node_and_a_restart_renews_its_pods(&worker).await?;
    start_under_a_cover_is_not_ready(&worker).await?;
    mount_by_hand_counts_as_lost(&worker).await?;
    early_files_and_mounts_stay_visible(&worker).await?;
    copy_replaces_its_original(&worker).await?;
    reset_removes_only_its_own(&worker).await?;
    disk_at_the_usual_path_stays(&worker).await?;
    disk_at_the_folder_is_used(&worker).await
}

async fn first_start_keeps_settings(cluster: &Cluster) -> Result<Node<'_>> {
    let server = Node { cluster, name: SERVER, token: String::new() };
    server.shell(SETTINGS_IN_BOTH_PLACES)?;
    cluster.start_first_server()?;
    let read_token = async || server.shell("cat /var/lib/kontiki/agent-token");
    let token = eventually("there is a token", STEP_MAX, read_token).await?;
    let worker = Node { cluster, name: WORKER, token };
    worker.shell("mkdir /var/lib/kubelet; echo {} > /var/lib/kubelet/config.json")?;
    cluster.join(WORKER, worker.token.trim())?;
    cluster.apply(MANIFEST)?;
    server.has_usual_mounts().await?;
    server.shell("echo {} > /run/config.json; cp /run/config.json /var/lib/kontiki/kubelet")?;
    server.expect("cd /var/lib/kubelet/seccomp; cat a b b.replaced", "current newer current")?;
    worker.has_usual_mounts().await?;
    let write = format!("cd /var/lib/kontiki/kubelet/{SCRATCH}; echo kept > file");
    eventually("the volume is written", STEP_MAX, async || worker.shell(&write)).await?;
    Ok(worker)
}

async fn links_resolve_below_host(worker: &Node<'_>) -> Result<()> {
    let as_in_pod = format!(
        "mount --mkdir --rbind / /run/host; mount -t tmpfs empty /var/lib
        cat /run/host/var/lib/kontiki/kubelet/{SCRATCH}/file"
    );
    worker.expect(&format!("unshare --mount sh -ec '{as_in_pod}'"), "kept")
}

async fn lost_mount_stops_the_node_and_a_restart_renews_its_pods(worker: &Node<'_>) -> Result<()> {
    let node = ["get", "node", WORKER, "--output=yaml"];
    let pods = ["get", "pods", "--output=yaml"];
    worker.cluster.apply(LEAVING_POD)?;
    let both_run = async || worker.expect("pgrep --count demo-web", "2");
    eventually("the pods run", STEP_MAX, both_run).await?;
    worker.shell("umount --recursive --lazy /var/lib/kubelet; mkdir /var/lib/kubelet/pods")?;
    let says_why = async || worker.shows(&node, "was unmounted or covered");
    eventually("the node says why it is not ready", STEP_MAX, says_why).await?;
    worker.cluster.kontiki(&["delete", "pod", "leaving", "--wait=false"])?;
    let stays =
        async || worker.shows(&["get", "events"], "error killing pod: /var/lib/kubelet was");
    eventually("a deleted pod keeps its volumes", STEP_MAX, stays).await?;
    worker.shows(&pods, "name: leaving")?;
    worker.expect("ls /var/lib/kubelet/pods", "")?;
    worker.cluster.stop_service(WORKER, STEP_MAX).await?;
    worker.start().await?;
    let is_renewed = async || worker.shows(&pods, "restartCount: 1");
    eventually("the pod has restarted", STEP_MAX, is_renewed).await?;
    let is_gone = async || {
        ensure!(!worker.cluster.kontiki(&pods)?.contains("name: leaving"), "it exists");
        worker.expect("ls /var/lib/kubelet/pods | wc -l", "1")
    };
    eventually("the deleted pod is gone", STEP_MAX, is_gone).await
}

async fn start_under_a_cover_is_not_ready(worker: &Node<'_>) -> Result<()> {
    let node = ["get", "node", WORKER, "--output=yaml"];
    for (change, expected) in [
        ("mount -t tmpfs cover /var/lib/kubelet", "was unmounted or covered"),
        ("umount /var/lib/kubelet", "reason: KubeletReady"),
    ] {
        worker.cluster.stop_service(WORKER, STEP_MAX).await?;
        worker.shell(change)?;
        worker.cluster.join(WORKER, worker.token.trim())?;
        eventually(expected, STEP_MAX, async || worker.shows(&node, expected)).await?;
    }
    worker.shows(&["get", "pods", "--output=yaml"], "restartCount: 1")
}

async fn mount_by_hand_counts_as_lost(worker: &Node<'_>) -> Result<()> {
    let node = ["get", "node", WORKER, "--output=yaml"];
    let is_ready = async || worker.shows(&node, "reason: KubeletReady");
    eventually("the node is ready", STEP_MAX, is_ready).await?;
    worker.cluster.stop_service(WORKER, STEP_MAX).await?;
    worker.shell(REPLACE_MOUNT)?;
    worker.cluster.join(WORKER, worker.token.trim())?;
    let is_renewed = async || worker.shows(&["get", "pods", "--output=yaml"], "restartCount: 2");
    eventually("the pod has restarted", STEP_MAX, is_renewed).await?;
    worker.shell(REPLACE_MOUNT)?;
    let says_why = async || worker.shows(&node, "was unmounted or covered");
    eventually("the node says why it is not ready", STEP_MAX, says_why).await
}

/// After a boot, `/etc/fstab` and other services come before the kubelet.
async fn early_files_and_mounts_stay_visible(worker: &Node<'_>) -> Result<()> {
    worker.reboot()?;
    worker.shell(EARLY_SERVICES)?;
    worker.start().await?;
    worker.expect("cd /var/lib; cat share/a.json kubelet/seccomp/a.json", "profile profile")?;
    worker.expect("cat /var/lib/kubelet/device-plugins/early", "early")?;
    worker.expect("grep -c ' /var/lib/kubelet/seccomp ' /proc/mounts", "1")?;
    worker.cluster.stop_service(WORKER, STEP_MAX).await?;
    let refusal = worker.reset("/var/lib/kontiki").unwrap_or_else(|error| format!("{error:#}"));
    ensure!(refusal.contains("/var/lib/kubelet/seccomp; unmount it first"), "{refusal}");
    Ok(())
}

/// The original stays, and is still mounted, as it is until an administrator trusts the copy.
async fn copy_replaces_its_original(worker: &Node<'_>) -> Result<()> {
    worker.reboot()?;
    worker.shell("cp -a /var/lib/kontiki /var/lib/copy")?;
    worker.shell("mount --bind /var/lib/kontiki/kubelet/root-dir /var/lib/kubelet")?;
    worker.cluster.add_flags(WORKER, &["--data-dir=/var/lib/copy"]);
    worker.start().await?;
    worker.expect(&format!("cd /var/lib/kubelet; cat {SCRATCH}/file config.json"), "kept {}")?;
    worker.shell("test /var/lib/kubelet -ef /var/lib/copy/kubelet/root-dir").map(drop)
}

async fn reset_removes_only_its_own(worker: &Node<'_>) -> Result<()> {
    // After a boot, the links of a data folder may lead to the pods of another kubelet.
    worker.reboot()?;
    let foreign = format!("/var/lib/kubelet/pods/{}/data", "f".repeat(32));
    worker.shell(&format!("mount --mkdir -t tmpfs other {foreign}; touch {foreign}/rows"))?;
    worker.reset("/var/lib/kontiki")?;
    worker.shell(&format!("rm {foreign}/rows; umount {foreign}; rm -r /var/lib/kubelet/pods"))?;

    worker.start().await?;
    worker.cluster.stop_service(WORKER, STEP_MAX).await?;
    worker.reset("/var/lib/copy")?;
    worker.expect("grep ' /var/lib/.*kubelet' /proc/mounts || :", "")?;
    worker.expect(
        "cd /var/lib; test ! -e kubelet; find copy/kubelet ! -type d",
        "copy/kubelet/config.json",
    )?;

    // The kept settings do not make the next installation an old node.
    worker.start().await?;
    worker.expect("cat /var/lib/kubelet/config.json", "{}")
}

async fn disk_at_the_usual_path_stays(worker: &Node<'_>) -> Result<()> {
    worker.reboot()?;
    worker.shell("mount -t tmpfs disk /var/lib/kubelet")?;
    worker.shell("cp -a /var/lib/copy/kubelet/root-dir/. /var/lib/kubelet")?;
    worker.cluster.join(WORKER, worker.token.trim())?;
    let look = "grep ' /var/lib/copy/kubelet/root-dir/pods/.*projected' /proc/mounts";
    eventually("pods use the data folder", STEP_MAX, async || worker.shell(look)).await?;
    worker.shell(HAS_DISK).map(drop)
}

/// The disk is empty, and open to all users.
async fn disk_at_the_folder_is_used(worker: &Node<'_>) -> Result<()> {
    worker.reboot()?;
    worker.shell("mount -t tmpfs disk /var/lib/copy/kubelet/root-dir")?;
    worker.start().await?;
    worker.shell(HAS_DISK)?;
    worker.expect("cd /var/lib/kubelet; stat -c %a .; stat -c %a pods/* | uniq", "700 750")?;

    worker.shell("cd /var/lib/kubelet; touch config.json plugins/shop.jar")?;
    worker.cluster.stop_service(WORKER, STEP_MAX).await?;
    worker.reset("/var/lib/copy")?;
    let look = "cd /var/lib/copy/kubelet; mountpoint -q root-dir; find . ! -type d | sort";
    worker.expect(look, "./root-dir/config.json ./root-dir/plugins/shop.jar")
}

struct Node<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    token: String,
}

impl Node<'_> {
    fn shell(&self, script: &str) -> Result<String> {
        self.cluster.lab().host(self.name)?.run(&["sh", "-ec", script])
    }

    fn expect(&self, script: &str, words: &str) -> Result<()> {
        let output = self.shell(script)?;
        ensure!(output.split_whitespace().eq(words.split_whitespace()), "{script}\n{output}");
        Ok(())
    }

    fn shows(&self, words: &[&str], expected: &str) -> Result<()> {
        let output = self.cluster.kontiki(words)?;
        ensure!(output.contains(expected), "{output}");
        Ok(())
    }

    /// Leaves the service stopped.
    fn reboot(&self) -> Result<()> {
        self.cluster.lab().power_off(self.name)?;
        self.cluster.lab().power_on(self.name)
    }

    async fn start(&self) -> Result<()> {
        self.cluster.join(self.name, self.token.trim())?;
        self.has_usual_mounts().await
    }

    fn reset(&self, data_dir: &str) -> Result<String> {
        let binary = kontiki_lab::cluster::product()?;
        self.shell(&format!("{} reset --yes --data-dir {data_dir}", binary.display()))
    }

    async fn has_usual_mounts(&self) -> Result<()> {
        let look = "grep ' /var/lib/kubelet/pods/.*projected' /proc/mounts
            ! grep ' /var/lib/[a-z]*/kubelet/.*pods/' /proc/mounts";
        let what = "a token is mounted at the usual path";
        eventually(what, STEP_MAX, async || self.shell(look)).await.map(drop)
    }
}
