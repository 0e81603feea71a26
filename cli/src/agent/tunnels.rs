//! The worker's tunnels to the API servers.

use anyhow::{Context, Result};
use kontiki_base::{
    tasks::{TaskKind, Tasks},
    tls::Credentials,
    tunnel::{
        Channels, Destinations,
        agent::{Options, Service},
    },
};
use tokio::sync::watch;

use super::node::NodeIdentity;

const TUNNELS: TaskKind = TaskKind::logged("tunnels");

/// Keeps a tunnel to each of the servers in a list that may change.
pub(crate) fn start(
    identity: &NodeIdentity,
    credentials: Credentials,
    servers: watch::Receiver<Vec<String>>,
    channels: Channels,
    tasks: &Tasks,
) -> Result<()> {
    let destinations = Destinations {
        node: identity.addresses.clone(),
        pods: identity.cluster.cluster_cidr.clone(),
    };
    let options = Options { roots: identity.roots.clone(), credentials, destinations };
    let service = Service::new(options).context("cannot set up the tunnels to the servers")?;
    let service = service.with_channels(channels);
    tasks.spawn_infallible(TUNNELS, service.run(servers, tasks.clone()));
    Ok(())
}
