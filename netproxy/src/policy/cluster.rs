//! The pods, namespaces and policies of the cluster, and which addresses changes concern.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::Object;
use kontiki_client::ObjectKey;
use kontiki_feed::{SetChange, wire::SetId};

use super::{
    members::{Members, PeerSet},
    pod::{LabelText, PodInfo},
    proxy::Proxy,
    remote::Remote,
    rules::{self, Permission},
    spec::Policy,
};
use crate::plan::{Family, Protocol};

/// The namespace in which policies expect the cluster's DNS server and the built-in Ingress,
/// although neither is a pod.
pub(super) const SYSTEM_NAMESPACE: &str = "kube-system";

/// The direction of a connection, seen from a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Direction {
    /// To the pod.
    Ingress,
    /// From the pod.
    Egress,
}

impl Direction {
    pub const ALL: [Direction; 2] = [Direction::Ingress, Direction::Egress];
}

/// An element of a set: an address, or one with a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Element {
    /// The address of a pod.
    pub address: IpAddr,
    /// A port of the pod.
    pub port: Option<(Protocol, u16)>,
}

/// What a local pod may do; `None` where nothing restricts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPod {
    pub ingress: Option<Vec<Permission>>,
    pub egress: Option<Vec<Permission>>,
    /// The part of `ingress` that is for this node's own proxy.
    pub proxy: Option<Vec<Permission>>,
}

/// The observed state.
#[derive(Debug, Default)]
pub struct Cluster {
    node: String,
    ranges: Vec<IpNet>,
    namespaces: BTreeMap<String, Namespace>,
    /// The pods by address. If several pods have an address, it belongs to the last one that got
    /// it.
    owners: HashMap<IpAddr, Vec<Arc<PodInfo>>>,
    /// The addresses of this node's pods from the kubelet, which knows them before the API does.
    assigned: HashMap<ObjectKey, Vec<IpAddr>>,
    /// The addresses from which the built-in Ingress of any node connects to pods.
    proxy: BTreeSet<IpAddr>,
    /// Those of them that are this node's.
    node_addresses: Vec<IpAddr>,
    remote: Remote,
    /// Whether `remote` knows which sets the current pods and policies need.
    has_needs: bool,
    pending: Pending,
}

#[derive(Debug, Default)]
struct Namespace {
    /// `None` until its object is known.
    labels: Option<LabelText>,
    pods: BTreeMap<String, Arc<PodInfo>>,
    policies: BTreeMap<String, Policy>,
}

impl Namespace {
    fn is_empty(&self) -> bool {
        self.labels.is_none() && self.pods.is_empty() && self.policies.is_empty()
    }
}

/// What has changed since the last transaction.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// Addresses that may have entered or left sets.
    pub members: BTreeSet<IpAddr>,
    /// Addresses of local pods whose rules may have changed.
    pub local: BTreeSet<IpAddr>,
    /// Whether the node's pod ranges have changed.
    pub ranges: bool,
}

impl Cluster {
    /// The state of a cluster for a node.
    pub fn new(node: &str) -> Cluster {
        Cluster { node: node.to_owned(), ..Cluster::default() }
    }

    /// Sets the ranges from which this node's pods get their addresses.
    pub fn set_ranges(&mut self, ranges: Vec<IpNet>) {
        self.pending.ranges |= self.ranges != ranges;
        self.ranges = ranges;
    }

    pub(super) fn proxy(&self) -> &BTreeSet<IpAddr> {
        &self.proxy
    }

    /// Sets the addresses from which the built-in Ingress connects to pods.
    pub fn set_proxy(&mut self, addresses: BTreeSet<IpAddr>) {
        self.pending.members.extend(self.proxy.symmetric_difference(&addresses));
        self.proxy = addresses;
    }

    pub(super) fn node_addresses(&self) -> &[IpAddr] {
        &self.node_addresses
    }

    /// Sets the internal addresses of this node, by which an `ipBlock` admits its proxy.
    pub fn set_node_addresses(&mut self, addresses: Vec<IpAddr>) {
        self.node_addresses = addresses;
        self.pending.local.extend(self.local_addresses());
    }

    /// Sets the addresses of a local pod that is about to start.
    pub fn assign(&mut self, key: &ObjectKey, pod: &PodInfo, addresses: &[IpAddr]) {
        self.assigned.insert(key.clone(), addresses.to_vec());
        let mut pod = pod.with_addresses(addresses);
        pod.node = self.node.as_str().into();
        self.set_pod(key, Some(&Arc::new(pod)));
    }

    /// Adds, updates or removes a pod.
    pub fn set_pod(&mut self, key: &ObjectKey, new: Option<&Arc<PodInfo>>) {
        let is_here = new.is_some_and(|pod| pod.has_network && *pod.node == *self.node);
        if !is_here {
            self.assigned.remove(key);
        }
        let assigned = self.assigned.get(key);
        let known = new.zip(assigned).filter(|(pod, assigned)| *pod.addresses != ***assigned);
        let known = known.map(|(pod, addresses)| Arc::new(pod.with_addresses(addresses)));
        self.replace_pod(key, known.as_ref().or(new));
    }

    fn replace_pod(&mut self, key: &ObjectKey, new: Option<&Arc<PodInfo>>) {
        let namespace = self.namespaces.entry(key.namespace.clone()).or_default();
        let old = match new {
            Some(pod) => namespace.pods.insert(key.name.clone(), pod.clone()),
            None => namespace.pods.remove(&key.name),
        };
        let is_same = match (&old, new) {
            (Some(old), Some(new)) => old.is_like(new),
            (old, new) => old.is_none() && new.is_none(),
        };
        self.tidy(&key.namespace);
        self.replace_owner(old.as_ref(), new);
        if is_same {
            return;
        }
        for pod in old.iter().chain(new) {
            self.pending.members.extend(&pod.addresses);
            if *pod.node == *self.node {
                self.pending.local.extend(&pod.addresses);
                self.has_needs = false;
            }
        }
    }

    fn replace_owner(&mut self, old: Option<&Arc<PodInfo>>, new: Option<&Arc<PodInfo>>) {
        for address in old.iter().flat_map(|pod| &pod.addresses) {
            let Some(pods) = self.owners.get_mut(address) else { continue };
            let place = pods.iter().position(|pod| old.is_some_and(|old| Arc::ptr_eq(old, pod)));
            match (place, new.filter(|new| new.addresses.contains(address))) {
                (Some(place), Some(new)) => pods[place] = new.clone(),
                (Some(place), None) => drop(pods.remove(place)),
                (None, _) => {}
            }
            if pods.is_empty() {
                self.owners.remove(address);
            }
        }
        let Some(new) = new else { return };
        let had = |address: &IpAddr| old.is_some_and(|old| old.addresses.contains(address));
        for address in new.addresses.iter().filter(|address| !had(address)) {
            self.owners.entry(*address).or_default().push(new.clone());
        }
    }

    /// Adds, updates or removes a namespace.
    pub fn set_namespace(&mut self, name: &str, labels: Option<&BTreeMap<String, String>>) {
        let labels = labels.map(LabelText::new);
        let namespace = self.namespaces.entry(name.to_owned()).or_default();
        if namespace.labels != labels {
            namespace.labels = labels;
            let addresses = namespace.pods.values().flat_map(|pod| &pod.addresses);
            self.pending.members.extend(addresses);
            if name == SYSTEM_NAMESPACE {
                self.pending.members.extend(&self.proxy);
                self.pending.local.extend(self.local_addresses());
            }
        }
        self.tidy(name);
    }

    /// Adds, updates or removes a policy.
    pub fn set_policy(&mut self, key: &ObjectKey, new: Option<&NetworkPolicy>) {
        let namespace = self.namespaces.entry(key.namespace.clone()).or_default();
        let new = new.map(Policy::new);
        if namespace.policies.get(&key.name) != new.as_ref() {
            match new {
                Some(policy) => namespace.policies.insert(key.name.clone(), policy),
                None => namespace.policies.remove(&key.name),
            };
            let local = namespace.pods.values().filter(|pod| *pod.node == *self.node);
            self.pending.local.extend(local.flat_map(|pod| &pod.addresses));
            self.has_needs = false;
        }
        self.tidy(&key.namespace);
    }

    fn tidy(&mut self, namespace: &str) {
        if self.namespaces.get(namespace).is_some_and(Namespace::is_empty) {
            self.namespaces.remove(namespace);
        }
    }

    pub fn policies(&self) -> usize {
        self.namespaces.values().map(|namespace| namespace.policies.len()).sum()
    }

    /// Returns the sets that the rules of this node's pods reference, including pods that have no
    /// address yet.
    pub(super) fn sets(&mut self) -> &Remote {
        if !std::mem::replace(&mut self.has_needs, true) {
            self.remote.need(
                self.namespaces
                    .values()
                    .map(|namespace| {
                        let local = namespace.pods.values().filter(|pod| *pod.node == *self.node);
                        local
                            .flat_map(|pod| rules::sets(pod, &namespace.policies.values()))
                            .collect()
                    })
                    .collect(),
            );
        }
        &self.remote
    }

    pub(super) fn change_set(&mut self, id: SetId, change: SetChange) {
        self.pending.members.extend(self.remote.apply(id, change));
    }

    pub(super) fn is_local(&self, pod: &PodInfo) -> bool {
        *pod.node == *self.node
    }

    /// The changes since the last call.
    pub fn take_pending(&mut self) -> Pending {
        std::mem::take(&mut self.pending)
    }

    /// The ranges of this node's pods.
    pub fn ranges(&self) -> &[IpNet] {
        &self.ranges
    }

    /// The addresses of all local pods.
    pub fn local_addresses(&self) -> BTreeSet<IpAddr> {
        let pods = self.namespaces.values().flat_map(|namespace| namespace.pods.values());
        let local = pods.filter(|pod| *pod.node == *self.node);
        local.flat_map(|pod| pod.addresses.iter().copied()).collect()
    }

    fn owner(&self, address: IpAddr) -> Option<&Arc<PodInfo>> {
        self.owners.get(&address)?.last()
    }

    /// What the local pod with an address may do; `None` if there is no such pod.
    pub fn local_pod(&self, address: IpAddr) -> Option<LocalPod> {
        let pods = self.owners.get(&address)?.iter().rev();
        let pod = pods.into_iter().find(|pod| *pod.node == *self.node)?;
        let policies = || self.namespaces.get(pod.namespace()).into_iter();
        let policies = || policies().flat_map(|namespace| namespace.policies.values());
        let permissions = |direction| rules::permissions(pod, policies(), direction);
        let ingress = permissions(Direction::Ingress);
        let family = Family::from_address(address);
        let proxy = ingress.as_ref().and_then(|all| self.own_proxy().permissions(all, family));
        Some(LocalPod { ingress, egress: permissions(Direction::Egress), proxy })
    }

    /// The elements of a set that have an address.
    pub fn elements_at(&self, members: &Members, address: IpAddr) -> Vec<Element> {
        let Some(set) = members.set() else { return Vec::new() };
        let found = match self.owner(address) {
            _ if members.are_proxies => {
                let is_proxy =
                    self.proxy.contains(&address) && self.own_proxy().is_selected_by(&set);
                if is_proxy { set.elements(address, &[]) } else { Vec::new() }
            }
            Some(pod) if self.selects(&set, pod) => set.elements(address, &pod.ports),
            // The feed is not used for this node's own range, because the node learns about its
            // pods' addresses before the servers do.
            None if !self.ranges.iter().any(|range| range.contains(&address)) => {
                self.remote.elements_at(&set, address)
            }
            _ => Vec::new(),
        };
        let protocol = members.port.as_ref().map(|(protocol, _)| *protocol);
        found
            .into_iter()
            .filter(|element| members.contains(element))
            .map(|(address, port)| Element { address, port: protocol.zip(port.map(|port| port.1)) })
            .collect()
    }

    pub fn elements(&self, members: &Members, family: Family) -> BTreeSet<Element> {
        let Some(set) = members.set() else { return BTreeSet::new() };
        let namespaces = self
            .namespaces
            .iter()
            .filter(|(name, namespace)| set.selects_namespace(name, namespace.labels.as_ref()));
        let pods = namespaces.flat_map(|(_, namespace)| namespace.pods.values());
        let addresses =
            pods.flat_map(|pod| pod.addresses.iter().copied()).chain(self.remote.addresses(&set));
        let addresses = addresses.chain(self.proxy.iter().copied());
        let addresses = addresses.filter(|address| Family::from_address(*address) == family);
        addresses.flat_map(|address| self.elements_at(members, address)).collect()
    }

    fn own_proxy(&self) -> Proxy<'_> {
        let namespace_labels =
            self.namespaces.get(SYSTEM_NAMESPACE).and_then(|namespace| namespace.labels.as_ref());
        Proxy { addresses: &self.node_addresses, namespace_labels }
    }

    fn selects(&self, members: &PeerSet, pod: &PodInfo) -> bool {
        let labels =
            self.namespaces.get(pod.namespace()).and_then(|namespace| namespace.labels.as_ref());
        members.selects_namespace(pod.namespace(), labels) && members.selects_pod(&pod.labels)
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::selector::Selector;

    use super::*;
    use crate::policy::spec::{Namespaces, Peers};

    #[test]
    fn only_a_selector_with_its_label_admits_the_proxy() {
        let mut cluster = Cluster::new("n1");
        let address = IpAddr::from([192, 0, 2, 2]);
        cluster.set_proxy([address].into());
        cluster.take_pending();
        let labels = [("name".to_owned(), SYSTEM_NAMESPACE.to_owned())];
        cluster.set_namespace(SYSTEM_NAMESPACE, Some(&labels.into()));
        assert_eq!(cluster.take_pending().members, [address].into());
        for (namespaces, pods, count) in [
            ("name=kube-system", "k8s-app=kontiki-ingress", 1),
            ("", "k8s-app in (kontiki-ingress, traefik)", 1),
            ("name=shop", "k8s-app=kontiki-ingress", 0),
            ("", "", 0),
            ("", "k8s-app", 0),
            ("", "k8s-app!=kube-dns", 0),
        ] {
            let [spaces, selector] = [namespaces, pods].map(|text| Selector::parse(text).unwrap());
            let peers = Arc::new(Peers::Pods(Namespaces::Matching(spaces), selector));
            let mut holding = Members::of(&peers);
            holding.retain(|members| !cluster.elements(members, Family::V4).is_empty());
            assert_eq!(holding.len(), count, "{namespaces}; {pods}");
            assert!(holding.iter().all(|members| members.are_proxies), "{namespaces}; {pods}");
        }
    }
}
