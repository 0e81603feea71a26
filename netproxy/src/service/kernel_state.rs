//! Brings the kernel's rules and tracked connections in line with the observed objects.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::core::v1::Node;
use kontiki_base::errors::error_chain;
use kontiki_client::ObjectKey;
use tokio::time::Instant;

use super::options::Options;
use crate::{
    announce::offers::Offers,
    conntrack,
    dns::{
        fallback::{self, Fallback},
        takeover,
    },
    firewall::Firewall,
    listeners::Listeners,
    lost_servers::KnownServers,
    metrics::METRICS,
    nftables::{Netlink, TableCheck},
    observed::{Observed, PendingChanges, zone_of},
    plan::{self, LocalNode, Route},
    policy,
    routed::{self, Routed},
    routes,
    ruleset::{self, Affinities, Flow, Networks, Table},
};

/// Chooses the nodes that answer DNS queries while this process is down, and makes policies treat
/// them as the cluster's DNS server.
pub(super) fn choose_fallback(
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
        // Fallback queries go to the first address of another node's pod range. A network plugin
        // may give that address to a pod, so no nodes are chosen if there is a plugin.
        let nodes = state.nodes().filter(|_| !options.has_network_plugin());
        let nodes: Vec<&Node> = nodes.map(AsRef::as_ref).collect();
        let replaced = takeover::replaced(dns_addresses, &state);
        Fallback { replaced, ..Fallback::new(dns_addresses, cluster_cidrs, &nodes, node_name) }
    };
    policies.set_dns([&dns_addresses[..], &fallback.others].concat());
    Some(fallback)
}

/// Tells policies that the built-in Ingress connects from the nodes' addresses.
pub(super) fn name_proxy(node_name: &str, observed: &Observed, policies: &policy::Observed) {
    let own = observed.read().node(node_name).map(|node| routes::internal_addresses(node));
    policies.set_node_addresses(own.unwrap_or_default());
    let addresses =
        observed.read().nodes().flat_map(|node| routes::internal_addresses(node)).collect();
    policies.set_proxy(addresses);
}

/// The state that was written to the kernel.
pub(super) struct KernelState<'a> {
    options: &'a Options,
    policies: &'a policy::Observed,
    routed: &'a Routed,
    pub(super) fallback: fallback::Rules,
    firewall: Firewall,
    pub(super) listeners: Listeners,
    offers: Offers,
    /// The node's own addresses.
    own: Vec<IpAddr>,
    /// Flows that could not be deleted yet.
    stale_flows: BTreeSet<Flow>,
    pub(super) unanswered: conntrack::Schedule,
    servers: KnownServers,
    table: Table,
    netlink: Netlink,
    needs_full_sync: bool,
    nodes: Vec<IpAddr>,
    hairpins: Vec<IpAddr>,
}

impl KernelState<'_> {
    pub(super) fn new<'a>(
        options: &'a Options,
        policies: &'a policy::Observed,
        routed: &'a Routed,
        listeners: Listeners,
        offers: Offers,
    ) -> KernelState<'a> {
        let table = KernelState::empty_table(options);
        KernelState {
            options,
            policies,
            routed,
            fallback: fallback::Rules::default(),
            firewall: Firewall::new(options.cluster_cidrs.clone(), options.dns_addresses.clone()),
            listeners,
            offers,
            own: options.node_ips.clone(),
            stale_flows: BTreeSet::new(),
            unanswered: conntrack::Schedule::default(),
            servers: KnownServers::default(),
            table,
            netlink: Netlink::default(),
            needs_full_sync: true,
            nodes: Vec::new(),
            hairpins: Vec::new(),
        }
    }

    fn empty_table(options: &Options) -> Table {
        Table::new(Networks {
            pods: options.cluster_cidrs.clone(),
            has_plugin: options.has_network_plugin(),
        })
    }

    pub(super) fn reset(&mut self) {
        self.needs_full_sync = true;
        self.routed.reset();
        self.fallback = fallback::Rules::default();
    }

    pub(super) async fn sync(
        &mut self,
        observed: &Observed,
        pending: &PendingChanges,
        revision: u64,
        check: &mut TableCheck,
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
            name_proxy(&self.options.node_name, observed, self.policies);
        }
        let dns_addresses = &self.options.dns_addresses;
        let replaced = takeover::replaced(dns_addresses, &observed.read());
        if pending.nodes || self.needs_full_sync || !self.fallback.leave_to_services(&replaced) {
            self.sync_fallback(observed).await;
        }
        let mut endpoints = Vec::new();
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
                let routes = service.map_or_else(Vec::new, |service| {
                    takeover::guard(plan::routes(service, &slices, here), service, dns_addresses)
                });
                endpoints.push((key.clone(), routed::endpoints(&routes)));
                (key.clone(), routes)
            });
            let services: Vec<(ObjectKey, Vec<Route>)> = services.collect();
            self.listeners.report();
            let balancers = self.offers.addresses();
            self.table.change(services, &self.hairpins, &self.nodes, &balancers)
        };
        self.commit(changes.transaction, check).await?;
        if self.options.serves_services {
            self.routed.committed(revision, endpoints);
        }
        let node = observed.read().node(&self.options.node_name).cloned();
        self.offers.publish(node.as_deref());
        self.sync_flows(changes.stale_flows).await;
        self.disconnect_lost_servers(observed).await;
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

    async fn sync_flows(&mut self, stale: BTreeSet<Flow>) {
        self.stale_flows.extend(stale);
        if self.needs_full_sync {
            let found = conntrack::find_stale(&self.table.udp_endpoints(), &self.own).await;
            self.stale_flows.extend(found.unwrap_or_default());
        }
        self.delete_stale_flows().await;
    }

    async fn disconnect_lost_servers(&mut self, observed: &Observed) {
        let lost = self.servers.take_lost(&observed.read());
        if let Some(lost) = lost.filter(|_| self.options.serves_services)
            && let Err(error) = lost.disconnect().await
        {
            tracing::warn!("pods keep their connections to a lost server: {}", error_chain(&error));
        }
    }

    async fn commit(
        &mut self,
        transaction: ruleset::Transaction,
        check: &mut TableCheck,
    ) -> Result<(), ruleset::Error> {
        match (self.options.needs_table(), self.needs_full_sync) {
            (true, true) => check.replace(&transaction.text).await?,
            (true, false) => transaction.commit(&mut self.netlink).await?,
            (false, true) => crate::tables::remove(ruleset::TABLE).await?,
            (false, false) => {}
        }
        Ok(())
    }

    /// Reads which ports the node itself uses, if one of `services` may use the node's addresses.
    fn read_listeners_for(&mut self, observed: &Observed, services: &BTreeSet<ObjectKey>) {
        let state = observed.read();
        let mut services = services.iter().filter_map(|key| state.service(key));
        if services.any(|service| plan::uses_node_addresses(service)) {
            self.listeners.read(&self.own);
        }
    }

    /// Rereads the ports that the node itself uses. If they have changed, services that use the
    /// node's addresses are synced.
    pub(super) fn read_listeners(&mut self, observed: &Observed) {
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

    pub(super) async fn sync_fallback(&mut self, observed: &Observed) {
        if let Some(fallback) = choose_fallback(self.options, observed, self.policies) {
            self.fallback.write(fallback).await;
        }
    }

    /// Restores settings that other programs may have changed, and retries failed changes.
    pub(super) async fn resync(&mut self, observed: &Observed) {
        self.read_listeners(observed);
        self.firewall.check().await;
        self.delete_stale_flows().await;
        self.sync_fallback(observed).await;
    }

    /// Deletes the TCP connections that wait for a removed endpoint.
    pub(super) async fn delete_unanswered(&mut self) {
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
