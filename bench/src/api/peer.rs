//! The `api` generator against one server of ours and against kube-apiserver with etcd, by turns.
//!
//! Both write with fsync, and neither runs scheduler, controllers or the admission plugin
//! `ServiceAccount`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kontiki_base::tasks::Tasks;
use kontiki_tests::envtest::ControlPlane;

use super::{ApiArgs, servers};
use crate::{
    process::Process,
    report::{Report, mebibytes},
    store::{
        host,
        members::{Cluster, Product},
    },
    target::Target,
};

const TURNS: usize = 3;
const FLAGS: [&str; 2] =
    ["--disable=scheduler,controllers", "--disable-admission-plugins=ServiceAccount"];

/// Prints the figures of each turn, under the names `ours` and `peer`.
pub async fn run(program: PathBuf, peer: &Path, args: &ApiArgs, tasks: &Tasks) -> Result<()> {
    let directory = std::env::temp_dir();
    // This refuses a folder in memory, where fsync would cost nothing.
    host::describe(&directory)?;
    let product = Product::Servers { program, flags: FLAGS.map(str::to_owned).into(), count: 1 };
    for _ in 0..TURNS {
        let cluster = Cluster::start(&product, &directory, tasks).await?;
        let (target, pids) = servers::target(&cluster, tasks).await?;
        measure("ours", &target, pids, args, tasks).await?;
        drop(cluster);

        let mut plane = ControlPlane::new(peer)?;
        plane.is_durable = true;
        plane.start_etcd().await?;
        plane.start_api("").await?;
        let target = Target::of(plane.connect_options(Some("system:masters"))?)?;
        let process = |child: &tokio::process::Child| {
            Ok(Process { name: "peer".to_owned(), pid: child.id().context("it has ended")? })
        };
        let pids = plane.processes.iter().map(process).collect::<Result<_>>()?;
        measure("peer", &target, pids, args, tasks).await?;
    }
    Ok(())
}

async fn measure(
    side: &str,
    target: &Target,
    pids: Vec<Process>,
    args: &ApiArgs,
    tasks: &Tasks,
) -> Result<()> {
    let args = ApiArgs { pids, ..args.clone() };
    let mut report = Report::new(side);
    super::measure_all(target, &args, "bench", &mut report, tasks).await?;
    let anonymous = args.pids.iter().map(|process| Ok(process.usage()?.anonymous));
    report.add("anonymous_of_all", mebibytes(anonymous.sum::<Result<_>>()?), "MiB");
    report.print()
}
