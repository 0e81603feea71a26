//! `--witness`: a member of the store that votes and answers the heartbeats of nodes.
//!
//! A witness stores the whole state, because it may have to bring a server up to date. It also
//! holds the cluster's keys and follows their rotations. It serves no clients: its API port has
//! only the [`Endpoint`].

use std::sync::Arc;

use anyhow::Result;
use kontiki_base::{tasks::Tasks, tls};
use kontiki_client::{Client, ServerList};
use kontiki_config::Server;
use kontiki_heartbeat_server::Liveness;
use kontiki_membership::{
    join::state::DataDirectory,
    server::{bootstrap::Prepared, rotation, witness::Endpoint},
};
use kontiki_tunnel::server::Agents;
use kontiki_upgrade::signals::Signals;

use super::{damage, foundation::BaseServer};

/// Runs a witness until it is stopped.
pub(super) async fn run(
    config: &Server,
    directory: &DataDirectory,
    prepared: &Prepared,
    tasks: &Tasks,
    signals: &mut Signals,
) -> Result<()> {
    let (base, listener) = BaseServer::start(config, directory, prepared, tasks).await?;
    let agents = Agents::new(&base.api_tasks);
    Liveness::start(&base.store, &agents, &base.api_tasks);
    let endpoint =
        Arc::new(Endpoint { operations: base.operations(directory, prepared, None), agents });
    let roots = prepared.secrets.cluster.roots();
    let suites = &config.tls.cipher_suites;
    endpoint.serve(listener, suites, &base.identities.api, &roots, &base.api_tasks)?;
    let outcome =
        match signals.unless_stopped(tasks, go_live(&base, config, directory, prepared)).await {
            Ok(Some(())) => {
                tracing::info!("ready: witness on {}", base.api_address);
                signals.stopped(tasks).await
            }
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
    let outcome = damage::explain(outcome, &base.store);
    base.stop().await;
    outcome
}

/// Joins the Raft group, and then follows key rotations, the member list and upgrade orders.
async fn go_live(
    base: &BaseServer,
    config: &Server,
    directory: &DataDirectory,
    prepared: &Prepared,
) -> Result<()> {
    base.go_live(config, prepared).await?;
    rotation::start_witness(&base.keys, &base.api_tasks).await?;
    let servers = ServerList::new(prepared.state.servers.clone());
    let roots = base.keys.secrets().await.cluster.roots();
    let tls = tls::renewable_client_config(&roots, &base.identities.admin, &[b"h2"])?;
    let client = Client::remote_with(servers.clone(), tls);
    base.follow_members(directory, prepared, move |found| servers.update(found));
    kontiki_upgrade::server::start_witness(
        &prepared.state.node_name,
        &base.store,
        base.allow_version(),
        &client,
        &base.api_tasks,
    );
    Ok(())
}
