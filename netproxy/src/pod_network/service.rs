//! Keeps the node's tunnels, routes and rules as the plan has them.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kontiki_base::{errors::error_chain, tasks::Tasks};
use kontiki_client::{Client, ObjectKey, Store};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};

use super::{
    Mode, condition,
    link_changes::LinkChanges,
    peer::{KEY_ANNOTATION, NETWORKS_ANNOTATION, NO_NETWORKS, Peer, address},
    plan::{self, Local, Plan},
    rules::{self, Rules},
    tunnel,
    uplink::{self, Uplink},
    vxlan, wireguard,
};
use crate::{
    annotation::Annotation,
    command,
    nftables::TableCheck,
    plan::Family,
    routes::{self, Device, Table},
};

/// How often everything is checked, because other programs may change it, and routes disappear when a
/// link goes down. It is kube-proxy's sync period.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long the loop waits for a server when it reports a problem.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// Options of the pod network.
#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster's mode.
    pub mode: Mode,
    pub node_name: String,
    /// The node's own addresses, before its Node object has them.
    pub node_ips: Vec<IpAddr>,
    /// Ranges of all pods.
    pub cluster_cidrs: Vec<IpNet>,
    /// The file with the private key for WireGuard.
    pub wireguard_key: PathBuf,
    /// Whether release 0.2.0 must be able to take over the routing rules.
    pub may_roll_back: bool,
}

/// Why something is not as planned.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot read the node's interfaces")]
    Uplink(#[source] kontiki_netlink::Error),
    #[error("no interface has the node's address {0:?}: give another one with --node-ip")]
    NoInterface(Vec<IpAddr>),
    #[error(
        "cannot make VXLAN tunnels to other nodes: the kernel needs its module vxlan, and UDP port \
         {} must be free",
        vxlan::PORT
    )]
    Vxlan(#[source] kontiki_netlink::Error),
    #[error("pods cannot reach other nodes")]
    Wireguard(#[source] wireguard::Error),
    #[error("cannot update routes to pods of other nodes")]
    Routes(#[source] kontiki_netlink::Error),
    #[error("cannot write the rules of the pod network")]
    Rules(#[source] command::Error),
}

/// The pod network of a node.
pub struct Service {
    options: Options,
    client: Client,
    nodes: Store<Node>,
    mtu: watch::Sender<Option<u32>>,
    written: Written,
}

/// What the last pass has found or written.
#[derive(Default)]
struct Written {
    uplink: Uplink,
    rules: String,
    has_wireguard: bool,
    problems: BTreeSet<String>,
}

impl Service {
    /// Tells the MTU of pods to `mtu`, 0 if it is left to the kernel.
    pub fn new(
        options: Options,
        client: Client,
        nodes: Store<Node>,
        mtu: watch::Sender<Option<u32>>,
    ) -> Service {
        Service { options, client, nodes, mtu, written: Written::default() }
    }

    /// Runs until the tasks are stopped. The network stays as it is.
    pub async fn run(mut self, tasks: Tasks) {
        let changed = Arc::new(Notify::new());
        let wake = changed.clone();
        self.nodes.on_change(move |change| {
            // Nodes often report their status, but their networks rarely change.
            let peer = |node: &Option<Arc<Node>>| node.as_deref().map(Peer::from_node);
            if peer(&change.old) != peer(&change.new) {
                wake.notify_one();
            }
        });
        let annotation =
            |name| Annotation::new(self.client.clone(), &self.options.node_name, name, &tasks);
        let annotations = [annotation(NETWORKS_ANNOTATION), annotation(KEY_ANNOTATION)];
        tasks.shutdown().run_until_cancelled(self.follow(&changed, &annotations)).await;
    }

    async fn follow(&mut self, changed: &Notify, annotations: &[Annotation; 2]) {
        let (links, rules) = (LinkChanges::open(), LinkChanges::for_removals());
        if let Err(error) = &links {
            tracing::warn!("changes of interfaces are noticed late: {error}");
        }
        let mut table = TableCheck::new(rules::TABLE);
        loop {
            self.sync(annotations).await;
            if !self.written.rules.is_empty() {
                table.written();
            }
            let check_at = Instant::now() + CHECK_INTERVAL;
            // Network managers remove the routes and rules of others when they start.
            let mut rule_change = std::pin::pin!(next(rules.as_ref().ok()));
            loop {
                tokio::select! { biased;
                    () = changed.notified() => break,
                    () = &mut rule_change => break,
                    () = sleep_until(check_at) => break,
                    () = table.removed() => break self.written.rules.clear(),
                    () = next(links.as_ref().ok()) => if self.has_new_uplink().await { break },
                }
            }
        }
    }

    async fn has_new_uplink(&self) -> bool {
        let known = &self.written.uplink;
        !uplink::read(&self.own_addresses()).await.is_ok_and(|uplink| uplink == *known)
    }

    fn own_node(&self) -> Option<Arc<Node>> {
        self.nodes.get(&ObjectKey::new("", &self.options.node_name))
    }

    /// The addresses of this node, at most one of each family. Those of its options are newer than those
    /// of its Node object.
    fn own_addresses(&self) -> Vec<IpAddr> {
        let of_node = self.own_node().map(|node| routes::internal_addresses(&node));
        let all = [self.options.node_ips.clone(), of_node.unwrap_or_default()].concat();
        Family::ALL.into_iter().filter_map(|family| address(&all, family)).collect()
    }

    async fn sync(&mut self, annotations: &[Annotation; 2]) {
        let mut errors = Vec::new();
        let own = self.own_addresses();
        // Without an interface, everything stays as it is.
        match uplink::read(&own).await {
            Ok(uplink) if uplink.addresses.is_empty() => {
                self.mtu.send_if_modified(|mtu| mtu.is_none() && mtu.replace(0).is_none());
                errors.push(Error::NoInterface(own));
            }
            Ok(uplink) => self.apply(uplink, annotations, &mut errors).await,
            Err(error) => errors.push(Error::Uplink(error)),
        }
        let problems: BTreeSet<String> = errors.iter().map(|error| error_chain(error)).collect();
        for problem in problems.difference(&self.written.problems) {
            tracing::warn!("{problem}");
        }
        self.written.problems = problems;
        // Where most nodes need no tunnel, one that does is no reason to avoid all.
        let cuts_off = |error: &&Error| match error {
            Error::Wireguard(_) => true,
            Error::Vxlan(_) => self.options.mode == Mode::Vxlan,
            _ => false,
        };
        let problem = errors.iter().find(cuts_off).map(|error| error_chain(error));
        if let Some(node) = self.own_node() {
            let report = condition::report(&self.client, &node, problem.as_deref());
            // It is tried again at the next check.
            let _ = timeout(REPORT_MAX, report).await;
        }
    }

    async fn apply(
        &mut self,
        uplink: Uplink,
        [networks, key]: &[Annotation; 2],
        errors: &mut Vec<Error>,
    ) {
        let Options { mode, node_name, cluster_cidrs, .. } = &self.options;
        let mode = *mode;
        let mut peers: Vec<Peer> =
            self.nodes.list().iter().map(|node| Peer::from_node(node)).collect();
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        let own = peers.iter().find(|peer| peer.name == *node_name).cloned();
        let ranges = own.as_ref().map(|own| own.ranges.clone()).unwrap_or_default();
        let local = Local { name: node_name.clone(), uplink, ranges };
        if mode == Mode::VxlanCrossSubnet {
            let text: Vec<String> = local.uplink.networks.iter().map(IpNet::to_string).collect();
            networks.set(if text.is_empty() { NO_NETWORKS.to_owned() } else { text.join(",") });
            if own.as_ref().is_some_and(|own| own.networks.is_none()) {
                networks.restore();
            }
        }
        let mut plan = plan::plan(mode, cluster_cidrs, &local, &peers);
        self.mtu.send_if_modified(|mtu| {
            let new = Some(plan.mtu.unwrap_or(0));
            std::mem::replace(mtu, new) != new
        });
        if mode == Mode::Wireguard {
            let is_published = own.is_some_and(|own| own.key.is_some());
            if let Err(error) = self.wireguard(&plan, key, is_published).await {
                errors.push(Error::Wireguard(error));
                let has_worked = self.written.has_wireguard;
                if !(has_worked && local.uplink.tunnels.contains(&Device::Wireguard)) {
                    plan.routes = plan.routes.without(Device::Wireguard);
                }
            }
        }
        for device in [Device::Vxlan4, Device::Vxlan6] {
            if let Err(error) = self.vxlan(device, &local, &plan).await {
                errors.push(Error::Vxlan(error));
                // A tunnel that works does not stop because one of its entries could not be written.
                if !local.uplink.tunnels.contains(&device) {
                    plan.routes = plan.routes.without(device);
                }
            }
        }
        if let Err(error) = routes::apply(&plan.routes, self.options.may_roll_back).await {
            errors.push(Error::Routes(error));
        }
        self.write_rules(&local, &peers, &plan, errors).await;
        self.remove_unused(&local.uplink.tunnels, &plan).await;
        self.written.uplink = local.uplink;
    }

    async fn wireguard(
        &mut self,
        plan: &Plan,
        annotation: &Annotation,
        is_published: bool,
    ) -> Result<(), wireguard::Error> {
        let keys = wireguard::keys(&self.options.wireguard_key)?;
        let remotes = plan.tunnels.get(&Device::Wireguard).map_or(&[][..], Vec::as_slice);
        wireguard::apply(&keys, plan.mtu, remotes).await?;
        self.written.has_wireguard = true;
        let accepted = tunnel::accept_other_ways(Device::Wireguard, &plan.routes.pods).await;
        accepted.map_err(wireguard::Error::Configure)?;
        // Others use the key only once this node can receive their packets.
        annotation.set(keys.public);
        if !is_published {
            annotation.restore();
        }
        Ok(())
    }

    async fn vxlan(
        &self,
        device: Device,
        local: &Local,
        plan: &Plan,
    ) -> Result<(), kontiki_netlink::Error> {
        let Some(remotes) = plan.tunnels.get(&device) else { return Ok(()) };
        let family = if device == Device::Vxlan4 { Family::V4 } else { Family::V6 };
        let Some(own) = address(&local.uplink.addresses, family) else { return Ok(()) };
        vxlan::apply(device, &local.name, own, plan.mtu, remotes).await?;
        tunnel::accept_other_ways(device, &local.ranges).await
    }

    async fn write_rules(
        &mut self,
        local: &Local,
        peers: &[Peer],
        plan: &Plan,
        errors: &mut Vec<Error>,
    ) {
        let nodes = peers.iter().flat_map(|peer| peer.addresses.iter().copied()).collect();
        let tunnels: Vec<Device> = plan.tunnels.keys().copied().collect();
        let hops = plan.routes.hops.keys().filter(|(table, _)| *table == Table::Pods);
        let remote = hops.map(|(_, range)| range.addr()).collect();
        let rules = Rules {
            remote: &remote,
            pods: &self.options.cluster_cidrs,
            nodes: &nodes,
            own: &local.uplink.addresses,
            tunnels: &tunnels,
            is_encrypted: plan.routes.are_encrypted(),
        };
        let text = rules.text();
        if text == self.written.rules {
            return;
        }
        match command::run("nft", &["-f", "-"], &text).await {
            Ok(_) => self.written.rules = text,
            Err(error) => errors.push(Error::Rules(error)),
        }
    }

    /// Removes tunnels that an earlier plan or process has left.
    async fn remove_unused(&self, existing: &[Device], plan: &Plan) {
        let is_used = |device: &Device| {
            plan.tunnels.contains_key(device)
                || (*device == Device::Wireguard && self.options.mode == Mode::Wireguard)
        };
        for device in existing.iter().filter(|device| !is_used(device)) {
            if let Err(error) = tunnel::remove(*device).await {
                tracing::debug!("{}", error_chain(&error));
            }
        }
    }
}

async fn next(links: Option<&LinkChanges>) {
    match links {
        Some(links) => links.next().await,
        None => std::future::pending().await,
    }
}
