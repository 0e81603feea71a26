//! A server and an agent in a lab.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_json::Value;
use kontiki_lab::cluster::Cluster;

use super::NodeArgs;
use crate::{
    connection::Connection,
    target::{Target, TargetArgs},
};

pub(super) const WORKER: &str = "w1";
/// How long the worker may take to start.
const START_MAX: Duration = Duration::from_secs(60);
/// The default of `--max-pods`.
const DEFAULT_MAX_PODS: usize = 110;

/// Starts the server and the agent. Dropping the cluster removes everything that they created.
pub(super) fn start(args: &NodeArgs) -> Result<Cluster> {
    let mut cluster = Cluster::builder().binary(&args.kontiki).workers(1).build()?;
    let binary = cluster.lab().directory().join("kontiki");
    install(&args.kontiki, &binary)?;
    cluster.set_binary(binary.clone());
    cluster.start_first_server()?;
    let token = cluster.create_token(WORKER)?;
    if args.pods > DEFAULT_MAX_PODS {
        cluster.add_flags(WORKER, &[&format!("--max-pods={}", args.pods)]);
    }
    fs::remove_file(&binary)?;
    install(&args.kontiki, &binary)?;
    cluster.join(WORKER, &token)?;
    Ok(cluster)
}

/// Makes a copy of the binary that is read from the disk, as after a boot. The kernel maps cached
/// pages next to those that a process uses, so its RSS would depend on who else has read the file.
pub(crate) fn install(binary: &Path, copy: &Path) -> Result<()> {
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
    let check = async || {
        let node = connection.call(Method::GET, &format!("/api/v1/nodes/{WORKER}"), None).await?;
        ensure!(is_ready(&node.json()?), "the worker is not ready");
        Ok(())
    };
    cluster.eventually("the worker is ready", START_MAX, check).await?;
    Ok(connection)
}

/// Whether a node or pod is ready.
pub(super) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}
