//! Runs the e2e suite of Kubernetes, unchanged, on a cluster in the lab.

mod outside;

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kontiki_json::json;
use kontiki_lab::cluster::Cluster;

use self::outside::Images;
use crate::say;

const REGISTRY_PORT: u16 = 5000;
const START_MAX: Duration = Duration::from_mins(2);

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
    /// The tests, as a label filter of Ginkgo
    #[arg(long, default_value = "Conformance")]
    labels: String,
    /// Further arguments for Ginkgo, such as --focus=DNS
    #[arg(last = true)]
    ginkgo: Vec<String>,
}

/// Whether all tests have passed.
pub fn run(options: &Options) -> Result<bool> {
    let images = Images::open(&options.images)?;
    let programs = options.programs.canonicalize().context("--programs")?;
    for name in ["e2e.test", "ginkgo", "kubectl"] {
        ensure!(programs.join(name).exists(), "{} has no program {name}", programs.display());
    }
    fs::create_dir_all(&options.results).context("--results")?;
    let results = options.results.canonicalize()?;
    let cluster = Cluster::builder()
        .servers(3)
        .workers(2)
        .disks_in(std::env::temp_dir())
        .node_flags(&["--disable-default-registry-endpoint"])
        .build()?;
    let outcome = cluster.run(async |cluster| {
        let lan = cluster.lab().lan();
        let registry = lan.listen(SocketAddr::new(lan.address(), REGISTRY_PORT))?;
        let tests = async {
            boot(cluster).await?;
            say(&format!("the tests write to {}", lan.disk().join("e2e.log").display()));
            let ginkgo = lan.spawn("e2e", &mut ginkgo(cluster, options, &programs, &results))?;
            let status = ginkgo.wait().await;
            cluster.check_alive()?;
            Ok(status.success())
        };
        tokio::select! {
            passed = tests => passed,
            error = outside::serve(registry, images) => Err(error),
        }
    });
    keep_logs(&cluster, &results);
    outcome
}

/// Starts servers and agents with their default settings, as far as the lab allows.
async fn boot(cluster: &Cluster) -> Result<()> {
    let lab = cluster.lab();
    let outside = lab.lan().address();
    for name in cluster.servers() {
        cluster.add_flags(name, &[&format!("--tls-san={outside}")]);
    }
    for name in cluster.workers() {
        let host = lab.host(name)?;
        let [registries, resolvers] =
            ["registries.yaml", "resolv.conf"].map(|n| host.disk().join(n));
        let mirror = format!("http://{outside}:{REGISTRY_PORT}");
        // Some tests start a registry of their own on the node.
        let own = json!({"endpoint": ["http://localhost:5000"]});
        let mirrors = json!({"mirrors": {"*": {"endpoint": [mirror]}, "localhost:5000": own}});
        fs::write(&registries, mirrors.to_vec())?;
        fs::write(&resolvers, format!("nameserver {outside}\n"))?;
        host.run(&["mount", "--bind", &resolvers.to_string_lossy(), "/etc/resolv.conf"])?;
        cluster.add_flags(name, &[&format!("--private-registry={}", registries.display())]);
    }
    cluster.start_first_server()?;
    cluster.join_others()?;
    // This wait must not block: the registry and the resolver run on the same task.
    cluster
        .eventually("the cluster has formed", START_MAX, async || cluster.check_formed())
        .await?;
    cluster.balance().map(drop)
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
        .arg(format!("--kubeconfig={}", kubeconfig.display()))
        .arg(format!("--kubectl-path={}", programs.join("kubectl").display()));
    command
}

/// Copies the logs out of the lab, and prints the summary of the tests.
fn keep_logs(cluster: &Cluster, results: &Path) {
    let lab = cluster.lab();
    for host in lab.hosts() {
        // A host that was never started has no log.
        let _ =
            fs::copy(host.disk().join("kontiki.log"), results.join(format!("{}.log", host.name())));
    }
    let Ok(log) = fs::read(lab.lan().disk().join("e2e.log")) else { return };
    if let Err(error) = fs::write(results.join("e2e.log"), &log) {
        say(&format!("cannot keep the log of the tests in {}: {error}", results.display()));
    }
    let log = String::from_utf8_lossy(&log);
    let start = log.rfind("\nSummarizing ").or_else(|| log.rfind("\nRan "));
    say(log[start.unwrap_or(0)..].trim());
}
