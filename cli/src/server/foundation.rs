//! The parts that every server has, also with `--store-only`: certificates, ports, the store with its
//! membership, and the list of servers.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use kontiki_api::cluster_version::Feature;
use kontiki_backup::server::local::{LocalSnapshots, VersionLimit};
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    listen,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::Client;
use kontiki_config::{ClusterSettings, Server, second_address};
use kontiki_kubelet::options::RESERVED_SPACE_FILE;
use kontiki_membership::{
    join::state::{DataDirectory, State},
    server::{
        bootstrap::Prepared,
        certificates::Certificates,
        fixed, membership,
        operations::{self, Operations},
        rotation::ServerKeys,
    },
};
use kontiki_netproxy::plan::Family;
use kontiki_pki::ServerIdentities;
use kontiki_raft::{Member, PeerTls, Start, Store, Timing, Tuning};
use kontiki_upgrade::server::AllowVersion;
use tokio::{net::TcpListener, time::timeout};

use super::{clients::Clients, damage};

/// Timeout of a shutdown: slightly longer than that of each port.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How often a server without an API checks the list of members.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// An open store with its ports. Each group of tasks is stopped separately.
pub(super) struct BaseServer {
    pub(super) store: Store,
    pub(super) clients: Clients,
    /// Advertised address of the API.
    pub(super) api_address: SocketAddr,
    /// Addresses of the node, the main one first.
    pub(super) node_addresses: Vec<IpAddr>,
    pub(super) identities: ServerIdentities,
    /// The keys in use, which follow rotations.
    pub(super) keys: Arc<ServerKeys>,
    pub(super) snapshots: Arc<LocalSnapshots>,
    certificates: Arc<Certificates>,
    store_tasks: Tasks,
    pub(super) api_tasks: Tasks,
}

impl BaseServer {
    /// Opens the store. Also returns the API's port, which is not served yet.
    pub(super) async fn start(
        config: &Server,
        directory: &DataDirectory,
        prepared: &Prepared,
        tasks: &Tasks,
    ) -> Result<(BaseServer, TcpListener)> {
        let advertised = config.advertised(&prepared.state.cluster)?;
        let node_addresses = node_addresses(config, &prepared.state.cluster, advertised).await;
        let api_address = SocketAddr::new(advertised, config.api_port);
        let certificates =
            Certificates::issue(config, directory, prepared, api_address, &node_addresses)?;
        let identities = certificates.identities.clone();
        // Ports first: one that is in use is the most likely error.
        let listener = open_port(config.api_listen(), "--api-port")?;
        let clients = Clients::listen(config, &directory.path)?;
        drop(open_port(config.peer_listen(), "--peer-port")?);
        let (store_tasks, api_tasks) = (tasks.child(), tasks.child());
        certificates.clone().renew_before_expiry(&api_tasks)?;
        let mut options = store_options(config, directory, prepared, &identities, advertised);
        let limit = VersionLimit::load(&directory.path, config.cluster_version);
        options.tuning.cluster_version_max = Some(limit.effective());
        let store = Store::open(options, &store_tasks).await?;
        damage::restart_if_mounted_over(&prepared.rejoin, &api_tasks);
        damage::rejoin_if_corrupt(&store, &prepared.rejoin, &api_tasks);
        let cluster = &prepared.state.cluster;
        let snapshots = LocalSnapshots::start(&store, &directory.path, cluster, limit, &api_tasks);
        let copies = snapshots.clone();
        let keys = ServerKeys::new(
            store.clone(),
            certificates.clone(),
            directory.path.clone(),
            cluster.fixed.encrypts_secrets,
            Box::new(move || {
                let copies = copies.clone();
                Box::pin(async move { copies.replace_all().await })
            }),
        );
        let base = BaseServer {
            store,
            clients,
            api_address,
            node_addresses,
            identities,
            keys: Arc::new(keys),
            snapshots,
            certificates,
            store_tasks,
            api_tasks,
        };
        Ok((base, listener))
    }

    /// Fails if a second address family cannot be added yet: servers of earlier releases would refuse
    /// changes of Services that require both.
    pub(super) fn check_second_family(&self) -> Result<()> {
        if !can_add_family(self.store.members().len(), self.store.cluster_version()) {
            bail!(
                "a second address family can be added when all servers run this release: start this \
                 one with the former --cluster-cidr and --service-cidr, and upgrade the others first"
            );
        }
        tracing::info!("the cluster gets a second address family");
        Ok(())
    }

    /// Returns how `kontiki upgrade` lets the cluster version rise: after a local snapshot.
    pub(super) fn allow_version(&self) -> AllowVersion {
        let snapshots = self.snapshots.clone();
        Box::new(move |max| {
            let snapshots = snapshots.clone();
            Box::pin(async move { snapshots.limit().allow(max).await })
        })
    }

    /// The endpoints below `/kontiki/v1/`.
    pub(super) fn operations(
        &self,
        directory: &DataDirectory,
        prepared: &Prepared,
        api: Option<Client>,
    ) -> Operations {
        Operations {
            store: self.store.clone(),
            keys: self.keys.clone(),
            cluster: prepared.state.cluster.clone(),
            names: self.certificates.server.clone(),
            data_dir: directory.path.clone(),
            api,
        }
    }

    /// Joins the store's members and serves the store once it is ready.
    pub(super) async fn go_live(&self, config: &Server, prepared: &Prepared) -> Result<()> {
        let rejoin = &prepared.rejoin;
        let secrets = &prepared.secrets;
        if rejoin.start == Start::Join {
            let this = membership::this(&self.store, config, self.api_address.ip());
            membership::ensure(&self.store, this, rejoin).await?;
        }
        self.store.ready().await.context("the store did not become ready")?;
        rejoin.record_member(self.store.id());
        self.snapshots.limit().settled().await;
        fixed::exclude_older_servers(config, &prepared.state.cluster.fixed, &self.store).await?;
        if config.is_witness {
            return Ok(());
        }
        let roots = secrets.store.roots();
        self.clients.serve(&self.store, &self.identities, &roots, &self.api_tasks)
    }

    /// Returns a handle for updating the server list in the data directory.
    pub(super) fn server_list(
        &self,
        directory: &DataDirectory,
        prepared: &Prepared,
    ) -> SavedServers {
        SavedServers {
            path: directory.path.clone(),
            certificates: self.certificates.clone(),
            state: prepared.state.clone(),
        }
    }

    /// Keeps the server list current on a server without an API, and calls `changed` with each new
    /// list.
    pub(super) fn follow_members(
        &self,
        directory: &DataDirectory,
        prepared: &Prepared,
        changed: impl Fn(Vec<String>) + Send + 'static,
    ) {
        let mut saved = self.server_list(directory, prepared);
        let store = self.store.clone();
        let shutdown = self.api_tasks.shutdown();
        self.api_tasks.spawn_infallible(TaskKind::vital("server list"), async move {
            let mut backoff = Backoff::new(MEMBERS_INTERVAL, Duration::from_secs(30));
            loop {
                let servers = operations::servers(&store.members());
                let mut pause = tokio::time::sleep(MEMBERS_INTERVAL);
                if servers != saved.state.servers {
                    tracing::info!("servers are {}", servers.join(", "));
                    changed(servers.clone());
                    if let Err(error) = saved.update(servers) {
                        pause = backoff.failed("save the list of servers", format!("{error:#}"));
                    }
                }
                if shutdown.run_until_cancelled(pause).await.is_none() {
                    return;
                }
            }
        });
    }

    /// Drains requests, and then stops the store, which hands leadership over.
    pub(super) async fn stop(self) {
        drain(&self.api_tasks).await;
        if let Err(error) = self.store.shutdown().await {
            tracing::warn!("the store: {}", error_chain(&error));
        }
        self.store_tasks.stop().await;
        tracing::info!("stopped");
    }
}

/// Whether all members support a second address family. A sole member is this server, which does.
fn can_add_family(members: usize, version: u32) -> bool {
    members <= 1 || Feature::SecondAddressFamily.is_allowed_by(version)
}

/// Returns the addresses of `--node-ip`, or else the advertised address plus this host's address in
/// the cluster's other family.
pub(super) async fn node_addresses(
    config: &Server,
    cluster: &ClusterSettings,
    advertised: IpAddr,
) -> Vec<IpAddr> {
    if let Some(given) = &config.common.node_ip {
        return given.addresses().to_vec();
    }
    let mut addresses = vec![advertised];
    // A server on a loopback address is for tests on one machine.
    if !cluster.store_only && !advertised.is_loopback() {
        let other = |family: &Family| *family != Family::from_address(advertised);
        for family in cluster.families().into_iter().filter(other) {
            addresses.extend(second_address(family, config.common.join.as_deref()).await);
        }
    }
    addresses
}

/// Stops tasks, with a timeout.
pub(super) async fn drain(tasks: &Tasks) {
    if timeout(DRAIN_MAX, tasks.stop()).await.is_err() {
        let tasks = tasks.running().join(", ");
        tracing::warn!(tasks, "not everything ended within {DRAIN_MAX:?}");
    }
}

/// The list of servers in the data directory and in the administrator's kubeconfig.
pub(super) struct SavedServers {
    path: PathBuf,
    certificates: Arc<Certificates>,
    state: State,
}

impl SavedServers {
    /// Saves a new list of servers, and rewrites the kubeconfig.
    pub(super) fn update(&mut self, servers: Vec<String>) -> Result<()> {
        let state = State { servers, ..self.state.clone() };
        state.save(&self.path)?;
        self.certificates.save_kubeconfig()?;
        self.state = state;
        Ok(())
    }
}

/// Listens on a port. If it is in use, the error has the flag to change it.
pub(super) fn open_port(address: SocketAddr, flag: &str) -> Result<TcpListener> {
    match listen::bind(address) {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => bail!(
            "port {} of {} is in use by another process; stop that one or choose another with \
             {flag}",
            address.port(),
            address.ip()
        ),
        Err(error) => Err(anyhow!("cannot listen on {address} ({flag}): {error}")),
    }
}

fn store_options(
    config: &Server,
    directory: &DataDirectory,
    prepared: &Prepared,
    identities: &ServerIdentities,
    advertised: IpAddr,
) -> kontiki_raft::Options {
    let at = |port| SocketAddr::new(advertised, port).to_string();
    let (api_address, client_address) = if config.is_witness {
        (String::new(), Member::client_address_of_witness(&at(config.api_port)))
    } else {
        (at(config.api_port), at(config.store_port))
    };
    kontiki_raft::Options {
        data_dir: directory.path.join("store"),
        name: config.common.node_name.clone(),
        listen: config.peer_listen(),
        peer_address: at(config.peer_port),
        api_address,
        client_address,
        tls: PeerTls { identity: identities.peer.clone(), roots: prepared.secrets.store.roots() },
        timing: Timing {
            heartbeat: config.heartbeat_interval,
            election_min: config.election_timeout,
            election_max: config.election_timeout * 3 / 2,
        },
        start: prepared.rejoin.start,
        tuning: Tuning {
            peers: config.peer_hints(),
            snapshot_rate: config.snapshot_rate,
            retention: config.retention,
            replaced: prepared.rejoin.replaced.clone(),
            spare_file: Some(spare_file(config)),
            // Clients of etcd's API decide about their history themselves.
            drops_history_when_full: !config.cluster.store_only,
            ..Tuning::default()
        },
    }
}

/// Returns the file in which the kubelet holds space for the store.
pub(super) fn spare_file(config: &Server) -> PathBuf {
    config.common.data_dir.join("kubelet").join(RESERVED_SPACE_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_family_waits_for_servers_of_earlier_releases() {
        assert!(can_add_family(1, 1));
        assert!(can_add_family(3, Feature::SecondAddressFamily.since()));
        assert!(!can_add_family(3, Feature::SecondAddressFamily.since() - 1));
    }
}
