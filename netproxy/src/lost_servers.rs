//! Ends the connections that lead through the Service `kubernetes` to a server whose machine is lost.
//!
//! A client of the API sends all its requests over one connection, and client-go takes 45 s to find
//! that dead. An operator would lose its lease meanwhile, and exit. Once the kernel has forgotten the
//! connection, its next packet goes to another server, whose reset makes the client connect again.
//!
//! A server that only leaves the Service keeps its connections, because it finishes their requests.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::core::v1::Node;
use kontiki_api::taints;
use kontiki_client::ObjectKey;
use kontiki_netlink::{
    Error, blocking,
    conntrack::{self, Connection},
};

use crate::{observed::State, plan::cluster_addresses, routes};

/// The servers to which pods may have connections.
#[derive(Debug, Default)]
pub(crate) struct KnownServers(BTreeSet<IpAddr>);

/// The connections to be ended.
#[derive(Debug, PartialEq, Eq)]
pub struct LostServers {
    /// The addresses of the Service.
    pub service: Vec<IpAddr>,
    pub servers: Vec<IpAddr>,
}

impl KnownServers {
    /// Returns the servers that have been lost since the last call. While the rules lag behind `state`,
    /// it returns `None`, because the next packet could be sent to the same server again.
    pub(crate) fn take_lost(&mut self, state: &State) -> Option<LostServers> {
        let key = ObjectKey::new("default", "kubernetes");
        if state.is_pending(&key) {
            return None;
        }
        let service = cluster_addresses(state.service(&key)?.spec.as_ref()?).collect();
        let slices = state.slices(&key);
        let endpoints = slices.iter().flat_map(|slice| &slice.endpoints);
        let listed: BTreeSet<IpAddr> = endpoints.map(|endpoint| endpoint.address).collect();
        self.0.extend(&listed);
        if self.0.len() == listed.len() {
            return None;
        }
        let lost_nodes = state.nodes().filter(|node| is_lost(node));
        let servers: Vec<IpAddr> = lost_nodes
            .flat_map(|node| routes::internal_addresses(node))
            .filter(|address| !listed.contains(address) && self.0.remove(address))
            .collect();
        (!servers.is_empty()).then_some(LostServers { service, servers })
    }
}

/// The taint of an expired Lease says nothing about a server, which may now run without an agent.
fn is_lost(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    taints::is_unreachable(node)
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status != "Unknown")
}

impl LostServers {
    /// Makes the kernel forget the connections.
    pub async fn disconnect(self) -> Result<(), Error> {
        blocking(move || conntrack::delete(|connection| self.is_reached_by(connection))).await
    }

    fn is_reached_by(&self, connection: &Connection) -> bool {
        self.service.contains(&connection.original.destination.ip())
            && self.servers.contains(&connection.reply.source.ip())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Service;
    use kontiki_api::Object;
    use kontiki_feed::EndpointSlice;
    use kontiki_json::json;

    use super::*;
    use crate::observed::Observed;

    /// Returns a cluster in which the server 10.99.0.12 is listed or not, and has a Node.
    fn cluster(is_listed: bool, is_tainted: bool, ready: &str) -> Observed {
        let observed = Observed::default();
        let service = Service::from_value(json!({"spec": {"clusterIP": "10.43.0.1"}})).unwrap();
        observed.set_service(&ObjectKey::new("default", "kubernetes"), Some(&Arc::new(service)));
        let address = if is_listed { "10.99.0.12" } else { "10.99.0.11" };
        let labels = json!({"kubernetes.io/service-name": "kubernetes"});
        let slice = EndpointSlice::from_value(json!({
            "metadata": {"namespace": "default", "name": "kubernetes", "labels": labels},
            "addressType": "IPv4", "endpoints": [{"addresses": [address]}],
        }));
        observed.set_slice(None, Some(&Arc::new(slice.unwrap())));
        let key = if is_tainted { taints::UNREACHABLE } else { "other" };
        let node = Node::from_value(json!({
            "spec": {"taints": [{"key": key, "effect": "NoSchedule"}]},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "10.99.0.12"}],
                "conditions": [{"type": "Ready", "status": ready}],
            },
        }));
        observed.set_node("s2", Some(Arc::new(node.unwrap())));
        observed
    }

    #[test]
    fn server_is_lost_once_when_it_is_unreachable_and_has_left_the_service() {
        let mut known = KnownServers::default();
        for (step, is_listed, is_tainted, ready, is_lost) in [
            ("a worker is lost", false, true, "True", false),
            ("it is a server", true, false, "True", false),
            ("it stops", false, false, "True", false),
            ("its Lease expires", false, true, "Unknown", false),
            ("it is tainted before it leaves", true, true, "True", false),
            ("it leaves", false, true, "True", true),
            ("something else changes", false, true, "True", false),
            ("it returns", true, false, "True", false),
            ("it is lost again", false, true, "True", true),
        ] {
            let expected = is_lost.then(|| LostServers {
                service: vec![[10, 43, 0, 1].into()],
                servers: vec![[10, 99, 0, 12].into()],
            });
            let observed = cluster(is_listed, is_tainted, ready);
            assert_eq!(known.take_lost(&observed.read()), None, "{step}, before the rules");
            observed.take_pending();
            assert_eq!(known.take_lost(&observed.read()), expected, "{step}");
        }
    }
}
