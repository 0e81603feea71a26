//! Moves real clusters of upstream's programs to Kontiki and back, in the lab.
//!
//! A [`site`] is the lab with hosts that look like machines. [`kubeadm`] or [`k3s`] builds a cluster
//! on it, and [`workloads`] fills that. A scenario runs the product's commands there, and asks the
//! [`witness`] after each of them what has survived.

mod clients;
mod converter;
mod expected;
mod export;
mod images;
mod k3s;
mod kills;
mod kubeadm;
mod large;
mod network;
mod objects;
mod round_trip;
mod site;
mod steps;
mod witness;
mod workloads;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::ValueEnum;
use tokio::signal::unix::{SignalKind, signal};

pub use self::converter::convert_widgets;
use self::{network::Network, site::Site};
use crate::say;

/// What to run.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Folder with kubeadm, the kubelet, the control plane, kube-proxy, kubectl, etcd, etcdctl,
    /// coredns and helm
    #[arg(long, value_name = "DIR")]
    programs: PathBuf,
    /// Control nodes of the cluster, which also has one worker [default: 3, but 1 for kills and large]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=5))]
    control_nodes: Option<u8>,
    /// How the pod network is set up for round-trip
    #[arg(long, value_enum, default_value_t = Network::Files)]
    network: Network,
    /// Folder for the logs of the hosts
    #[arg(long, value_name = "DIR", default_value = "moving-results")]
    results: PathBuf,
    /// Only build the cluster of the first scenario, and keep it until SIGINT or SIGTERM
    #[arg(long)]
    hold: bool,
    /// Keep the cluster of a scenario that has failed, until SIGINT or SIGTERM
    #[arg(long, conflicts_with = "hold")]
    hold_on_failure: bool,
    /// The scenarios [default: all]
    #[arg(value_enum, value_name = "SCENARIO")]
    scenarios: Vec<Scenario>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// Import a cluster of kubeadm, go back, import it again, export it, and serve the export
    RoundTrip,
    /// Kill each command after each of its steps, and go on or back
    Kills,
    /// Import upstream's programs in the layout of k3s, and go back
    K3s,
    /// Time the import of 10,000 pods
    Large,
}

impl Scenario {
    fn control_nodes(self) -> u8 {
        match self {
            Scenario::RoundTrip | Scenario::K3s => 3,
            Scenario::Kills | Scenario::Large => 1,
        }
    }

    fn build(self, site: &Site, network: Network) -> Result<()> {
        match self {
            Scenario::RoundTrip => kubeadm::build(site, network)?,
            Scenario::Kills => kubeadm::build(site, Network::Pods)?,
            Scenario::K3s => return k3s::build(site),
            Scenario::Large => return kubeadm::build(site, Network::Files),
        }
        workloads::create(site, kubeadm::VOLUMES)
    }

    fn run(self, site: &Site, network: Network) -> Result<()> {
        match self {
            Scenario::RoundTrip => round_trip::run(site, network),
            Scenario::Kills => kills::run(site),
            Scenario::K3s => k3s::run(site),
            Scenario::Large => large::run(site),
        }
    }
}

/// Runs the scenarios, each on a cluster of its own, and returns whether all have passed.
pub fn run(options: &Options) -> Result<bool> {
    let all = Scenario::value_variants();
    let mut have_passed = true;
    for scenario in if options.scenarios.is_empty() { all } else { &options.scenarios } {
        let value = scenario.to_possible_value().expect("no scenario is hidden");
        let name = value.get_name();
        let site = Site::new(options, options.control_nodes.unwrap_or(scenario.control_nodes()))?;
        site.progress.heading(&format!("Build the cluster for {name}"));
        let mut outcome = scenario.build(&site, options.network);
        if options.hold && outcome.is_ok() {
            return hold(&site).map(|()| true);
        }
        outcome = outcome.and_then(|()| scenario.run(&site, options.network));
        site.save_logs(&options.results.join(name))?;
        match outcome {
            Ok(()) => say(&format!("{name} has passed")),
            Err(error) => {
                say(&format!("{name} has failed: {error:#}"));
                if options.hold || options.hold_on_failure {
                    return hold(&site).map(|()| false);
                }
                have_passed = false;
            }
        }
    }
    Ok(have_passed)
}

/// Prints how to use the site by hand, and waits for a signal.
fn hold(site: &Site) -> Result<()> {
    for host in site.lab.hosts().iter().chain([site.lab.lan()]) {
        let pid = host.init_pid()?;
        say(&format!(
            "{}: nsenter -t {pid} -n -m -u -i -p env PATH={} bash",
            host.name(),
            site::PATH
        ));
    }
    say(&format!("On each of them: export KUBECONFIG={}", site.file("admin.conf")));
    say(&format!("The logs are in {}/HOST/var-log.", site.lab.directory().display()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).context("wait for SIGINT")?;
        let mut terminate = signal(SignalKind::terminate()).context("wait for SIGTERM")?;
        say("holding until SIGINT or SIGTERM");
        tokio::select! {
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
        }
    })
}
