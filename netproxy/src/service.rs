//! The service proxy of one node: watches objects, plans with pure functions, and applies the
//! plans.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::{
    core::v1::{Node, Service as KubeService},
    discovery::v1::EndpointSlice,
};
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, Informer, ListOptions, ObjectKey, Store};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval_at, timeout},
};

use crate::{
    announce::{heartbeats::Servers, offers::Offers},
    connection_limit, conntrack,
    dns::{
        fallback::{
            Fallback, {self},
        },
        server::Server,
        settings,
        upstream::Upstreams,
        zone::Zone,
    },
    firewall::Firewall,
    forwarding,
    health::{Health, services::ServiceHealth},
    listeners::Listeners,
    metrics::METRICS,
    nftables::{Netlink, TableCheck},
    observed::{Observed, PendingChanges, zone_of},
    plan::{
        LocalNode, Route, {self},
    },
    pod_network, policy, routes,
    ruleset::{
        Affinities, Flow, Networks, Table, {self},
    },
};

/// How often settings are checked that other programs may change. It is kube-proxy's sync period.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long other nodes are left to answer DNS queries while no API server can be reached. They may be
/// gone too, and names outside the cluster can be resolved without it.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of the proxy.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node's name, as its Node object has it.
    pub node_name: String,
    /// The node's own addresses, before its Node object has them.
    pub node_ips: Vec<IpAddr>,
    /// Ranges of pod addresses.
    pub cluster_cidrs: Vec<IpNet>,
    /// Ranges of service addresses.
    pub service_cidrs: Vec<IpNet>,
    /// Addresses of the node's DNS server; none disables it.
    pub dns_addresses: Vec<IpAddr>,
    /// The cluster's domain.
    pub dns_domain: String,
    /// The file with the resolvers for names outside the cluster.
    pub resolv_conf: PathBuf,
    /// The address of `/healthz`; `None` disables it.
    pub health_listen: Option<SocketAddr>,
    /// Whether network policies are enforced.
    pub network_policies: bool,
    /// How pods of different nodes reach each other.
    pub pod_network: pod_network::Mode,
    /// The file with the node's private key for WireGuard.
    pub wireguard_key: PathBuf,
}

impl Default for Options {
    fn default() -> Options {
        let range = |text: &str| vec![text.parse().expect("a constant range")];
        Options {
            node_name: String::new(),
            node_ips: Vec::new(),
            cluster_cidrs: range("10.42.0.0/16"),
            service_cidrs: range("10.43.0.0/16"),
            dns_addresses: vec![[10, 43, 0, 10].into()],
            dns_domain: "cluster.local".to_owned(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            health_listen: Some(([0, 0, 0, 0], 10256).into()),
            network_policies: true,
            pod_network: pod_network::Mode::default(),
            wireguard_key: PathBuf::from("wireguard.key"),
        }
    }
}

/// Why the proxy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster domain is invalid.
    #[error("{0:?} is not a DNS domain")]
    Domain(String),
}

/// The objects that the proxy watches, for other parts of the node.
#[derive(Clone, Default)]
pub struct Objects {
    /// All Services.
    pub services: Store<KubeService>,
    /// All EndpointSlices.
    pub slices: Store<EndpointSlice>,
    /// All Nodes.
    pub nodes: Store<Node>,
}

/// The proxy of a node.
pub struct Service {
    options: Options,
    client: Client,
    servers: Option<Servers>,
    objects: Objects,
    observed: Arc<Observed>,
    policies: Arc<policy::Observed>,
    resolvers: settings::Shared,
    health: Arc<Health>,
    pod_mtu: watch::Sender<Option<u32>>,
}

impl Service {
    /// A proxy that watches through `client`.
    pub fn new(options: Options, client: Client) -> Service {
        let policies = Arc::new(policy::Observed::new(&options.node_name));
        policies.set_dns(options.dns_addresses.clone());
        let observed = Arc::new(Observed::new(&options.node_name));
        Service {
            options,
            client,
            servers: None,
            objects: Objects::default(),
            observed,
            policies,
            resolvers: settings::Shared::default(),
            health: Arc::default(),
            pod_mtu: watch::Sender::new(None),
        }
    }

    /// The proxy also announces addresses of load balancers, as the leader of these servers says.
    pub fn announcing(self, servers: Servers) -> Service {
        Service { servers: Some(servers), ..self }
    }

    /// What the kubelet tells about pods that are about to start.
    pub fn policies(&self) -> Arc<policy::Observed> {
        self.policies.clone()
    }

    /// The MTU that new pods need: `None` until it is known, 0 if it is left to the kernel.
    pub fn pod_mtu(&self) -> watch::Receiver<Option<u32>> {
        self.pod_mtu.subscribe()
    }

    /// The objects that it watches while it runs.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Runs until the tasks are stopped. The rules stay in the kernel.
    pub async fn run(self, tasks: &Tasks) -> Result<(), Error> {
        forwarding::enable(&self.options.cluster_cidrs, &self.options.node_ips);
        if let Some(address) = self.options.health_listen {
            self.health.listen(address, tasks);
        }
        let dns = self.dns_server()?;
        let shutdown = tasks.shutdown();
        let limiting = connection_limit::run(self.options.cluster_cidrs.clone());
        let limiting = shutdown.clone().run_until_cancelled_owned(limiting);
        tasks.spawn_infallible(TaskKind::logged("connection limit"), async {
            limiting.await;
        });
        // The rules of an earlier process stay in use until all objects are synced.
        if shutdown.run_until_cancelled(self.watch_with_dns(dns, tasks)).await.is_some() {
            // Before policies are first written: they would shut pods off from the other nodes'
            // DNS servers, for good if this process ends before the next write.
            choose_fallback(&self.options, &self.observed, &self.policies);
            self.start_pod_network(tasks);
            self.start_policies(tasks);
            shutdown.run_until_cancelled(self.sync_loop(tasks)).await;
        }
        Ok(())
    }

    /// Starts the informers, and waits until they have synced. The DNS server starts when it knows all
    /// names, or before that if no other node can answer.
    async fn watch_with_dns(&self, server: Server, tasks: &Tasks) {
        let mut server = Some(server);
        if !fallback::is_active().await {
            self.start_dns(server.take(), tasks);
        }
        let mut watching = pin!(self.watch(tasks));
        if timeout(FALLBACK_TIMEOUT, watching.as_mut()).await.is_err() {
            self.start_dns(server.take(), tasks);
            watching.await;
        }
        self.observed.set_synced();
        self.start_dns(server, tasks);
    }

    fn dns_server(&self) -> Result<Server, Error> {
        let Options { dns_addresses, dns_domain, cluster_cidrs, service_cidrs, .. } = &self.options;
        let ranges = [cluster_cidrs.clone(), service_cidrs.clone()].concat();
        let zone = Zone::new(dns_domain, dns_addresses.clone(), ranges);
        let zone = zone.ok_or_else(|| Error::Domain(dns_domain.clone()))?;
        let upstreams =
            Upstreams::new(&self.options.resolv_conf, dns_addresses, self.resolvers.clone());
        Ok(Server::new(zone, self.observed.clone(), upstreams))
    }

    /// Starts the DNS server, unless it was started before.
    fn start_dns(&self, server: Option<Server>, tasks: &Tasks) {
        let Some(server) = server else { return };
        for address in &self.options.dns_addresses {
            let listening = server.clone().serve_with_retry(*address, tasks.clone());
            tasks.spawn_infallible(TaskKind::logged("dns"), listening);
        }
    }

    fn start_pod_network(&self, tasks: &Tasks) {
        let options = pod_network::Options {
            mode: self.options.pod_network,
            node_name: self.options.node_name.clone(),
            node_ips: self.options.node_ips.clone(),
            cluster_cidrs: self.options.cluster_cidrs.clone(),
            wireguard_key: self.options.wireguard_key.clone(),
        };
        let (client, nodes) = (self.client.clone(), self.objects.nodes.clone());
        let network = pod_network::Service::new(options, client, nodes, self.pod_mtu.clone());
        tasks.spawn_infallible(TaskKind::logged("pod network"), network.run(tasks.clone()));
    }

    fn start_policies(&self, tasks: &Tasks) {
        let service = policy::Service::new(self.client.clone(), self.policies.clone());
        let running = service.run(self.options.network_policies, tasks.clone());
        tasks.spawn_infallible(TaskKind::logged("network policies"), running);
    }

    /// The health checks of services, on all addresses of the node.
    fn service_health(&self, tasks: &Tasks) -> ServiceHealth {
        let address = Ipv6Addr::UNSPECIFIED.into();
        let (observed, health) = (self.observed.clone(), self.health.clone());
        ServiceHealth::new(observed, health, &self.options.node_name, address, tasks)
    }

    /// Starts the informers, and waits until they have synced.
    async fn watch(&self, tasks: &Tasks) {
        let all = ListOptions::default;
        let Objects { services, slices, nodes } = &self.objects;
        Informer::fill(services, self.client.clone(), all(), tasks);
        Informer::fill(slices, self.client.clone(), all(), tasks);
        Informer::fill(nodes, self.client.clone(), all(), tasks);
        let observed = self.observed.clone();
        services.on_change(move |change| observed.set_service(&change.key, change.new.as_ref()));
        let observed = self.observed.clone();
        slices.on_change(move |change| {
            observed.set_slice(&change.key, change.old.as_deref(), change.new.as_ref());
        });
        let observed = self.observed.clone();
        nodes.on_change(move |change| observed.set_node(&change.key.name, change.new.clone()));
        let (policies, own) = (self.policies.clone(), self.options.node_name.clone());
        nodes.on_change(move |change| {
            if let Some(node) = change.new.as_deref().filter(|_| change.key.name == own) {
                policies.set_ranges(routes::pod_ranges(node));
            }
        });
        services.synced().await;
        slices.synced().await;
        nodes.synced().await;
        if !self.options.dns_addresses.is_empty() {
            settings::follow(&self.client, &self.resolvers, tasks).await;
        }
        tracing::info!(services = services.len(), nodes = nodes.len(), "proxy caches have synced");
    }

    /// Applies changes until cancelled.
    async fn sync_loop(&self, tasks: &Tasks) {
        let listeners = Listeners::new(self.client.clone(), &self.options.node_name, tasks);
        let offers = match &self.servers {
            Some(servers) => Offers::start(servers.clone(), tasks),
            None => Offers::none(),
        };
        let mut kernel = KernelState::new(&self.options, &self.policies, listeners, offers);
        let mut service_health = self.service_health(tasks);
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut table = TableCheck::new(ruleset::TABLE);
        let mut changed_at = None;
        self.observed.mark_all_changed();
        loop {
            tokio::select! { biased;
                () = self.observed.changed() => {}
                () = table.removed() => {
                    kernel.reset();
                    self.observed.mark_all_changed();
                    continue;
                }
                () = kernel.unanswered.due() => {
                    kernel.delete_unanswered().await;
                    continue;
                }
                _ = checks.tick() => {
                    kernel.resync(&self.observed).await;
                    service_health.sync().await;
                    continue;
                }
            }
            changed_at = changed_at.or(self.observed.take_endpoints_changed_at());
            let pending = self.observed.take_pending();
            if pending.host_ports {
                kernel.read_listeners(&self.observed);
            }
            for key in &pending.services {
                let port =
                    self.observed.read().service(key).and_then(|s| plan::health_check_port(s));
                service_health.set_port(key, port);
            }
            service_health.sync().await;
            self.health.queued(Timestamp::now(), Instant::now());
            match kernel.sync(&self.observed, &pending).await {
                Ok(()) => {
                    self.health.updated(Timestamp::now());
                    if let Some(since) = changed_at.take() {
                        METRICS.programming_duration.observe(since.elapsed().as_secs_f64());
                    }
                    table.written();
                    backoff.reset();
                    if kernel.listeners.matter() {
                        let node = &self.options.node_name;
                        kernel.listeners.watch_pods(&self.client, node, &self.observed, tasks);
                    }
                }
                Err(error) => {
                    METRICS.sync_failures.inc();
                    tracing::error!("cannot sync proxy rules: {}", error_chain(&error));
                    tokio::time::sleep(backoff.next_delay()).await;
                    // The state of the kernel is unknown now: write everything again.
                    kernel.reset();
                    self.observed.mark_all_changed();
                }
            }
        }
    }
}

/// Chooses the nodes that answer DNS queries while this process does not run, and has policies take
/// them for the cluster's DNS server.
fn choose_fallback(
    options: &Options,
    observed: &Observed,
    policies: &policy::Observed,
) -> Option<Fallback> {
    let Options { dns_addresses, cluster_cidrs, node_name, .. } = options;
    if dns_addresses.is_empty() {
        return None;
    }
    let fallback = {
        let state = observed.read();
        let nodes: Vec<&Node> = state.nodes().map(AsRef::as_ref).collect();
        Fallback::new(dns_addresses, cluster_cidrs, &nodes, node_name)
    };
    policies.set_dns([&dns_addresses[..], &fallback.others].concat());
    Some(fallback)
}

/// The state that was written to the kernel.
struct KernelState<'a> {
    options: &'a Options,
    policies: &'a policy::Observed,
    fallback: fallback::Rules,
    firewall: Firewall,
    listeners: Listeners,
    offers: Offers,
    /// The node's own addresses.
    own: Vec<IpAddr>,
    /// Flows that could not be deleted yet.
    stale_flows: BTreeSet<Flow>,
    unanswered: conntrack::Schedule,
    table: Table,
    netlink: Netlink,
    needs_full_sync: bool,
    nodes: Vec<IpAddr>,
    hairpins: Vec<IpAddr>,
}

impl KernelState<'_> {
    fn new<'a>(
        options: &'a Options,
        policies: &'a policy::Observed,
        listeners: Listeners,
        offers: Offers,
    ) -> KernelState<'a> {
        let table = KernelState::empty_table(options);
        KernelState {
            options,
            policies,
            fallback: fallback::Rules::default(),
            firewall: Firewall::new(options.cluster_cidrs.clone(), options.dns_addresses.clone()),
            listeners,
            offers,
            own: options.node_ips.clone(),
            stale_flows: BTreeSet::new(),
            unanswered: conntrack::Schedule::default(),
            table,
            netlink: Netlink::default(),
            needs_full_sync: true,
            nodes: Vec::new(),
            hairpins: Vec::new(),
        }
    }

    fn empty_table(options: &Options) -> Table {
        Table::new(Networks { pods: options.cluster_cidrs.clone() })
    }

    fn reset(&mut self) {
        self.needs_full_sync = true;
        self.fallback = fallback::Rules::default();
    }

    async fn sync(
        &mut self,
        observed: &Observed,
        pending: &PendingChanges,
    ) -> Result<(), ruleset::Error> {
        let started = std::time::Instant::now();
        METRICS.service_changes.inc_by(pending.service_changes);
        METRICS.endpoint_changes.inc_by(pending.endpoint_changes);
        METRICS.pending_services.set(i64::try_from(pending.services.len()).unwrap_or(i64::MAX));
        if self.needs_full_sync {
            self.firewall.check().await;
            let table = KernelState::empty_table(self.options);
            self.table = table.restoring(Affinities::read().await?);
        }
        if pending.nodes || self.needs_full_sync {
            self.sync_nodes(observed);
        }
        if pending.service_changes > 0 || self.needs_full_sync {
            self.read_listeners_for(observed, &pending.services);
        }
        if pending.nodes || self.needs_full_sync {
            self.sync_fallback(observed).await;
        }
        let changes = {
            let state = observed.read();
            if pending.endpoint_changes > 0 || self.needs_full_sync {
                self.hairpins = state.local_endpoints().collect();
                self.unanswered.changed(Instant::now());
            }
            let ports = self.listeners.ports().clone();
            let name = &self.options.node_name;
            let zone = state.node(name).and_then(|node| zone_of(node));
            let here = LocalNode { name, zone, addresses: &self.own, listening: &ports };
            let services = pending.services.iter().map(|key| {
                let service = state.service(key);
                let slices = state.slices(key);
                let shared = service.filter(|service| plan::uses_node_addresses(service));
                let in_use = shared.map(|service| plan::ports_in_use(service, &slices, here));
                self.listeners.set_in_use(key, in_use);
                self.offers.set(key, service.map(|service| &**service), &slices, name);
                let routes = service.map(|s| plan::routes(s, &slices, here));
                (key.clone(), routes.unwrap_or_default())
            });
            let services: Vec<(ObjectKey, Vec<Route>)> = services.collect();
            self.listeners.report();
            let balancers = self.offers.addresses();
            self.table.change(services, &self.hairpins, &self.nodes, &balancers)
        };
        changes.transaction.commit(&mut self.netlink).await?;
        let node = observed.read().node(&self.options.node_name).cloned();
        self.offers.publish(node.as_deref());
        self.stale_flows.extend(changes.stale_flows);
        if self.needs_full_sync {
            let found = conntrack::find_stale(&self.table.udp_endpoints(), &self.own).await;
            self.stale_flows.extend(found.unwrap_or_default());
        }
        self.delete_stale_flows().await;
        let took = started.elapsed().as_secs_f64();
        let duration_metric = if self.needs_full_sync {
            &METRICS.full_sync_duration
        } else {
            &METRICS.partial_sync_duration
        };
        duration_metric.observe(took);
        METRICS.sync_duration.observe(took);
        METRICS.pending_services.set(0);
        tracing::debug!(services = pending.services.len(), took, "proxy rules synced");
        self.needs_full_sync = false;
        Ok(())
    }

    /// Reads which ports the node itself uses, if one of the services may use its addresses.
    fn read_listeners_for(&mut self, observed: &Observed, services: &BTreeSet<ObjectKey>) {
        let state = observed.read();
        let mut services = services.iter().filter_map(|key| state.service(key));
        if services.any(|service| plan::uses_node_addresses(service)) {
            self.listeners.read(&self.own);
        }
    }

    /// Reads them again. If they have changed, services that use the node's addresses are synced.
    fn read_listeners(&mut self, observed: &Observed) {
        if self.listeners.matter() && self.listeners.read(&self.own) {
            observed.mark_changed(self.listeners.services());
        }
    }

    fn sync_nodes(&mut self, observed: &Observed) {
        let former = std::mem::take(&mut self.own);
        {
            let state = observed.read();
            let node = state.node(&self.options.node_name);
            let own = node.into_iter().flat_map(|node| {
                [routes::internal_addresses(node), routes::external_addresses(node)].concat()
            });
            let own: BTreeSet<IpAddr> = own.chain(self.options.node_ips.iter().copied()).collect();
            self.own = own.into_iter().collect();
            let others = state.nodes().flat_map(|node| routes::internal_addresses(node));
            self.nodes = others.chain(self.options.node_ips.iter().copied()).collect();
            self.nodes.sort_unstable();
            self.nodes.dedup();
            let external = state.nodes().flat_map(|node| routes::external_addresses(node));
            self.offers.set_hosts(external.chain(self.nodes.iter().copied()).collect());
        }
        if self.own != former {
            observed.mark_changed(self.listeners.services());
        }
    }

    async fn sync_fallback(&mut self, observed: &Observed) {
        if let Some(fallback) = choose_fallback(self.options, observed, self.policies) {
            self.fallback.write(fallback).await;
        }
    }

    /// Restores settings that other programs may have changed, and retries failed changes.
    async fn resync(&mut self, observed: &Observed) {
        self.read_listeners(observed);
        forwarding::enable(&self.options.cluster_cidrs, &self.options.node_ips);
        self.firewall.check().await;
        self.delete_stale_flows().await;
        self.sync_fallback(observed).await;
    }

    /// Deletes the TCP connections that wait for a removed endpoint.
    async fn delete_unanswered(&mut self) {
        let began = Instant::now();
        let found = conntrack::find_stale(&self.table.tcp_endpoints(), &self.own).await;
        self.stale_flows.extend(found.unwrap_or_default());
        self.delete_stale_flows().await;
        self.unanswered.done(began, Instant::now());
    }

    async fn delete_stale_flows(&mut self) {
        let flows = std::mem::take(&mut self.stale_flows);
        if let Err(remaining) = conntrack::delete(flows).await {
            tracing::warn!("{}", error_chain(&remaining));
            self.stale_flows = remaining.flows;
        }
    }
}
