//! The tunnels that agents keep open to this server, by node.
//!
//! ```text
//! accept: an agent's upgrade request -> Tunnels, until it is lost
//! Dialer: address and Location -> Tunnels::routes -> the first route that connects
//! ```
//!
//! `docs/architecture/tunnels.md` has the reasons for what a node may receive.

mod accept;
mod routes;
mod tunnel;

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use kontiki_base::tasks::Tasks;
use kontiki_json::Value;
use parking_lot::RwLock;
use tokio::sync::watch;

pub(crate) use self::{
    accept::accept,
    routes::Route,
    tunnel::{Failure, Tunnel},
};
use crate::{cache::Caches, metrics};

/// Tunnels of one node: one, and the next one while certificates are renewed or after a connection
/// was lost unnoticed. More only if several addresses of servers lead here.
const PER_NODE_MAX: usize = 4;
/// Agents of other nodes that are tried if that of a pod's node is lost.
const OTHERS_MAX: usize = 2;

/// Where an address is. Names of nodes must come from what the node itself cannot choose: a pod's
/// `spec.nodeName`, or the name of the Node whose address it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Location {
    /// Not in the cluster: connected to from this machine only.
    #[default]
    External,
    /// On a node itself, such as its kubelet. Only its own agent connects to it.
    Node(String),
    /// In a pod.
    Pod { node: String },
}

impl Location {
    /// Where a pod is.
    pub(crate) fn for_pod(pod: &Value) -> Location {
        Location::Pod { node: pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned() }
    }
}

/// The tunnels of one server.
pub struct Tunnels {
    /// Whether this machine is a worker, which has routes to all pods.
    is_worker: bool,
    caches: Arc<Caches>,
    tasks: Tasks,
    by_node: RwLock<BTreeMap<String, Vec<Entry>>>,
    count: watch::Sender<usize>,
}

/// A tunnel, or the place for one that is being opened.
struct Entry {
    id: u64,
    tunnel: Option<Arc<Tunnel>>,
}

/// A slot in the list. It is free again when this is dropped.
struct Reservation {
    tunnels: Arc<Tunnels>,
    node: String,
    id: u64,
}

impl Tunnels {
    pub fn new(is_worker: bool, caches: Arc<Caches>, tasks: &Tasks) -> Tunnels {
        Tunnels {
            is_worker,
            caches,
            tasks: tasks.child(),
            by_node: RwLock::default(),
            count: watch::Sender::new(0),
        }
    }

    /// The number of open tunnels.
    pub fn count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    /// Whether a connection to a node's pods is likely to succeed now, for a choice between pods.
    pub fn reaches(&self, node: &str) -> bool {
        let answers = || self.for_node(node).is_some_and(|tunnel| tunnel.answers());
        self.is_worker || *self.count.borrow() == 0 || answers()
    }

    /// The ways to a location, in the order to try them.
    pub(crate) fn routes(&self, location: &Location) -> Vec<Route<Arc<Tunnel>>> {
        let agents = match location {
            Location::External => Vec::new(),
            Location::Node(node) => self.for_node(node).into_iter().collect(),
            Location::Pod { node } => {
                let (own, others) = (self.for_node(node), self.next_after(node));
                if own.as_ref().is_some_and(|own| own.answers()) {
                    own.into_iter().chain(others).collect()
                } else {
                    others.into_iter().chain(own).collect()
                }
            }
        };
        routes::in_order(self.is_worker, agents)
    }

    /// The latest tunnel of a node, preferably one that answers.
    fn for_node(&self, node: &str) -> Option<Arc<Tunnel>> {
        let by_node = self.by_node.read();
        let latest_first = by_node.get(node)?.iter().rev();
        let open: Vec<&Arc<Tunnel>> =
            latest_first.filter_map(|entry| entry.tunnel.as_ref()).collect();
        let chosen = open.iter().find(|tunnel| tunnel.answers()).or(open.first())?;
        Some((*chosen).clone())
    }

    /// Agents of the next nodes by name that answer. Deleted nodes are left out: their certificates
    /// may still be valid.
    fn next_after(&self, node: &str) -> Vec<Arc<Tunnel>> {
        let by_node = self.by_node.read();
        let after = by_node.range::<str, _>((Excluded(node), Unbounded));
        let before = by_node.range::<str, _>((Unbounded, Excluded(node)));
        let others = after.chain(before).filter_map(|(name, entries)| {
            let tunnel = entries.iter().rev().find_map(|entry| entry.tunnel.as_ref())?;
            let exists = || self.caches.get("", "nodes", "", name).is_some();
            (tunnel.answers() && exists()).then(|| tunnel.clone())
        });
        others.take(OTHERS_MAX).collect()
    }

    /// A slot for one more tunnel of a node; `None` if it has too many.
    fn reserve(self: &Arc<Self>, node: &str) -> Option<Reservation> {
        let mut by_node = self.by_node.write();
        let entries = by_node.entry(node.to_owned()).or_default();
        if entries.len() >= PER_NODE_MAX {
            return None;
        }
        let id = entries.last().map_or(0, |last| last.id + 1);
        entries.push(Entry { id, tunnel: None });
        Some(Reservation { tunnels: self.clone(), node: node.to_owned(), id })
    }

    fn publish_count(&self, by_node: &BTreeMap<String, Vec<Entry>>) {
        let open = by_node.values().flatten().filter(|entry| entry.tunnel.is_some()).count();
        metrics::TUNNELS.set(i64::try_from(open).unwrap_or(i64::MAX));
        self.count.send_replace(open);
    }
}

impl Reservation {
    fn fill(&self, tunnel: Tunnel) {
        let mut by_node = self.tunnels.by_node.write();
        let mut entries = by_node.get_mut(&self.node).into_iter().flatten();
        if let Some(entry) = entries.find(|entry| entry.id == self.id) {
            entry.tunnel = Some(Arc::new(tunnel));
        }
        self.tunnels.publish_count(&by_node);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut by_node = self.tunnels.by_node.write();
        if let Some(entries) = by_node.get_mut(&self.node) {
            entries.retain(|entry| entry.id != self.id);
            if entries.is_empty() {
                by_node.remove(&self.node);
            }
        }
        self.tunnels.publish_count(&by_node);
    }
}
