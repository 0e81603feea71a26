//! Joins an agent to its cluster, and keeps its certificates and its list of servers current.

use std::time::Duration;

use anyhow::Result;
use kontiki_base::{
    tasks::Tasks,
    tls::{self, Credentials},
};
use kontiki_client::{Client, ServerList};
use kontiki_config::Common;
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_membership::{
    agent::{enroll, renew::Renewal},
    join::state::DataDirectory,
    servers,
};
use kontiki_upgrade::Process;
use tokio::sync::watch;

use super::{node::NodeIdentity, tunnels};

const VERSION_WAIT: Duration = Duration::from_secs(10);
const VERSION_RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Member {
    pub(super) identity: NodeIdentity,
    pub(super) client: Client,
    pub(super) credentials: Credentials,
    pub(super) servers: watch::Receiver<Vec<String>>,
}

pub(super) async fn join(
    config: &Common,
    directory: DataDirectory,
    tasks: &Tasks,
) -> Result<Member> {
    let mut node = enroll::enroll(config, &directory).await?;
    let servers = ServerList::new(node.state.servers.clone());
    let join = config.join.clone();
    let size = servers.size.clone();
    let tls = tls::renewable_client_config(&node.roots, &node.client, &[b"h2"])?;
    servers.update(servers::with_join(&node.state.servers, join.as_deref()));
    // There are no heartbeats yet, so this request leaves a slow server by its own timeouts.
    let first_client = Client::remote_with(servers.clone(), tls.clone());
    let settings = servers::cluster_settings(&first_client).await;
    let cluster_version = version_for_new_node(config, &first_client).await;
    node.follow_settings(settings, &directory)?;
    let (client, steering) = Client::steered(servers.clone(), node.state.servers.clone(), tls);
    let addresses = node.addresses(config).await?;
    let (known, followed) = watch::channel(node.state.servers.clone());
    let mut state = node.state.clone();
    let announced = servers::follow(client.clone(), tasks, move |found| {
        servers.update(servers::with_join(&found, join.as_deref()));
        known.send_replace(found.clone());
        state.servers = found;
        directory.save_state(&state)
    });
    Renewal::new(config, &node, &addresses, &client, restart).keep(announced, tasks)?;

    let identity = NodeIdentity {
        size,
        name: node.name,
        heartbeats: Heartbeats::new(addresses[0], false),
        addresses,
        serving: node.serving,
        roots: node.roots,
        cluster: node.state.cluster,
        cluster_version,
        is_server: false,
        store_dir: None,
    };
    tunnels::steer(steering, &identity, tasks);
    Ok(Member { identity, client, credentials: node.client, servers: followed })
}

/// Asks for the cluster version at a node's first start. Later starts must not wait for a server.
async fn version_for_new_node(config: &Common, client: &Client) -> Option<u32> {
    if !kontiki_kubelet::volumes::plugin_folder::is_new(&config.data_dir.join("kubelet")) {
        return None;
    }
    // The only server may be restarting, as when all nodes of an import switch at once.
    let answer = async {
        loop {
            match servers::list(client).await {
                Ok(list) => return list,
                Err(_) => tokio::time::sleep(VERSION_RETRY_INTERVAL).await,
            }
        }
    };
    let Ok(list) = tokio::time::timeout(VERSION_WAIT, answer).await else {
        tracing::warn!(
            "no server has told the cluster version, so /var/lib/kubelet will be a link"
        );
        return None;
    };
    Some(list.cluster_version)
}

/// Restarts the agent. Its pods go on.
fn restart() {
    if let Some(process) = Process::current() {
        process.start_again();
    }
}
