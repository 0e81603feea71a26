//! A server and an agent in a lab.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_chaos::{
    cluster::Cluster,
    lab::{Lab, Options, SHARED_DISK},
};
use kontiki_json::Value;

use super::NodeArgs;
use crate::{
    connection::Connection,
    target::{Target, TargetArgs},
};

const SERVER: &str = "s1";
pub(super) const WORKER: &str = "w1";
/// How long each of them may take to start.
const START_MAX: Duration = Duration::from_secs(60);
/// The default of `--max-pods`.
const DEFAULT_MAX_PODS: usize = 110;

/// Starts both. Dropping the cluster removes all that they have made.
pub(super) async fn start(args: &NodeArgs) -> Result<Cluster> {
    let lab = Lab::start(&Options { folder: "/var/tmp".into(), ..Options::new([SERVER, WORKER]) })?;
    let binary = lab.folder().join("kontiki");
    install(&args.kontiki, &binary)?;
    let cluster = Cluster::new(lab, binary.clone(), &[SERVER], &[WORKER])?;
    cluster.start(SERVER, &["server", "--no-agent"].map(str::to_owned))?;
    let token = retry(&cluster, async || cluster.kontiki(&["token", "create"])).await?;
    let mut agent = vec![
        "agent".to_owned(),
        format!("--join={}", cluster.lab().host(SERVER)?.address()),
        format!("--token={}", token.trim()),
        format!("--cgroup-root={}", cluster.lab().host(WORKER)?.pods_cgroup()),
    ];
    agent.extend(SHARED_DISK.map(str::to_owned));
    agent.extend((args.pods > DEFAULT_MAX_PODS).then(|| format!("--max-pods={}", args.pods)));
    fs::remove_file(&binary)?;
    install(&args.kontiki, &binary)?;
    cluster.start(WORKER, &agent)?;
    Ok(cluster)
}

/// Makes a copy of the binary that is read from the disk, as after a boot. The kernel maps cached
/// pages next to those that a process uses, so its RSS would depend on who else has read the file.
fn install(binary: &Path, copy: &Path) -> Result<()> {
    fs::copy(binary, copy).with_context(|| format!("--kontiki {}", binary.display()))?;
    let file = fs::File::open(copy)?;
    file.sync_all()?;
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

/// Connects to the server, and waits until the worker is ready.
pub(super) async fn connect(cluster: &Cluster, tasks: &Tasks) -> Result<Connection> {
    let target = Target::new(&TargetArgs {
        servers: vec![cluster.balance()?.to_string()],
        kubeconfig: Some(cluster.admin_kubeconfig()?),
        ca: None,
        cert: None,
        key: None,
    })?;
    let mut connection = Connection::open(target.server(0), &target.tls, tasks).await?;
    retry(cluster, async || {
        let node = connection.call(Method::GET, &format!("/api/v1/nodes/{WORKER}"), None).await?;
        ensure!(is_ready(&node.json()?), "the worker is not ready");
        Ok(())
    })
    .await?;
    Ok(connection)
}

/// Whether a node or pod is ready.
pub(super) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}

async fn retry<T>(cluster: &Cluster, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        cluster.check_alive()?;
        let outcome = attempt().await;
        if outcome.is_ok() || started.elapsed() > START_MAX {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
