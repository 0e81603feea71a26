//! Runs the e2e suite of Kubernetes, unchanged, on a cluster in the lab.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use kontiki_lab::cluster::Cluster;

use crate::{say, suite};

/// What to run.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Folder with the programs e2e.test, ginkgo and kubectl
    #[arg(long, value_name = "DIR")]
    programs: PathBuf,
    /// The tests' images in the OCI layout, named without their registry
    #[arg(long, value_name = "DIR")]
    images: PathBuf,
    /// Folder for the reports and the logs of the hosts
    #[arg(long, value_name = "DIR", default_value = "e2e-results")]
    results: PathBuf,
    /// Tests that run at the same time; serial ones follow alone
    #[arg(long, default_value_t = 8)]
    processes: u8,
    /// Workers of the cluster; the tests of autoscaling request more processors than two have
    #[arg(long, default_value_t = 2)]
    workers: usize,
    /// The tests, as a label filter of Ginkgo
    #[arg(long, default_value = "Conformance")]
    labels: String,
    /// A further flag for the servers, such as --server-flag=--load-balancer-pool=10.99.0.192/27
    #[arg(long = "server-flag", value_name = "FLAG")]
    server_flags: Vec<String>,
    /// Further arguments for Ginkgo, such as --focus=DNS
    #[arg(last = true)]
    ginkgo: Vec<String>,
}

/// Starts a lab cluster, runs the e2e suite and prints its summary. Returns whether all tests
/// passed.
pub fn run(options: &Options) -> Result<bool> {
    let programs = options.programs.canonicalize().context("--programs")?;
    for name in ["e2e.test", "ginkgo", "kubectl"] {
        ensure!(programs.join(name).exists(), "{} has no program {name}", programs.display());
    }
    fs::create_dir_all(&options.results).context("--results")?;
    let results = options.results.canonicalize()?;
    let server_flags = Vec::from_iter(options.server_flags.iter().map(String::as_str));
    let builder =
        Cluster::builder().servers(3).workers(options.workers).server_flags(&server_flags);
    let command = |cluster: &Cluster| Ok(ginkgo(cluster, options, &programs, &results));
    let (passed, log) = suite::run("e2e", builder, &options.images, &results, command)?;
    let start = log.rfind("\nSummarizing ").or_else(|| log.rfind("\nRan "));
    say(log[start.unwrap_or(0)..].trim());
    Ok(passed)
}

fn ginkgo(cluster: &Cluster, options: &Options, programs: &Path, results: &Path) -> Command {
    let kubeconfig = cluster.kubeconfig("outside.kubeconfig");
    let mut command = Command::new(programs.join("ginkgo"));
    command
        .env_clear()
        .env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", programs.display()));
    command.env("HOME", cluster.lab().lan().disk()).env("KUBECONFIG", &kubeconfig);
    command
        .args(["--no-color", "--silence-skips", "--timeout=24h", "--json-report=report.json"])
        .arg(format!("--procs={}", options.processes))
        .arg(format!("--label-filter={}", options.labels))
        .arg(format!("--output-dir={}", results.display()))
        .args(&options.ginkgo)
        .arg(programs.join("e2e.test"))
        .args([
            "--",
            "--provider=skeleton",
            "--disable-log-dump",
            "--cluster-ip-range=10.42.0.0/16",
        ])
        .arg(format!("--num-nodes={}", cluster.workers().len()))
        .arg(format!("--kubeconfig={}", kubeconfig.display()))
        .arg(format!("--kubectl-path={}", programs.join("kubectl").display()));
    command
}
