//! Collects the nodes' confirmations for terminating pods. Pods and nodes are read from the watch
//! cache.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, taints};
use kontiki_apiserver::{ApiServer, cache::Caches};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::ClusterSize;
use kontiki_confirmation::{CHANNEL, Cluster, REPORT_CHANNEL, Server};
use kontiki_raft::Revision;
use parking_lot::Mutex;

/// How long the list of live nodes is cached, so that many requests share one list.
const LIST_AGE_MAX: Duration = Duration::from_millis(250);

/// Opens the channels on the tunnel of every agent.
pub fn serve(api: &ApiServer, tasks: &Tasks) {
    let server = Server::new(Cached { caches: api.caches(), nodes: Mutex::default() });
    let taking = server.clone();
    api.agents().serve(REPORT_CHANNEL, move |channel| taking.clone().take_reports(channel));
    let tasks = tasks.child_on_this_runtime();
    api.agents().serve(CHANNEL, move |channel| {
        // A request may list all Nodes, which must not hold up the thread of the tunnels.
        let end = tasks.shutdown().child_token();
        let serving = end.clone().run_until_cancelled_owned(server.clone().serve(channel));
        let task = tasks.spawn_infallible(TaskKind::logged("confirmations"), async move {
            serving.await;
        });
        let ends_with_tunnel = end.drop_guard();
        async move {
            let _ = task.await;
            drop(ends_with_tunnel);
        }
    });
}

struct Cached {
    caches: Arc<Caches>,
    nodes: Mutex<Nodes>,
}

#[derive(Default)]
struct Nodes {
    listed_at: Option<Instant>,
    /// The version of the Nodes' cache before the list was made.
    version: Option<u64>,
    live: Arc<[String]>,
    /// Whether each node was live at a revision, so that only changed Nodes are decoded.
    known: BTreeMap<String, (Revision, bool)>,
}

impl Cluster for Cached {
    fn pod_addresses(&self, node: &str, namespace: &str, name: &str) -> Option<Vec<IpAddr>> {
        let pod = self.caches.get("", "pods", namespace, name);
        let pod = pod.filter(|pod| pod.field("spec.nodeName") == Some(node))?.value();
        let addresses = pod["status"]["podIPs"].as_array().into_iter().flatten();
        Some(addresses.filter_map(|address| address["ip"].as_str()?.parse().ok()).collect())
    }

    fn live_nodes(&self) -> Arc<[String]> {
        let mut nodes = self.nodes.lock();
        let age_max = LIST_AGE_MAX.max(ClusterSize::batch_interval_for(nodes.live.len()) / 2);
        let version = Some(self.caches.builtin("", "nodes").cache.version());
        if version != nodes.version && nodes.listed_at.is_none_or(|at| at.elapsed() > age_max) {
            let mut known = BTreeMap::new();
            for node in self.caches.in_namespace("", "nodes", "") {
                let is_live = match nodes.known.get(node.name()) {
                    Some((revision, was_live)) if *revision == node.revision => *was_live,
                    _ => node.with_json(Node::decode).ok().is_none_or(|node| is_live(&node)),
                };
                known.insert(node.name().to_owned(), (node.revision, is_live));
            }
            let live = known.iter().filter(|(_, (_, is_live))| *is_live);
            let live = live.map(|(name, _)| name.clone()).collect();
            // An unchanged list keeps its `Arc`, so that each node's cached index into it stays
            // valid.
            let live = if live == nodes.live { nodes.live.clone() } else { live };
            *nodes = Nodes { listed_at: Some(Instant::now()), version, live, known };
        }
        nodes.live.clone()
    }
}

/// Returns whether a node's confirmation is needed. Heartbeats are ignored, because a node's rules
/// stay in use while its agent is restarting or is of an older release.
fn is_live(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status != "Unknown")
        && !taints::is_unreachable(node)
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn a_node_is_live_until_the_cluster_takes_it_for_lost() {
        for (ready, taint, expected) in [
            ("True", "node.kubernetes.io/unschedulable", true),
            ("False", "node.kubernetes.io/not-ready", true),
            ("True", "node.kubernetes.io/unreachable", false),
            ("Unknown", "other", false),
        ] {
            let node = json!({
                "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            assert_eq!(is_live(&Node::from_value(node).unwrap()), expected, "{ready} {taint}");
        }
    }
}
