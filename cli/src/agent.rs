//! `kontiki agent`: the kubelet and the service proxy with the certificates of their node.

pub(crate) mod allocator;
mod confirmations;
mod host_ports;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod programs;
mod renewals;
pub(crate) mod tunnels;

use std::time::Duration;

use anyhow::Result;
use kontiki_base::{tasks::Tasks, tls};
use kontiki_client::{Client, ServerList};
use kontiki_config::Common;
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_host::preflight;
use kontiki_membership::{
    agent::{enroll, enroll::Node, name, renew::Renewal},
    join::state::DataDirectory,
    servers,
};
use kontiki_netproxy::announce::heartbeats;
use kontiki_upgrade::signals::Signals;
use tokio::sync::watch;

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
    let enrolling = enroll::enroll(&config, &directory);
    let Some(mut node) = signals.unless_stopped(&tasks, enrolling).await? else { return Ok(()) };
    let servers = ServerList::new(node.state.servers.clone());
    let join = config.join.clone();
    servers.update(servers::with_join(&node.state.servers, join.as_deref()));
    let client = connect(&node, &servers)?;
    metrics::register_process();
    kontiki_membership::agent::metrics::register(node.client.clone());
    let locating = async {
        node.follow_settings(servers::cluster_settings(&client).await, &directory)?;
        node.addresses(&config).await
    };
    let Some(addresses) = signals.unless_stopped(&tasks, locating).await? else { return Ok(()) };
    preflight::check_network(&config, node.state.cluster.pod_network)?;
    let (known, followed) = watch::channel(node.state.servers.clone());
    let mut state = node.state.clone();
    let announced = servers::follow(client.clone(), &tasks, move |found| {
        servers.update(servers::with_join(&found, join.as_deref()));
        known.send_replace(found.clone());
        state.servers = found;
        directory.save_state(&state)
    });
    Renewal::new(&node, &addresses, &client).keep(announced, &tasks)?;
    name::hold(&node.name, &config.data_dir, &client, &tasks);
    let identity = node::NodeIdentity {
        name: node.name,
        heartbeats: Heartbeats::new(addresses[0], false),
        addresses,
        serving: node.serving,
        roots: node.roots,
        cluster: node.state.cluster,
        store_dir: None,
    };
    let beats = heartbeats::Servers {
        own: None,
        others: followed.clone(),
        tls: tls::renewable_client_config(&identity.roots, &node.client, &[b"h2"])?,
    };
    let channels = node::start(&config, &identity, &client, beats, &tasks);
    tunnels::start(&identity, node.client, followed, channels, &tasks)?;
    let outcome = signals.stopped(&tasks).await;
    if tokio::time::timeout(DRAIN_MAX, tasks.stop()).await.is_err() {
        let tasks = tasks.running().join(", ");
        tracing::warn!(tasks, "not everything ended within {DRAIN_MAX:?}");
    }
    tracing::info!("stopped");
    outcome
}

fn connect(node: &Node, servers: &ServerList) -> Result<Client> {
    let config = tls::renewable_client_config(&node.roots, &node.client, &[b"h2"])?;
    Ok(Client::remote_with(servers.clone(), config))
}
