//! The worker's tunnels to the API servers, and the heartbeats on them.
//!
//! The tunnels run on their own thread, so that a busy kubelet or proxy cannot delay a heartbeat.

use std::{io, thread};

use anyhow::{Context, Result};
use kontiki_base::{
    tasks::{TaskKind, Tasks},
    tls::Credentials,
};
use kontiki_client::Steering;
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_tunnel::{
    Channels, Destinations,
    agent::{Options, Service},
};
use tokio::{
    runtime,
    sync::{oneshot, watch},
};

use super::{allocator, node::NodeIdentity};

const STEERING: TaskKind = TaskKind::vital("choice of a server");
const TUNNELS: TaskKind = TaskKind::vital("tunnels");

/// Starts a thread that keeps a tunnel open to each witness and to each server currently in
/// `servers`.
pub(crate) fn start(
    identity: &NodeIdentity,
    credentials: Credentials,
    servers: watch::Receiver<Vec<String>>,
    channels: Channels,
    tasks: &Tasks,
) -> Result<()> {
    let service = service(identity, credentials, channels)?;
    let heartbeats = identity.heartbeats.clone();
    let group = tasks.clone();
    let (end, ended) = oneshot::channel();
    thread::Builder::new()
        .name("tunnels".to_owned())
        .spawn(move || drop(end.send(run(service, heartbeats, servers, group))))
        .context("cannot start the thread of the tunnels")?;
    let progress = identity.heartbeats.clone().follow_runtime();
    tasks.spawn(TUNNELS, async move {
        tokio::select! { biased;
            ended = ended => ended.unwrap_or_else(|_| Err(io::Error::other("its thread panicked"))),
            () = progress => Ok(()),
        }
    });
    Ok(())
}

/// Lets the node's heartbeats choose the server of its client. Call this before they start.
pub(crate) fn steer(steering: Steering, identity: &NodeIdentity, tasks: &Tasks) {
    tasks.spawn_loop(STEERING, Box::pin(steering.run(identity.heartbeats.standings())));
}

fn run(
    service: Service,
    heartbeats: Heartbeats,
    servers: watch::Receiver<Vec<String>>,
    tasks: Tasks,
) -> io::Result<()> {
    allocator::share_arena();
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(keep(service, heartbeats, servers, tasks));
    // The shutdown does not wait for blocking tasks, because a DNS lookup may hang.
    runtime.shutdown_background();
    Ok(())
}

pub(super) fn service(
    identity: &NodeIdentity,
    credentials: Credentials,
    mut channels: Channels,
) -> Result<Service> {
    let destinations = Destinations {
        node: identity.addresses.clone(),
        pods: identity.cluster.cluster_cidr.clone(),
    };
    let options = Options { roots: identity.roots.clone(), credentials, destinations };
    let service = Service::new(options).context("cannot set up the tunnels to the servers")?;
    identity.heartbeats.register(&mut channels);
    Ok(service.with_channels(channels))
}

pub(super) async fn keep(
    service: Service,
    heartbeats: Heartbeats,
    servers: watch::Receiver<Vec<String>>,
    tasks: Tasks,
) {
    tokio::select! {
        biased;
        () = service.run(heartbeats.recipients(), tasks) => {}
        () = heartbeats.run(servers) => {}
    }
}
