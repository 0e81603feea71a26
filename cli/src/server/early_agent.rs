//! Lets the agent of a restarted server work with the other servers before its own can serve.
//!
//! Without an agent, nobody reports or restarts the pods that died in a reboot. An agent that is
//! started beside an open store later changes to its own server. One that is started while the
//! store's disk is missing, full or hung cannot do that, so the process restarts when the disk works.

mod store_disk;

use std::{future::pending, net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use futures::future::select_all;
use kontiki_base::{
    CancellationToken,
    backoff::Backoff,
    tasks::{TaskKind, Tasks},
    tls,
};
use kontiki_client::{Client, ServerList};
use kontiki_config::Server;
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_membership::{
    join::state::DataDirectory,
    server::{
        bootstrap::{self, Prepared},
        certificates,
        rejoin::mounts,
    },
    servers,
};
use kontiki_netproxy::announce::{departure::Departure, reports};
use kontiki_pki::ServerNames;
use kontiki_upgrade::{Process, signals::Signals};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::foundation;
use crate::agent::{node, tunnels};

/// How long a server may take to start before its agent turns to the other servers.
pub(super) const START_WAIT: Duration = Duration::from_secs(3);
/// A disk that begins to work within this time costs no restart.
const DISK_WAIT: Duration = Duration::from_millis(500);
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Prepares the server, and runs its agent if that waits for the store's disk. Returns `None` if
/// the process has to stop or restart.
pub(super) async fn prepare(
    config: &Server,
    directory: &DataDirectory,
    tasks: &Tasks,
    signals: &mut Signals,
) -> Result<Option<Prepared>> {
    let may_have_pods = config.with_agent && directory.state()?.is_some();
    let Some(process) =
        Process::current().filter(|process| may_have_pods && !process.is_on_trial())
    else {
        return Box::pin(signals.unless_stopped(tasks, bootstrap::prepare(config, directory)))
            .await;
    };
    let disk_fault = CancellationToken::new();
    let mut preparing =
        Box::pin(signals.unless_stopped(tasks, prepare_with_disk(config, directory, &disk_fault)));
    let agent_tasks = tasks.child();
    let departure = Departure::default();
    let starting = Box::pin(async {
        // A preparation that is slow for another reason would restart the process for ever.
        disk_fault.cancelled().await;
        start_alone(config, directory, &departure, &agent_tasks).await
    });
    tokio::select! { biased;
        prepared = &mut preparing => {
            foundation::drain(&agent_tasks).await;
            return prepared;
        }
        started = starting => started?,
    }
    let outcome = preparing.await;
    departure.hand_over().await;
    foundation::drain(&agent_tasks).await;
    if outcome?.is_some() {
        tracing::info!("the store's disk is usable: starting again with it");
        store_disk::skip_next_probe(&directory.path);
        process.start_again();
    }
    Ok(None)
}

/// Prepares the server, and waits until its store can be opened. Cancels `disk_fault` if the store's
/// disk hangs, is missing or is full.
async fn prepare_with_disk(
    config: &Server,
    directory: &DataDirectory,
    disk_fault: &CancellationToken,
) -> Result<Prepared> {
    // This comes first, because the other steps would block this thread on a hung disk.
    let data_dir = directory.path.clone();
    store_disk::wait(move || store_disk::probe(&data_dir), START_WAIT, disk_fault).await?;
    if !mounts::missing(&directory.path)?.is_empty() {
        disk_fault.cancel();
    }
    let prepared = bootstrap::prepare(config, directory).await?;
    let store_dir = directory.path.join("store");
    let spare_file = Some(foundation::spare_file(config));
    let wait = move || kontiki_raft::wait_for_space(&store_dir, spare_file);
    store_disk::wait(wait, START_WAIT, disk_fault).await?;
    Ok(prepared)
}

/// Starts an agent that knows only the other servers, once one of them answers.
async fn start_alone(
    config: &Server,
    directory: &DataDirectory,
    departure: &Departure,
    tasks: &Tasks,
) -> Result<()> {
    sleep(DISK_WAIT).await;
    let saved = directory.state()?.zip(kontiki_pki::Directory::new(&directory.path).load()?);
    let (state, secrets) = saved.with_context(|| {
        format!("{} has lost its files; check what is mounted there", directory.path.display())
    })?;
    let advertised = config.advertised(&state.cluster)?;
    let addresses = foundation::node_addresses(config, &state.cluster, advertised).await;
    let names = ServerNames {
        node: config.common.node_name.clone(),
        kubelet: addresses.clone(),
        names: Vec::new(),
        addresses: addresses.clone(),
        domain: state.cluster.cluster_domain.clone(),
    };
    let roots = secrets.cluster.roots();
    let identities = certificates::issue_without_store(secrets, names, tasks)?;
    let tls = tls::renewable_client_config(&roots, &identities.node, &[b"h2"])?;
    let connect = |list| Client::remote_with(list, tls.clone());
    let own = SocketAddr::new(advertised, config.api_port);
    let others = wait_for_others(state.servers, own, connect).await;

    let list = ServerList::new(others.clone());
    let identity = node::NodeIdentity {
        name: state.node_name,
        heartbeats: Heartbeats::new(addresses[0], true),
        addresses,
        serving: identities.kubelet.clone(),
        roots,
        cluster: state.cluster,
        cluster_version: None,
        is_server: true,
        store_dir: None,
        size: list.size.clone(),
    };
    let (client, steering) = Client::steered(list.clone(), others.clone(), tls.clone());
    tunnels::steer(steering, &identity, tasks);
    let (known, followed) = watch::channel(others);
    servers::follow(client.clone(), tasks, move |found| {
        let others = without(found, own);
        list.update(others.clone());
        known.send_replace(others);
        Ok(())
    });
    let servers = reports::Servers {
        channels: Default::default(),
        own: None,
        others: followed.clone(),
        departure: departure.clone(),
        drain_time: config.common.ingress.drain.time(),
        tls,
    };
    let channels = node::start(&config.common, &identity, &client, servers, tasks);
    tunnels::start(&identity, identities.node.clone(), followed, channels, tasks)
}

/// Returns the other servers once one of the `known` ones lists this server. The agent of a server
/// that was removed must not bring its Node back.
pub(super) async fn wait_for_others(
    known: Vec<String>,
    own: SocketAddr,
    connect: impl FnOnce(ServerList) -> Client,
) -> Vec<String> {
    let others = without(known, own);
    if others.is_empty() {
        return pending().await;
    }
    let client = connect(ServerList::new(others));
    let mut backoff = Backoff::new(Duration::from_millis(500), START_WAIT);
    loop {
        if let Ok(Ok(reply)) = timeout(LIST_TIMEOUT, servers::list(&client)).await
            && reply.servers.contains(&own.to_string())
        {
            tracing::info!("this server is not ready, so its agent starts with the other servers");
            return without(reply.servers, own);
        }
        backoff.wait().await;
    }
}

pub(super) fn without(mut servers: Vec<String>, own: SocketAddr) -> Vec<String> {
    let own = own.to_string();
    servers.retain(|server| *server != own);
    servers
}

/// Returns a flag that is set while one of `flags` is. A flag without a sender keeps its last value.
pub(super) fn any_of(
    mut flags: Vec<watch::Receiver<bool>>,
    tasks: &Tasks,
) -> watch::Receiver<bool> {
    let is_any_set = |flags: &[watch::Receiver<bool>]| flags.iter().any(|flag| *flag.borrow());
    let (sender, combined) = watch::channel(is_any_set(&flags));
    tasks.spawn_loop(TaskKind::vital("choice of the agent's server"), async move {
        loop {
            select_all(flags.iter_mut().map(|flag| Box::pin(next_change(flag)))).await;
            sender.send_replace(is_any_set(&flags));
        }
    });
    combined
}

async fn next_change(flag: &mut watch::Receiver<bool>) {
    if flag.changed().await.is_err() {
        pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_agent_uses_other_servers_until_the_last_reason_has_ended() {
        let tasks = Tasks::new();
        let (starting, is_starting) = watch::channel(true);
        let (isolated, is_isolated) = watch::channel(false);
        let mut uses_others = any_of(vec![is_starting, is_isolated], &tasks);
        assert!(*uses_others.borrow());
        starting.send_replace(false);
        drop(starting);
        uses_others.wait_for(|uses| !uses).await.unwrap();
        isolated.send_replace(true);
        uses_others.wait_for(|uses| *uses).await.unwrap();
    }

    #[test]
    fn the_agent_of_a_sole_server_waits_for_it() {
        let own = SocketAddr::from(([127, 0, 0, 1], 6443));
        let waiting = wait_for_others(vec![own.to_string()], own, |_| unreachable!());
        assert_eq!(waiting.now_or_never(), None);
    }
}
