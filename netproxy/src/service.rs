//! The service proxy of one node: watches objects, plans with pure functions, and applies the
//! plans.

mod kernel_state;
mod options;

use std::{net::Ipv6Addr, pin::pin, sync::Arc, time::Duration};

use jiff::Timestamp;
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{OnDrop, TaskKind, Tasks},
};
use kontiki_client::Client;
use kontiki_feed::{Feed, Objects};
use kontiki_heartbeat::Lag;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval_at, timeout},
};

use self::kernel_state::{KernelState, choose_fallback, name_proxy};
pub use self::options::Options;
use crate::{
    announce::{offers::Offers, reports::Servers},
    connection_limit,
    dns::{fallback, removal, server::Server, settings, upstream::Upstreams, zone::Zone},
    forwarding,
    health::{Health, WRITE_ALLOWANCE, services::ServiceHealth},
    listeners::Listeners,
    metrics::METRICS,
    nftables::TableCheck,
    observed::{Observed, PendingChanges},
    plan, pod_network, policy,
    routed::Routed,
    routes, ruleset,
};

/// How often settings are checked that other programs may change. It is kube-proxy's sync period.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long DNS queries are left to other nodes while no API server is reachable. Those nodes may
/// be down too, and external names can be resolved without an API server.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the proxy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster domain is invalid.
    #[error("{0:?} is not a DNS domain")]
    Domain(String),
}

/// The proxy of a node.
pub struct Service {
    options: Options,
    client: Client,
    servers: Option<Servers>,
    feed: Arc<Feed>,
    observed: Arc<Observed>,
    policies: Arc<policy::Observed>,
    resolvers: settings::Shared,
    health: Arc<Health>,
    /// How long changes of Services have been waiting to get into the kernel.
    lag: Lag,
    routed: Arc<Routed>,
    pod_mtu: watch::Sender<Option<u32>>,
    is_suspected: watch::Sender<bool>,
}

impl Service {
    /// A proxy that watches through `client`.
    pub fn new(options: Options, client: Client, feed: Arc<Feed>) -> Service {
        let policies = Arc::new(policy::Observed::new(&options.node_name));
        if options.serves_dns {
            policies.set_dns(options.dns_addresses.clone());
        }
        let observed = Arc::new(Observed::new(&options.node_name));
        let health = Arc::new(Health::new(options.work.clone(), options.ignores_stale_rules));
        let lag = Lag::default();
        lag.begin();
        options.work.add_rule_lag(&feed.lag);
        if options.serves_services {
            options.work.add_rule_lag(&lag);
        }
        Service {
            options,
            client,
            servers: None,
            feed,
            observed,
            policies,
            resolvers: settings::Shared::default(),
            health,
            lag,
            routed: Arc::default(),
            pod_mtu: watch::Sender::new(None),
            is_suspected: watch::Sender::new(false),
        }
    }

    /// Makes the proxy announce the load balancer addresses that the leader of `servers` assigns.
    pub fn announcing(self, servers: Servers) -> Service {
        Service { servers: Some(servers), ..self }
    }

    /// Returns the policy state, to which the kubelet reports pods that are about to start.
    pub fn policies(&self) -> Arc<policy::Observed> {
        self.policies.clone()
    }

    /// The MTU that new pods need: `None` until it is known, 0 if it is left to the kernel.
    pub fn pod_mtu(&self) -> watch::Receiver<Option<u32>> {
        self.pod_mtu.subscribe()
    }

    /// Returns whether a path to another node's pods has lately fallen silent. The other node sees
    /// the same, and watches this node's Lease to tell a broken path from a node that is down.
    pub fn is_suspected(&self) -> watch::Receiver<bool> {
        self.is_suspected.subscribe()
    }

    /// Returns the endpoints in the kernel's rules. They stay unknown if another proxy writes the
    /// rules.
    pub fn routed(&self) -> Arc<Routed> {
        self.routed.clone()
    }

    /// Runs until the tasks are stopped. The rules stay in the kernel.
    pub async fn run(mut self, tasks: &Tasks) -> Result<(), Error> {
        forwarding::enable(&self.options.cluster_cidrs, &self.options.node_ips);
        if let Some(address) = self.options.health_listen.filter(|_| self.options.serves_services) {
            self.health.listen(address, tasks);
        }
        if !self.options.serves_dns {
            let addresses = std::mem::take(&mut self.options.dns_addresses);
            tasks.shutdown().run_until_cancelled(removal::run(&addresses)).await;
        }
        let dns = self.dns_server()?;
        let shutdown = tasks.shutdown();
        let networks = (self.options.cluster_cidrs.clone(), self.options.node_ips.clone());
        tasks.spawn_permanent("IP forwarding", networks, |(pods, own), _| {
            forwarding::keep_enabled(pods, own)
        });
        tasks.spawn_permanent("connection limit", self.options.cluster_cidrs.clone(), |pods, _| {
            connection_limit::run(pods)
        });
        // The rules of an earlier process stay in use until all objects are synced.
        if shutdown.run_until_cancelled(self.watch_with_dns(dns, tasks)).await.is_some() {
            // The fallback is chosen before policies are first written. Otherwise they would cut
            // pods off from the other nodes' DNS servers, permanently if this process exits before
            // the next write.
            choose_fallback(&self.options, &self.observed, &self.policies);
            name_proxy(&self.options.node_name, &self.observed, &self.policies);
            self.start_pod_network(tasks);
            self.start_policies(tasks);
            tasks.run_permanent("service rules", |attempt| self.sync_loop(attempt)).await;
        }
        Ok(())
    }

    /// Watches the objects, and starts the DNS server once they have synced. The server starts
    /// earlier if no other node answers in its place, or after `FALLBACK_TIMEOUT`.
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
            tasks.spawn_permanent("dns", (server.clone(), *address), |(server, address), tasks| {
                server.serve_with_retry(address, tasks)
            });
        }
    }

    fn start_pod_network(&self, tasks: &Tasks) {
        if self.options.pod_network == pod_network::Mode::None {
            self.pod_mtu.send_replace(Some(0));
            return;
        }
        let options = pod_network::Options {
            mode: self.options.pod_network,
            node_name: self.options.node_name.clone(),
            node_ips: self.options.node_ips.clone(),
            cluster_cidrs: self.options.cluster_cidrs.clone(),
            wireguard_key: self.options.wireguard_key.clone(),
            may_roll_back: self.options.may_roll_back,
        };
        let client = self.client.clone();
        let nodes = self.feed.objects.nodes.clone();
        let mtu = self.pod_mtu.clone();
        let is_suspected = self.is_suspected.clone();
        let lag = Lag::default();
        self.options.work.add_rule_lag(&lag);
        tasks.spawn_permanent("pod network", options, move |options, tasks| {
            let mut network = pod_network::Service::new(
                options,
                client.clone(),
                nodes.scoped(&tasks),
                mtu.clone(),
            );
            network.is_suspected = is_suspected.clone();
            network.lag = lag.clone();
            network.run(tasks)
        });
    }

    fn start_policies(&self, tasks: &Tasks) {
        let service =
            policy::Service::new(self.client.clone(), self.feed.clone(), self.policies.clone());
        self.options.work.add_rule_lag(&service.lag);
        let running = service.run(self.options.network_policies, tasks.clone());
        tasks.spawn_infallible(TaskKind::vital("network policies"), running);
    }

    /// The health checks of services, on all addresses of the node.
    fn service_health(&self, tasks: &Tasks) -> ServiceHealth {
        let address = Ipv6Addr::UNSPECIFIED.into();
        let (observed, health) = (self.observed.clone(), self.health.clone());
        ServiceHealth::new(observed, health, &self.options.node_name, address, tasks)
    }

    /// Follows the objects, and waits until they have synced.
    async fn watch(&self, tasks: &Tasks) {
        let Objects { services, slices, nodes, .. } = &self.feed.objects;
        let observed = self.observed.clone();
        services.on_change(move |change| observed.set_service(&change.key, change.new.as_ref()));
        let observed = self.observed.clone();
        slices.on_change(move |change| {
            observed.set_slice(change.old.as_deref(), change.new.as_ref());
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

    fn take_pending(&self) -> PendingChanges {
        let mut pending = self.observed.take_pending();
        if !self.options.serves_services {
            pending.services.clear();
        }
        pending
    }

    fn kernel_state(&self, tasks: &Tasks) -> KernelState<'_> {
        let listeners = Listeners::new(self.client.clone(), &self.options.node_name, tasks);
        let offers = match &self.servers {
            Some(servers) => Offers::start(servers.clone(), self.options.work.clone(), tasks),
            None => Offers::none(),
        };

        KernelState::new(&self.options, &self.policies, &self.routed, listeners, offers)
    }

    /// Applies changes until cancelled.
    async fn sync_loop(&self, tasks: Tasks) {
        // A failure counts as a pending change, so the proxy turns unhealthy unless a later attempt
        // writes the rules in time.
        let _pending = OnDrop(|| {
            self.health.queued(Timestamp::now(), Instant::now());
            self.lag.begin();
        });
        let own_pods = self.feed.own_pods.scoped(&tasks);
        let mut kernel = self.kernel_state(&tasks);
        let mut service_health = self.service_health(&tasks);
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut table = TableCheck::new(ruleset::TABLE, "nat-prerouting");
        let mut changed_at = None;
        self.observed.mark_all_changed();
        loop {
            tokio::select! { biased;
                () = table.changed() => {
                    kernel.reset();
                    self.observed.mark_all_changed();
                    continue;
                }
                () = kernel.fallback.changed() => {
                    kernel.sync_fallback(&self.observed).await;
                    continue;
                }
                () = self.observed.changed() => {}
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
            // The revision is read first, so that no change up to this revision is left pending.
            let revision = self.observed.read().slice_revision();
            let pending = self.take_pending();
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
            self.lag.begin_after(WRITE_ALLOWANCE);
            match kernel.sync(&self.observed, &pending, revision, &mut table).await {
                Ok(()) => {
                    self.health.updated(Timestamp::now());
                    self.lag.end();
                    if let Some(since) = changed_at.take() {
                        METRICS.programming_duration.observe(since.elapsed().as_secs_f64());
                    }
                    if self.options.needs_table() {
                        self.options.work.set_drops_canaries();
                    }
                    backoff.reset();
                    if kernel.listeners.matter() {
                        kernel.listeners.watch_pods(&own_pods, &self.observed);
                    }
                }
                Err(error) => {
                    METRICS.sync_failures.inc();
                    self.lag.begin();
                    tracing::error!("cannot sync proxy rules: {}", error_chain(&error));
                    backoff.wait().await;
                    // The state of the kernel is unknown now: write everything again.
                    kernel.reset();
                    self.observed.mark_all_changed();
                }
            }
        }
    }
}
