//! `kontiki agent`: the kubelet and the service proxy with the certificates of their node.

pub(crate) mod allocator;
mod confirmations;
mod copy_ports;
pub(crate) mod hollow;
mod host_ports;
mod member;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod programs;
mod renewals;
pub(crate) mod tunnels;

use std::time::Duration;

use anyhow::Result;
use kontiki_base::{tasks::Tasks, tls};
use kontiki_config::Common;
use kontiki_host::preflight;
use kontiki_membership::{agent::enroll, join::state::DataDirectory};
use kontiki_netproxy::announce::{departure::Departure, reports};
use kontiki_upgrade::signals::Signals;

use self::member::Member;

/// How long the worker's parts may take to end.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// Runs an agent until it is stopped. Its pods go on.
pub(crate) async fn run(config: Common) -> Result<()> {
    let tasks = Tasks::new();
    let mut signals = Signals::listen()?;
    enroll::check_arguments(&config)?;
    preflight::check(&config)?;
    let directory = DataDirectory::open(&config.data_dir)?;
    crate::metrics_ports::serve_node(&config, &tasks)?;
    metrics::register_process();
    let joining = Box::pin(member::join(&config, directory, &tasks));
    let Some(member) = signals.unless_stopped(&tasks, joining).await? else { return Ok(()) };
    let Member { identity, client, credentials, servers: followed } = member;
    kontiki_membership::agent::metrics::register(credentials.clone());
    preflight::check_network(&config, identity.cluster.pod_network)?;
    preflight::ranges::check_agent(&config, &identity.cluster)?;
    let departure = Departure::default();
    let report_servers = reports::Servers {
        channels: Default::default(),
        own: None,
        departure: departure.clone(),
        drain_time: config.ingress.drain.time(),
        others: followed.clone(),
        tls: tls::renewable_client_config(&identity.roots, &credentials, &[b"h2"])?,
    };
    let channels = node::start(&config, &identity, &client, report_servers, &tasks);
    tunnels::start(&identity, credentials, followed, channels, &tasks)?;
    let outcome = signals.stopped(&tasks).await;
    departure.hand_over().await;
    if tokio::time::timeout(DRAIN_MAX, tasks.stop()).await.is_err() {
        let tasks = tasks.running().join(", ");
        tracing::warn!(tasks, "not everything ended within {DRAIN_MAX:?}");
    }
    tracing::info!("stopped");
    outcome
}
