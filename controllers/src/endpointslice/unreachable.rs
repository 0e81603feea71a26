//! Removes the pods of unreachable nodes from a Service, unless they are its last endpoints.
//!
//! The pods' own status is left to their kubelet: a pod may be the last endpoint of one Service and
//! not of another, and nothing has to be restored when the node returns.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Service;
use kontiki_api::{Object, taints::is_unreachable};

use super::{endpoint, ports, selected, wake_by_node};
use crate::{
    cluster_cache::{CachedPod, Change, ClusterCache, Key},
    controller::Keys,
    pods,
};

/// Adds the Services with pods on a node that has become unreachable, or has returned.
pub(crate) fn wake(cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
    let Change::Node(delta) = change else { return };
    if delta.old.is_none_or(is_unreachable) == delta.new.is_none_or(is_unreachable) {
        return;
    }
    wake_by_node(cache, delta, keys);
}

/// Returns the names of the ready pods to exclude for an address family. A pod is excluded if its
/// node is lost and pods on healthy nodes serve all of its ports.
pub(crate) fn excluded<'a>(
    cache: &'a ClusterCache,
    service: &'a Service,
    pairs: &BTreeMap<String, String>,
    family: &str,
) -> BTreeSet<&'a str> {
    let ready = selected(cache, service, pairs)
        .into_iter()
        .filter(|pod| pods::is_ready(pod) && endpoint::address(pod, family).is_some());
    let (lost, mut others): (Vec<&CachedPod>, Vec<&CachedPod>) =
        ready.partition(|pod| is_lost(cache, pod));
    others.retain(|pod| pods::is_active(pod));
    if lost.is_empty() || others.is_empty() {
        return BTreeSet::new();
    }
    let port_names = |pod: &CachedPod| -> BTreeSet<Option<String>> {
        ports::resolve(service, pod).into_iter().map(|port| port.name).collect()
    };
    let served: BTreeSet<Option<String>> = others.into_iter().flat_map(port_names).collect();
    lost.into_iter().filter(|pod| port_names(pod).is_subset(&served)).map(Object::name).collect()
}

pub(super) fn is_lost(cache: &ClusterCache, pod: &CachedPod) -> bool {
    let Some(name) = pod.bound_node() else { return false };
    // A missing Node counts as lost, so that deleting a lost Node does not put its pods back into
    // the endpoints.
    cache.nodes.get(&Key::new("", name)).is_none_or(|node| is_unreachable(node))
}

#[cfg(test)]
mod tests {
    use crate::{
        cluster_cache::Kind,
        endpoints, endpointslice,
        testing::{Fake, context, key},
    };

    #[test]
    fn pod_of_a_lost_node_serves_only_as_the_last_one() {
        let rows = [
            ("node=n2 ip=10.42.0.2 ports=web:81 ready", false),
            ("node=n2 ip=10.42.0.2 ports=web:81", true),
            ("node=n2 ip=10.42.0.2 ports=web:81 ready deleting", true),
            ("node=n1 ip=10.42.0.2 ports=web:81 ready", true),
            ("node=n2 ip=fd42::2 ports=web:81 ready", true),
            ("node=n2 ip=10.42.0.2 ready", true),
        ];
        for (other, serves) in rows {
            let mut fake = Fake::new(&format!(
                "node n1 ready taints=node.kubernetes.io/unreachable:NoSchedule
                node n2 ready
                service web selector=app:web ports=http:80:web
                pod a owner=web-a node=n1 ip=10.42.0.1 ports=web:80 ready
                pod b owner=web-a {other}"
            ));
            fake.apply(endpointslice::plan(&fake.cache, &key("web"), context()), |_| {});
            fake.apply(endpoints::plan(&fake.cache, &key("web")), |_| {});
            let slices = fake.list(Kind::EndpointSlice);
            let mut firsts = slices.iter().map(|slice| &slice["endpoints"][0]);
            let lost = firsts.find(|endpoint| endpoint["targetRef"]["name"] == "a").unwrap();
            assert_eq!(lost["conditions"]["ready"], serves, "{other}");
            assert_eq!(lost["conditions"]["serving"], serves, "{other}");
            let subset = &fake.get(Kind::Endpoints, &key("web")).unwrap()["subsets"][0];
            assert_eq!(subset["addresses"][0]["ip"] == "10.42.0.1", serves, "{other}");
        }
    }
}
