//! Keeps the node's tunnels, routes and rules as the plan has them.

mod apply;

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kontiki_api::pod_network::MODE_ANNOTATION;
use kontiki_base::{errors::error_chain, tasks::Tasks};
use kontiki_client::{Client, ObjectKey, Store};
use kontiki_heartbeat::Lag;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};

use super::{
    Mode, condition,
    link_changes::LinkChanges,
    mode,
    peer::{KEY_ANNOTATION, NETWORKS_ANNOTATION, Peer, address},
    probe::{self, Targets},
    rules,
    uplink::{self, Uplink},
    vxlan, wireguard,
};
use crate::{annotation::Annotation, command, nftables::TableCheck, plan::Family, routes};

/// How often everything is checked, because other programs may change it, and routes disappear when a
/// link goes down. It is kube-proxy's sync period.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a failed write of the table, which is too short to cost the node its addresses.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// How long the loop waits for a server when it reports a problem.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// Options of the pod network.
#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster's mode, unless the API overrides it.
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
    #[error(
        "network policies take all that has this node's address for the built-in Ingress, because \
         the node cannot set hop limits: run it outside of a user namespace"
    )]
    HopLimits(#[source] command::Error),
}

/// The pod network of a node.
pub struct Service {
    options: Options,
    client: Client,
    nodes: Store<Node>,
    mtu: watch::Sender<Option<u32>>,
    pub(crate) is_suspected: watch::Sender<bool>,
    /// How long the table could not be written.
    pub(crate) lag: Lag,
    written: Written,
    table: TableCheck,
    /// The ConfigMap with the mode, which exists if the mode was changed.
    settings: Store<ConfigMap>,
    /// The mode of the current pass.
    mode: Mode,
}

/// The tasks that get the results of a pass.
struct Outputs {
    networks: Annotation,
    key: Annotation,
    mode: Annotation,
    probes: watch::Sender<Targets>,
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
        let mode = options.mode;
        let settings = Store::default();
        Service {
            options,
            client,
            nodes,
            mtu,
            is_suspected: watch::Sender::new(false),
            lag: Lag::default(),
            written: Written::default(),
            table: TableCheck::new(rules::TABLE, "forward"),
            settings,
            mode,
        }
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
        let wake = changed.clone();
        self.settings.on_change(move |_| wake.notify_one());
        let annotation =
            |name| Annotation::new(self.client.clone(), &self.options.node_name, name, &tasks);
        let outputs = Outputs {
            networks: annotation(NETWORKS_ANNOTATION),
            key: annotation(KEY_ANNOTATION),
            mode: annotation(MODE_ANNOTATION),
            probes: probe::start(
                &self.client,
                &self.nodes,
                &self.options.node_name,
                self.is_suspected.clone(),
                &tasks,
            ),
        };
        let following = async {
            mode::follow(&self.settings, &self.client, &tasks).await;
            self.follow(&changed, &outputs).await;
        };
        tasks.shutdown().run_until_cancelled(following).await;
    }

    async fn follow(&mut self, changed: &Notify, outputs: &Outputs) {
        let links = LinkChanges::open();
        let rules = LinkChanges::for_removals();
        if let Err(error) = &links {
            tracing::warn!("changes of interfaces are noticed late: {error}");
        }
        loop {
            self.sync(outputs).await;
            let is_current = self.lag.elapsed().is_zero();
            let check_at =
                Instant::now() + if is_current { CHECK_INTERVAL } else { RETRY_INTERVAL };
            // Network managers delete other programs' routes and rules when they start.
            let mut rule_change = std::pin::pin!(next(rules.as_ref().ok()));
            loop {
                tokio::select! { biased;
                    () = self.table.changed() => break self.written.rules.clear(),
                    () = changed.notified() => break,
                    () = &mut rule_change => break,
                    () = sleep_until(check_at) => break,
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

    /// Returns this node's addresses, at most one per family. The options take precedence, because
    /// they are newer than the Node object.
    fn own_addresses(&self) -> Vec<IpAddr> {
        let of_node = self.own_node().map(|node| routes::internal_addresses(&node));
        let all = [self.options.node_ips.clone(), of_node.unwrap_or_default()].concat();
        Family::ALL.into_iter().filter_map(|family| address(&all, family)).collect()
    }

    async fn sync(&mut self, outputs: &Outputs) {
        let changed_to = mode::changed_to(&self.settings);
        let mode = changed_to.unwrap_or(self.options.mode);
        if std::mem::replace(&mut self.mode, mode) != mode {
            tracing::info!("the pod network is {mode}");
            self.written.has_wireguard = false;
        }
        let mut errors = Vec::new();
        let own = self.own_addresses();
        // Without an interface, everything stays as it is.
        match uplink::read(&own).await {
            Ok(uplink) if uplink.addresses.is_empty() => {
                self.mtu.send_if_modified(|mtu| mtu.is_none() && mtu.replace(0).is_none());
                errors.push(Error::NoInterface(own));
            }
            Ok(uplink) => self.apply(uplink, outputs, &mut errors).await,
            Err(error) => errors.push(Error::Uplink(error)),
        }
        if changed_to.is_some() {
            self.publish_mode(&outputs.mode, errors.is_empty());
        }
        let problems: BTreeSet<String> = errors.iter().map(|error| error_chain(error)).collect();
        for problem in problems.difference(&self.written.problems) {
            tracing::warn!("{problem}");
        }
        self.written.problems = problems;
        // A VXLAN error counts only if all traffic is tunnelled. Otherwise a single peer that needs
        // a tunnel would get all nodes marked as unusable.
        let cuts_off = |error: &&Error| match error {
            Error::Wireguard(_) => true,
            Error::Vxlan(_) => self.mode == Mode::Vxlan,
            _ => false,
        };
        let problem = errors.iter().find(cuts_off).map(|error| error_chain(error));
        if let Some(node) = self.own_node() {
            let report = condition::UNAVAILABLE.report(&self.client, &node, problem.as_deref());
            // It is tried again at the next check.
            let _ = timeout(REPORT_MAX, report).await;
        }
    }

    /// Tells `kontiki pod-network` whether this node has switched to the current mode.
    fn publish_mode(&self, annotation: &Annotation, is_set_up: bool) {
        annotation.set(if is_set_up { self.mode.to_string() } else { String::new() });
        let all = self.own_node().and_then(|node| node.metadata.annotations.clone());
        if is_set_up && !all.is_some_and(|all| all.contains_key(MODE_ANNOTATION)) {
            annotation.restore();
        }
    }
}

async fn next(links: Option<&LinkChanges>) {
    match links {
        Some(links) => links.next().await,
        None => std::future::pending().await,
    }
}
