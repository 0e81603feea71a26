//! `kontiki server`: starts the parts of a server in order and stops them in reverse.
//!
//! ```text
//! data directory -> secrets -> listeners -> store -> API server -> membership
//!                                                     |
//!                         scheduler, controllers <----+----> agent (unless --no-agent)
//! ```
//!
//! The [`foundation`] is the store with its ports and certificates. The API server runs on it, or
//! with `--store-only` a few endpoints ([`store_only`]). The store's port serves etcd's API
//! ([`clients`]). A [`witness`] has little more than the store.
//!
//! Scheduler, controllers and agent use the API like external clients: each with its own user, over an
//! in-process transport.

mod clients;
mod components;
mod controller_history;
mod controller_threads;
mod damage;
mod early_agent;
mod foundation;
mod manifests;
mod role_label;
mod services;
pub(crate) mod shown_flags;
mod store_only;
mod volumes;
mod witness;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};
use kontiki_announcements::{pool::Announcements, vip};
use kontiki_api::user::UserInfo;
use kontiki_apiserver::ApiServer;
use kontiki_base::{tasks::Tasks, tls};
use kontiki_client::{Client, Fallback, ServerList};
use kontiki_config::Server;
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_heartbeat_server::Liveness;
use kontiki_host::preflight;
use kontiki_import::server::Takeovers;
use kontiki_membership::{
    join::state::{DataDirectory, Origin},
    pod_network,
    server::{bootstrap::Prepared, operations, rotation, tokens},
    servers,
};
use kontiki_netproxy::announce::{self, departure::Departure, reports};
use kontiki_pki::ServerIdentities;
use kontiki_raft::Start;
use kontiki_routes::paths::{PREFIX, TAKEOVER_PATH};
use kontiki_upgrade::{signals::Signals, trial};
use tokio::sync::watch;

use self::{foundation::BaseServer, shown_flags::ShownFlags};
use crate::{
    agent::{node, tunnels},
    metrics_ports,
};

/// Runs a server until it is stopped.
pub(crate) async fn run(config: Server, flags: ShownFlags) -> Result<()> {
    if config.with_agent {
        preflight::check_server(&config)
            .context("a server also runs a worker, unless it is started with --no-agent")?;
    }
    preflight::ranges::check_server(&config)?;
    let tasks = Tasks::new();
    let mut signals = Signals::listen()?;
    let directory = DataDirectory::open_without_mount_check(&config.common.data_dir)?;
    kontiki_pki::Directory::new(&directory.path).sync()?;
    metrics_ports::serve_store(&config.common, &tasks)?;
    if config.with_agent {
        metrics_ports::serve_node(&config.common, &tasks)?;
    }
    let Some(prepared) = early_agent::prepare(&config, &directory, &tasks, &mut signals).await?
    else {
        return Ok(());
    };
    let outcome = if config.cluster.store_only {
        Box::pin(store_only::run(&config, &directory, &prepared, &tasks, &mut signals)).await
    } else if config.is_witness {
        Box::pin(witness::run(&config, &directory, &prepared, &tasks, &mut signals)).await
    } else {
        Box::pin(run_kubernetes(&config, flags, &directory, &prepared, &tasks, &mut signals)).await
    };
    match outcome {
        Ok(()) => Ok(()),
        Err(error) => Box::pin(damage::rejoin_after(error, &prepared.rejoin, &mut signals)).await,
    }
}

async fn run_kubernetes(
    config: &Server,
    flags: ShownFlags,
    directory: &DataDirectory,
    prepared: &Prepared,
    tasks: &Tasks,
    signals: &mut Signals,
) -> Result<()> {
    let server = Running::start(config, flags, directory, prepared, tasks).await?;
    let live = signals.unless_stopped(tasks, server.go_live(config, directory, prepared)).await;
    let outcome = match live {
        Ok(Some(())) => {
            tracing::info!("ready: https://{}", server.base.api_address);
            signals.stopped(tasks).await
        }
        Ok(None) => {
            config.common.ingress.pass_sockets_on();
            Ok(())
        }
        Err(error) => Err(error),
    };
    let outcome = damage::explain(outcome, &server.base.store);
    server.stop().await;
    outcome
}

/// A running server. Each group of tasks is stopped separately.
struct Running {
    base: BaseServer,
    api: ApiServer,
    liveness: Liveness,
    is_feed_behind: watch::Receiver<bool>,
    component_tasks: Tasks,
    has_vip: bool,
    departure: Departure,
}

/// The `host:port` addresses of the servers, with and without this server.
#[derive(Clone)]
struct ServerLists {
    /// The address at which this machine reaches this server.
    local: String,
    all: watch::Sender<Vec<String>>,
    others: watch::Sender<Vec<String>>,
    /// The same servers as `others`, in the form that a client takes.
    fallback: ServerList,
}

impl ServerLists {
    fn new(config: &Server, own: SocketAddr) -> ServerLists {
        // Behind NAT a machine may not reach its own advertised address.
        let local = if config.bind_address.is_unspecified() {
            SocketAddr::from((Ipv4Addr::LOCALHOST, config.api_port)).to_string()
        } else {
            own.to_string()
        };
        ServerLists {
            all: watch::Sender::new(vec![local.clone()]),
            others: watch::Sender::default(),
            fallback: ServerList::new(Vec::new()),
            local,
        }
    }

    fn set_others(&self, others: Vec<String>) {
        self.all.send_replace(others.iter().chain([&self.local]).cloned().collect());
        self.fallback.update(others.clone());
        self.others.send_replace(others);
    }
}

impl Running {
    /// Opens the store and serves the API, which may not be ready yet.
    async fn start(
        config: &Server,
        flags: ShownFlags,
        directory: &DataDirectory,
        prepared: &Prepared,
        tasks: &Tasks,
    ) -> Result<Running> {
        let (mut base, listener) = BaseServer::start(config, directory, prepared, tasks).await?;
        if prepared.adds_family {
            base.check_second_family()?;
            directory.save_state(&prepared.state)?;
        }
        let options = api_options(config, flags, prepared, &base.identities, base.api_address)?;
        let roots = &options.cluster_roots;
        let tls = options.tls.server_config(&base.identities.api, roots, &base.api_tasks)?;
        base.clients.protect(&options.prefix);
        let api = ApiServer::on_backend(options, base.keys.backend(), &base.api_tasks)
            .context("cannot start the API server")?;
        api.start_judging_overload(&base.store, &base.api_tasks);
        kontiki_routes::mount(
            &api,
            announce::PATH,
            Announcements::start(&base.store, api.agents(), &base.api_tasks),
        );
        kontiki_confirmation_server::serve(&api, &base.api_tasks);
        let is_feed_behind = kontiki_feed_server::start(&api, &base.store, &base.api_tasks);
        rotation::attach(&base.keys, &api, own_client(&api))?;
        let operations = base.operations(directory, prepared, Some(own_client(&api)));
        kontiki_routes::mount(&api, PREFIX, operations);
        let operations = base.operations(directory, prepared, None);
        let takeovers = Takeovers { client: own_client(&api), operations };
        kontiki_routes::mount(&api, TAKEOVER_PATH, takeovers);
        let component_tasks = tasks.child();
        let tasks = &component_tasks;
        services::start(config, &prepared.state, &mut base, &api, tasks)?;
        metrics_ports::serve_components(&config.common, &api, &tls, &base.api_tasks)?;
        let liveness = Liveness::start(&base.store, api.agents(), &base.api_tasks);
        let node_changes = api.caches().builtin("", "nodes").cache.subscribe();
        liveness.follow_nodes(api.node_names(), node_changes, &base.api_tasks);
        api.serve(listener, tls, &base.api_tasks);
        if let Some(vip) = config.vip {
            vip::start(vip, config.api_port, &base.store, &component_tasks).await?;
        }
        Ok(Running {
            base,
            api,
            liveness,
            is_feed_behind,
            component_tasks,
            has_vip: config.vip.is_some(),
            departure: Departure::default(),
        })
    }

    /// Starts serving, and starts the agent. The agent comes first if the server is slow to start.
    async fn go_live(
        &self,
        config: &Server,
        directory: &DataDirectory,
        prepared: &Prepared,
    ) -> Result<()> {
        let lists = ServerLists::new(config, self.base.api_address);
        let (starting, is_starting) = watch::channel(true);
        let mut serving = Box::pin(async {
            self.start_serving(config, directory, prepared).await?;
            self.follow_servers(directory, prepared, lists.clone());
            starting.send_replace(false);
            anyhow::Ok(())
        });
        if !config.with_agent {
            return serving.await;
        }
        tokio::select! { biased;
            outcome = &mut serving => {
                outcome?;
                self.start_node(config, prepared, lists.clone(), is_starting)
            }
            others = Box::pin(self.wait_for_others(prepared)) => {
                lists.set_others(others?);
                self.start_node(config, prepared, lists.clone(), is_starting)?;
                serving.await
            }
        }
    }

    /// Returns the other servers when the agent is to start with them.
    async fn wait_for_others(&self, prepared: &Prepared) -> Result<Vec<String>> {
        tokio::time::sleep(early_agent::START_WAIT).await;
        trial::admitted().await;
        let known = if prepared.rejoin.start != Start::Join {
            // After a restore, the saved list still names the servers of the former cluster.
            operations::servers(&self.base.store.members())
        } else if prepared.rejoin.is_under_way {
            prepared.state.servers.clone()
        } else {
            // A new server has no pods, and may yet be refused.
            Vec::new()
        };
        let roots = prepared.secrets.cluster.roots();
        let tls = tls::renewable_client_config(&roots, &self.base.identities.node, &[b"h2"])?;
        let connect = |list| Client::remote_with(list, tls);
        Ok(early_agent::wait_for_others(known, self.base.api_address, connect).await)
    }

    /// Joins the store's members, starts the components, and creates the first tokens.
    async fn start_serving(
        &self,
        config: &Server,
        directory: &DataDirectory,
        prepared: &Prepared,
    ) -> Result<()> {
        self.base.go_live(config, prepared).await?;
        let (keys, discard) = (&self.base.keys, config.discard_encrypted_secrets);
        rotation::start(keys, own_client(&self.api), discard, &self.component_tasks).await?;
        if config.common.is_cis && !keys.encrypts_secrets() {
            tracing::warn!("--profile cis: run `kontiki rotate encryption-key` to encrypt Secrets");
        }
        self.api.ready().wait_for(|ready| *ready).await.context("the API did not become ready")?;
        trial::admitted().await;
        let (store, tasks) = (&self.base.store, &self.component_tasks);
        components::start(config, prepared, &self.api, store, keys, &self.liveness, tasks)?;
        if config.with_agent {
            role_label::start(
                own_client(&self.api),
                store.clone(),
                &prepared.state.node_name,
                tasks,
            );
        }
        tokens::delete_restored(&own_client(&self.api), keys, directory).await?;
        if prepared.state.origin == Origin::Founder {
            let fingerprint = keys.secrets().await.fingerprint()?;
            tokens::ensure(&own_client(&self.api), directory, &fingerprint).await?;
        }
        manifests::start(config, &self.api, store, tasks);
        tokens::hash_when_possible(own_client(&self.api), store.clone(), tasks);
        if let Some(given) = config.pod_network {
            let initial = prepared.state.cluster.pod_network;
            pod_network::check_flag(own_client(&self.api), initial, given, tasks);
        }
        Ok(())
    }

    /// Keeps the list of servers in the data directory and in the administrator's kubeconfig current.
    fn follow_servers(&self, directory: &DataDirectory, prepared: &Prepared, lists: ServerLists) {
        let mut server_list = self.base.server_list(directory, prepared);
        let own = self.base.api_address;
        servers::follow(own_client(&self.api), &self.component_tasks, move |found| {
            lists.set_others(early_agent::without(found.clone(), own));
            server_list.update(found)
        });
    }

    /// Starts the worker, which uses the API of this process while that is ready, has a quorum and
    /// keeps up with it.
    fn start_node(
        &self,
        config: &Server,
        prepared: &Prepared,
        lists: ServerLists,
        is_starting: watch::Receiver<bool>,
    ) -> Result<()> {
        let name = prepared.state.node_name.clone();
        let identity = node::NodeIdentity {
            serving: self.base.identities.kubelet.clone(),
            roots: prepared.secrets.cluster.roots(),
            cluster: prepared.state.cluster.clone(),
            cluster_version: Some(self.base.store.cluster_version()),
            name,
            heartbeats: Heartbeats::new(self.base.node_addresses[0], true),
            addresses: self.base.node_addresses.clone(),
            size: lists.fallback.size.clone(),
            is_server: true,
            store_dir: Some(config.common.data_dir.join("store")),
        };
        let own = self.client(&format!("system:node:{}", identity.name), &["system:nodes"]);
        let credentials = self.base.identities.node.clone();
        let tls = tls::renewable_client_config(&identity.roots, &credentials, &[b"h2"])?;
        let faults = vec![is_starting, self.base.store.isolation(), self.is_feed_behind.clone()];
        let (remote, steering) =
            Client::steered(lists.fallback.clone(), lists.fallback.servers(), tls.clone());
        tunnels::steer(steering, &identity, &self.component_tasks);
        let client = own.with_fallback(Fallback {
            client: remote,
            servers: lists.fallback,
            is_isolated: early_agent::any_of(faults, &self.component_tasks),
        });
        let servers = reports::Servers {
            channels: Default::default(),
            own: Some(own),
            others: lists.others.subscribe(),
            departure: self.departure.clone(),
            drain_time: config.common.ingress.drain.time(),
            tls,
        };
        let channels =
            node::start(&config.common, &identity, &client, servers, &self.component_tasks);
        tunnels::start(
            &identity,
            credentials,
            lists.all.subscribe(),
            channels,
            &self.component_tasks,
        )
    }

    fn client(&self, user: &str, groups: &[&str]) -> Client {
        Client::in_process(self.api.for_component(UserInfo::new(user, groups)))
    }

    /// Hands the addresses over, stops the components, drains requests, and stops the store, which
    /// hands leadership over.
    async fn stop(self) {
        self.departure.hand_over().await;
        if self.has_vip {
            vip::hand_over(&self.base.store).await;
        }
        foundation::drain(&self.component_tasks).await;
        self.base.stop().await;
    }
}

/// The server itself as a client.
fn own_client(api: &ApiServer) -> Client {
    Client::in_process(api.in_process(UserInfo::new("system:apiserver", &["system:masters"])))
}

fn api_options(
    config: &Server,
    shown_flags: ShownFlags,
    prepared: &Prepared,
    identities: &ServerIdentities,
    api_address: SocketAddr,
) -> Result<kontiki_apiserver::Options> {
    let cluster = &prepared.state.cluster;
    let secrets = kontiki_apiserver::Secrets {
        service_account_key: prepared.secrets.service_account_key.clone(),
        cluster_roots: prepared.secrets.cluster.roots(),
        kubelet_client: identities.kubelet_client.clone(),
        front_proxy: kontiki_apiserver::FrontProxy {
            client: identities.front_proxy_client.clone(),
            roots: prepared.secrets.front_proxy.roots(),
        },
    };
    let range = cluster.service_node_port_range;
    let mut options = kontiki_apiserver::Options {
        service_cidrs: cluster.service_cidr.clone(),
        has_dns: cluster.runs(kontiki_config::Component::Dns),
        dns_addresses: cluster.cluster_dns.clone(),
        has_ingress: cluster.runs(kontiki_config::Component::Ingress),
        node_ports: range.first..=range.last,
        is_worker: config.with_agent,
        advertise_port: api_address.port(),
        cluster_domain: cluster.cluster_domain.clone(),
        service_account_issuer: cluster.fixed.service_account_issuer.clone(),
        default_not_ready_toleration: config.not_ready_toleration,
        default_unreachable_toleration: config.unreachable_toleration,
        service_accounts: config.service_accounts.load()?,
        tls: config.tls.load()?,
        shown_flags,
        switches: config.common.switches.clone(),
        ..kontiki_apiserver::Options::new(&config.common.node_name, api_address.ip(), secrets)
    };
    config.timeouts.apply(&mut options);
    config.access.apply(&mut options)?;
    config.authorization.apply(&mut options)?;
    config.admission.apply(&mut options)?;
    config.audit.apply(&mut options)?;
    Ok(options)
}
