//! The observed state, shared between informers, the kubelet and the loop that writes rules.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use kontiki_client::ObjectKey;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use super::{Cluster, PodInfo, cluster::SYSTEM_NAMESPACE};

/// How long a pod waits for its rules before its start fails.
const RULES_TIMEOUT: Duration = Duration::from_secs(10);
const NOT_WRITTEN: &str =
    "the rules of the pod's network policies are not written yet; the node's log says why";
/// The annotation that tells where a static pod is from.
const SOURCE: &str = "kubernetes.io/config.source";

/// A [`Cluster`] whose changes can be awaited.
#[derive(Debug)]
pub struct Observed {
    state: Mutex<State>,
    changed: Notify,
    written: watch::Sender<Written>,
}

#[derive(Debug)]
struct State {
    cluster: Cluster,
    /// Counts the changes.
    version: u64,
    /// Where pods reach the cluster's DNS server.
    dns: Vec<IpAddr>,
}

/// What the kernel has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// Whether there are policies is not known yet.
    Unknown,
    /// There are no policies, so pods are not restricted.
    Nothing,
    /// The rules for all changes up to a version.
    Rules(u64),
}

impl Observed {
    /// The state of a cluster for a node.
    pub fn new(node: &str) -> Observed {
        Observed {
            state: Mutex::new(State { cluster: Cluster::new(node), version: 0, dns: Vec::new() }),
            changed: Notify::new(),
            written: watch::Sender::new(Written::Unknown),
        }
    }

    /// Changes the state, and wakes the loop. Returns the version of the change.
    pub fn update(&self, change: impl FnOnce(&mut Cluster)) -> u64 {
        let version = {
            let mut state = self.state.lock();
            change(&mut state.cluster);
            state.version += 1;
            state.version
        };
        self.changed.notify_one();
        version
    }

    /// Sets the ranges of this node's pods. Nodes often report their status, but these rarely
    /// change.
    pub fn set_ranges(&self, ranges: Vec<IpNet>) {
        if self.with(|cluster, _| cluster.ranges() != ranges) {
            self.update(|cluster| cluster.set_ranges(ranges));
        }
    }

    /// Sets the addresses from which the built-in Ingress connects to pods.
    pub fn set_proxy(&self, addresses: BTreeSet<IpAddr>) {
        if self.with(|cluster, _| *cluster.proxy() != addresses) {
            self.update(|cluster| cluster.set_proxy(addresses));
        }
    }

    /// Sets the internal addresses of this node.
    pub fn set_node_addresses(&self, addresses: Vec<IpAddr>) {
        if self.with(|cluster, _| cluster.node_addresses() != addresses) {
            self.update(|cluster| cluster.set_node_addresses(addresses));
        }
    }

    /// Sets the addresses at which pods reach the cluster's DNS server.
    pub fn set_dns(&self, addresses: Vec<IpAddr>) {
        let is_new = {
            let mut state = self.state.lock();
            let is_new = state.dns != addresses;
            state.dns = addresses;
            is_new
        };
        if is_new {
            self.add_dns();
        }
    }

    /// Adds the DNS server to the pods.
    fn add_dns(&self) {
        let dns = Arc::new(PodInfo::dns_server(SYSTEM_NAMESPACE, &self.state.lock().dns));
        // The empty name cannot collide with a real pod.
        let key = ObjectKey::new(SYSTEM_NAMESPACE, "");
        self.update(|cluster| cluster.set_pod(&key, Some(&dns)));
    }

    /// Reads the state and its version.
    pub(super) fn with<T>(&self, read: impl FnOnce(&mut Cluster, u64) -> T) -> T {
        let mut state = self.state.lock();
        let version = state.version;
        read(&mut state.cluster, version)
    }

    /// Waits for a change since the last call.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Records what the kernel has.
    pub(super) fn set_written(&self, written: Written) {
        self.written.send_if_modified(|known| std::mem::replace(known, written) != written);
    }

    /// Writes the rules of a pod that is about to start with these addresses. The future completes
    /// when the kernel has the rules, or immediately if there are no policies. It fails on a
    /// timeout, because after a boot nothing would filter the pod's packets.
    pub fn prepare(
        self: &Arc<Self>,
        pod: &Pod,
        addresses: &[IpAddr],
    ) -> BoxFuture<'static, Result<(), &'static str>> {
        let observed = self.clone();
        let key = ObjectKey::from_object(pod);
        let addresses = addresses.to_vec();
        let source = pod.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE));
        let is_static = source.is_some_and(|source| source == "file");
        let pod = PodInfo::from_pod(pod);
        async move {
            let mut written = observed.written.subscribe();
            let wait = async {
                let change = observed.update(|cluster| cluster.assign(&key, &pod, &addresses));
                let is_done = |written: &Written| match written {
                    Written::Unknown => false,
                    // The first policy may just have arrived.
                    Written::Nothing => observed.with(|cluster, _| cluster.policies() == 0),
                    Written::Rules(version) => *version >= change,
                };
                // The sender lives as long as this future.
                let _ = written.wait_for(is_done).await;
            };
            match timeout(RULES_TIMEOUT, wait).await {
                Ok(()) => Ok(()),
                // Static pods must be able to start while no server runs. All other pods come from
                // a server.
                Err(_) if is_static && *observed.written.borrow() == Written::Unknown => Ok(()),
                Err(_) => Err(NOT_WRITTEN),
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pod_starts_only_with_its_rules() {
        for (written, source, starts) in [
            (Written::Nothing, "api", true),
            (Written::Rules(1), "api", true),
            (Written::Rules(0), "api", false),
            (Written::Rules(0), "file", false),
            (Written::Unknown, "api", false),
            (Written::Unknown, "file", true),
        ] {
            let observed = Arc::new(Observed::new("n1"));
            observed.set_written(written);
            let metadata = json!({"namespace": "a", "name": "b", "annotations": {SOURCE: source}});
            let pod = Pod::from_value(json!({"metadata": metadata})).unwrap();
            let prepared = observed.prepare(&pod, &[[10, 42, 0, 4].into()]).await;
            assert_eq!(prepared.is_ok(), starts, "{written:?} {source}");
        }
    }
}
