//! The `api` generator with servers that it starts: a single one, and clusters.
//!
//! Each cluster is new and idles before it is measured. The figures are in one table.

use std::{fs, io::Write, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use http::Method;
use kontiki_base::tasks::Tasks;
use kontiki_testkit::eventually;

use super::ApiArgs;
use crate::{
    connection::Connection,
    process::{Process, Usage},
    report::{self, Report, mebibytes},
    store::{
        host,
        members::{Cluster, Product},
    },
    target::{Target, TargetArgs},
};

/// How long servers idle before their memory is read.
const IDLE: Duration = Duration::from_secs(10);
/// How long servers may take to be ready.
const READY_MAX: Duration = Duration::from_secs(60);

/// Which servers to start.
#[derive(Clone, Debug, clap::Args)]
pub struct ServerArgs {
    /// Binary of kontiki to start servers with, instead of measuring a running one
    #[arg(long, value_name = "FILE")]
    pub kontiki: Option<PathBuf>,
    /// Folder with kube-apiserver and etcd, to compare one server with
    #[arg(long, value_name = "DIR", requires = "kontiki", conflicts_with_all = ["members", "flags", "dir"])]
    pub peer: Option<PathBuf>,
    /// Sizes of the clusters to measure
    #[arg(long, value_name = "COUNT", value_delimiter = ',', default_values_t = [1, 3])]
    pub members: Vec<usize>,
    /// A further flag of the servers, such as --with=--disable=scheduler; repeatable
    #[arg(long = "with", value_name = "FLAG", allow_hyphen_values = true)]
    pub flags: Vec<String>,
    /// Folder on a disk under which they work; a new one below the target folder of the build
    /// without
    #[arg(long, value_name = "FOLDER")]
    pub dir: Option<PathBuf>,
}

/// Starts and measures a cluster of each size; the table goes to stdout as markdown.
pub async fn run(
    program: PathBuf,
    servers: &ServerArgs,
    args: &ApiArgs,
    name: &str,
    tasks: &Tasks,
) -> Result<()> {
    let directory = servers.dir.clone().unwrap_or_else(|| PathBuf::from("target/bench"));
    fs::create_dir_all(&directory)?;
    let mut out = std::io::stdout();
    writeln!(out, "{}. {} clients.\n", host::describe(&directory)?, args.clients)?;
    let mut reports = Vec::new();
    for count in &servers.members {
        ensure!(*count > 0, "a cluster has at least one member");
        let flags = servers.flags.clone();
        let product = Product::Servers { program: program.clone(), flags, count: *count };
        let cluster = Cluster::start(&product, &directory, tasks).await?;
        let title = if *count == 1 { "1 server".to_owned() } else { format!("{count} servers") };
        let report = one(&cluster, args, name, tasks).await.context(title.clone())?;
        writeln!(std::io::stderr(), "{}", report.json())?;
        reports.push((title, report));
    }
    write!(out, "{}", report::side_by_side(&reports))?;
    Ok(())
}

async fn one(cluster: &Cluster, args: &ApiArgs, name: &str, tasks: &Tasks) -> Result<Report> {
    let (target, pids) = target(cluster, tasks).await?;
    let args = ApiArgs { pids, ..args.clone() };
    tokio::time::sleep(IDLE).await;
    let mut report = Report::new(format!("api_{}", args.pids.len()));
    memory(&mut report, "idle", &args.pids)?;
    super::measure_all(&target, &args, name, &mut report, tasks).await?;
    Ok(report)
}

/// Waits until the servers are ready, and returns their addresses and processes.
pub(crate) async fn target(cluster: &Cluster, tasks: &Tasks) -> Result<(Target, Vec<Process>)> {
    let target = Target::new(&TargetArgs {
        servers: cluster.api_endpoints.clone(),
        kubeconfig: Some(appears(cluster.kubeconfig()).await?),
        ca: None,
        cert: None,
        key: None,
    })?;
    ready(&target, tasks).await?;
    let pids: Result<Vec<Process>> = cluster.members.iter().map(|one| one.process()).collect();
    Ok((target, pids?))
}

/// Memory of a server: of the largest, if there are several.
pub(crate) fn memory(report: &mut Report, when: &str, pids: &[Process]) -> Result<()> {
    let usages: Result<Vec<Usage>> = pids.iter().map(Process::usage).collect();
    let usages = usages?;
    let largest = |of: fn(&Usage) -> u64| usages.iter().map(of).max().unwrap_or_default();
    report.add(&format!("rss_{when}"), mebibytes(largest(|usage| usage.rss)), "MiB");
    report.add(&format!("anonymous_{when}"), mebibytes(largest(|usage| usage.anonymous)), "MiB");
    Ok(())
}

/// Waits for a file that exists once the first server is ready.
async fn appears(path: PathBuf) -> Result<PathBuf> {
    eventually(format!("{} exists", path.display()), READY_MAX, async || path.exists()).await?;
    Ok(path)
}

/// Waits until every server is ready.
async fn ready(target: &Target, tasks: &Tasks) -> Result<()> {
    for server in &target.servers {
        eventually(format!("{server} is ready"), READY_MAX, async || {
            let mut connection = Connection::open(server, &target.tls, tasks).await?;
            connection.call(Method::GET, "/readyz", None).await?.success()
        })
        .await?;
    }
    Ok(())
}
