//! A server and a worker with small disks and little memory for pods, and a web pod on each.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_api::{
    k8s_openapi::api::core::v1::{Node, Pod},
    typed::Object,
};
use kontiki_base::{CancellationToken, tasks::Tasks};
use kontiki_client::{Change, Client, DeleteOptions, ObjectKey};
use kontiki_json::{Value, json};
use kontiki_lab::{
    Host,
    cluster::Cluster,
    view::{View, is_node_ready, is_ready},
};
use kontiki_testkit::eventually;
use tokio::{task::spawn_blocking, time::Instant};

pub(crate) const SERVER: &str = "s1";
pub(crate) const WORKER: &str = "w1";
/// Where the disks are mounted.
pub(crate) const DATA: &str = "/var/lib/kontiki";
const IMAGE: &str = "kontiki.dev/demo-web:v1";
pub(crate) const STEP_MAX: Duration = Duration::from_secs(90);
const MEMORY_OF_PODS: u64 = 768 << 20;

pub(crate) struct Stage<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) client: Client,
    view: View,
    /// Each version of the nodes since they were first ready.
    pub(crate) nodes: Arc<Mutex<Vec<Arc<Node>>>>,
    /// The directory `/test` of hostile pods.
    shared: PathBuf,
}

impl Stage<'_> {
    pub(crate) async fn start<'a>(cluster: &'a Cluster, tasks: &Tasks) -> Result<Stage<'a>> {
        let shared = cluster.lab().directory().join("shared");
        compile(&shared)?;
        start_hosts(cluster).await?;
        let client = cluster.client(&[SERVER])?;
        let view = View::start(&client, tasks);
        let stage = Stage { cluster, client, view, nodes: Arc::default(), shared };
        for node in [SERVER, WORKER] {
            let requests = json!({"cpu": "500m", "memory": "64Mi", "ephemeral-storage": "16Mi"});
            let container = json!({
                "name": "web", "image": IMAGE, "resources": {"requests": requests},
                "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1},
            });
            stage.run(node, &format!("web-{node}"), json!({"containers": [container]})).await?;
        }
        let nodes = stage.nodes.clone();
        stage.view.nodes.on_change(move |change: &Change<Node>| {
            nodes.lock().expect("no panics").extend(change.new.clone())
        });
        Ok(stage)
    }

    /// Runs a pod as soon as the node has no pressure.
    async fn run(&self, node: &str, name: &str, mut spec: Value) -> Result<Arc<Pod>> {
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        spec["terminationGracePeriodSeconds"] = json!(1);
        spec["restartPolicy"] = json!("Never");
        let pod = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
        self.client.create(&Pod::from_value(pod)?).await?;
        self.until(name, is_ready).await
    }

    /// Runs a hostile pod that waits for [`Stage::release`]. It has a volume at `/data`.
    pub(crate) async fn prepare(
        &self,
        node: &str,
        name: &str,
        arguments: &str,
    ) -> Result<Arc<Pod>> {
        let container = json!({
            "name": "main", "image": IMAGE, "command": ["/test/program"],
            "args": arguments.split(' ').collect::<Vec<_>>(),
            "volumeMounts": [
                {"name": "test", "mountPath": "/test", "readOnly": true},
                {"name": "data", "mountPath": "/data"},
            ],
        });
        let volumes = json!([
            {"name": "test", "hostPath": {"path": self.shared}}, {"name": "data", "emptyDir": {}},
        ]);
        self.run(node, name, json!({"containers": [container], "volumes": volumes})).await
    }

    /// Lets a hostile pod begin.
    pub(crate) fn release(&self, pod: &Pod) -> Result<()> {
        Ok(fs::write(self.shared.join(pod.name()), "")?)
    }

    pub(crate) async fn until(&self, name: &str, holds: impl Fn(&Pod) -> bool) -> Result<Arc<Pod>> {
        let find = |view: &View| view.pods.list().into_iter().find(|pod| pod.name() == name);
        let found = self
            .view
            .until(name, Instant::now(), STEP_MAX, |view| find(view).filter(|pod| holds(pod)))
            .await;
        Ok(found
            .with_context(|| {
                format!("{:?}", find(&self.view).map(|pod| pod.to_value()["status"].to_string()))
            })?
            .0)
    }

    pub(crate) async fn delete(&self, pod: &Pod) -> Result<()> {
        self.client.delete::<Pod>(&ObjectKey::from_object(pod), &DeleteOptions::default()).await?;
        let is_gone =
            |view: &View| view.pods.get(&ObjectKey::from_object(pod)).is_none().then_some(());
        self.view.until("the deletion", Instant::now(), STEP_MAX, is_gone).await.map(drop)
    }

    /// The disk of a host, as this process reaches it.
    pub(crate) fn data(&self, node: &str) -> Result<PathBuf> {
        Ok(format!("/proc/{}/root{DATA}", self.cluster.lab().host(node)?.init_pid()?).into())
    }

    /// Sends requests to the web pod of a node while `work` runs, and prints their percentiles. None
    /// may fail, and the nodes have to stay ready.
    pub(crate) async fn measure(
        &self,
        node: &str,
        what: &str,
        work: impl Future<Output = Result<String>>,
    ) -> Result<()> {
        let web = self.until(&format!("web-{node}"), is_ready).await?.to_value();
        let target =
            SocketAddr::new(web["status"]["podIP"].as_str().context("an address")?.parse()?, 8080);
        let (network, stop) = (self.cluster.lab().host(node)?.network()?, CancellationToken::new());
        let (start, running) = (Instant::now(), stop.clone().drop_guard());
        let client =
            spawn_blocking(move || network.run(|| Ok(super::client::latencies(target, &stop))));
        let outcome = work.await.with_context(|| format!("{what} on {node}"))?;
        drop(running);
        let seconds = start.elapsed().as_secs_f64();
        let latencies = client.await??.with_context(|| format!("{what}: a request failed"))?;
        let [p50, p99] = [50, 99].map(|percent| latencies[latencies.len() * percent / 100]);
        println!("{node} {what:12} p50 {p50:9.2?}  p99 {p99:9.2?} {seconds:5.1} s  {outcome}");
        ensure!(
            self.nodes.lock().expect("no panics").iter().all(|node| is_node_ready(node)),
            "{what}: a node was not ready"
        );
        self.cluster.check_alive()
    }
}

/// The number after `prefix` in a text.
pub(crate) fn number(text: &str, prefix: &str) -> Result<u64> {
    let word = text.split_once(prefix).and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(word.with_context(|| format!("{prefix} in {text}"))?.parse()?)
}

fn compile(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let source = directory.join("program.rs");
    fs::write(&source, include_str!("program.rs"))?;
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "-O", "-Ctarget-feature=+crt-static", "--out-dir"]);
    ensure!(rustc.arg(directory).arg(source).status()?.success(), "the program does not compile");
    Ok(())
}

async fn start_hosts(cluster: &Cluster) -> Result<()> {
    let (server, worker) = (cluster.lab().host(SERVER)?, cluster.lab().host(WORKER)?);
    // The store's disk is protected without any threshold.
    prepare_host(cluster, server, "--eviction-hard=")?;
    cluster.start_first_server()?;
    let copy =
        format!("cp -r {DATA}/pki {DATA}/admin.kubeconfig {}", cluster.data(SERVER)?.display());
    let token = eventually("there is a token", STEP_MAX, async || {
        server.run(&["sh", "-c", &copy]).and_then(|_| cluster.kontiki(&["token", "create"]))
    })
    .await?;
    let read =
        |file: &str, prefix| number(&worker.run(&["cat", &format!("/proc/{file}")])?, prefix);
    let pids = read("sys/kernel/pid_max", "")?.min(read("sys/kernel/threads-max", "")?)
        - read("loadavg", "/")?;
    let flags = format!(
        "--eviction-hard=memory.available<100Mi,nodefs.available<10%,\
         nodefs.inodesFree<5%,imagefs.available<15%,pid.available<{}",
        pids - 1500
    );
    prepare_host(cluster, worker, &flags)?;
    cluster.join(WORKER, token.trim())
}

fn prepare_host(cluster: &Cluster, host: &Host, flags: &str) -> Result<()> {
    let image = host.disk().join("disk.img").display().to_string();
    host.run(&["mkfs.ext4", "-q", "-m", "0", "-N", "20000", &image, "1G"])?;
    // Without private propagation, the new mount would also cover the source of this bind mount.
    host.run(&["mount", "--make-private", DATA])?;
    host.run(&["mount", "-o", "loop", &image, DATA])?;
    host.run(&["mount", "--make-shared", DATA])?;
    let memory = number(&fs::read_to_string("/proc/meminfo")?, "MemTotal:")? << 10;
    let flags = format!(
        "{flags} --system-reserved=memory={} --pod-max-pids=2500 \
         --pod-logs-dir={DATA}/logs --eviction-pressure-transition-period=2s",
        memory - MEMORY_OF_PODS
    );
    cluster.add_flags(host.name(), &Vec::from_iter(flags.split(' ')));
    Ok(())
}
