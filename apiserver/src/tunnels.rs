//! The tunnels that agents keep open to this server, by node.
//!
//! ```text
//! accept: an agent's upgrade request -> Tunnels, until it is lost
//! Dialer: address and Location -> Tunnels::routes -> the first route that connects
//! ```
//!
//! `docs/dev/architecture/tunnels.md` explains the limits on what a node may receive.

mod accept;
mod routes;

use std::sync::Arc;

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_json::Value;
use kontiki_tunnel::server::Agents;
pub(crate) use kontiki_tunnel::server::{Failure, Tunnel};
use tokio::sync::watch;

pub use self::accept::refusal_status;
pub(crate) use self::{accept::accept, routes::Route};
use crate::{cache::Caches, metrics};

/// How many other nodes' agents are tried when the agent on a pod's node is unreachable.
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
    agents: Agents,
}

impl Tunnels {
    pub fn new(is_worker: bool, caches: Arc<Caches>, tasks: &Tasks) -> Tunnels {
        let agents = Agents::new(tasks);
        let mut count = agents.count();
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(TaskKind::vital("number of tunnels"), async move {
            while let Some(Ok(())) = shutdown.run_until_cancelled(count.changed()).await {
                metrics::TUNNELS.set(i64::try_from(*count.borrow()).unwrap_or(i64::MAX));
            }
        });
        Tunnels { is_worker, caches, agents }
    }

    pub fn agents(&self) -> &Agents {
        &self.agents
    }

    /// The number of open tunnels.
    pub fn count(&self) -> watch::Receiver<usize> {
        self.agents.count()
    }

    /// Whether a connection to a node's pods is likely to succeed now, for a choice between pods.
    pub fn reaches(&self, node: &str) -> bool {
        let answers = || self.agents.for_node(node).is_some_and(|tunnel| tunnel.answers());
        self.is_worker || *self.count().borrow() == 0 || answers()
    }

    /// The ways to a location, in the order to try them.
    pub(crate) fn routes(&self, location: &Location) -> Vec<Route<Arc<Tunnel>>> {
        let agents = match location {
            Location::External => Vec::new(),
            Location::Node(node) => self.agents.for_node(node).into_iter().collect(),
            Location::Pod { node } => {
                let own = self.agents.for_node(node);
                let others = self.next_after(node);
                if own.as_ref().is_some_and(|own| own.answers()) {
                    own.into_iter().chain(others).collect()
                } else {
                    others.into_iter().chain(own).collect()
                }
            }
        };
        routes::in_order(self.is_worker, agents)
    }

    /// Returns responsive agents of the nodes that follow `node` in name order. Deleted nodes are
    /// skipped, because their certificates may still be valid.
    fn next_after(&self, node: &str) -> Vec<Arc<Tunnel>> {
        let exists = |name: &str| self.caches.get("", "nodes", "", name).is_some();
        self.agents.next_after(node, OTHERS_MAX, exists)
    }
}
