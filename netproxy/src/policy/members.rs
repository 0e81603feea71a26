//! The peers that a rule allows. Nodes and servers both use this module to decide which pods are
//! peers.

use std::{collections::HashSet, net::IpAddr, sync::Arc};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::selector::Selector;
use kontiki_feed::wire::{Element, SetId};

use super::{
    pod::{LabelText, NamedPort},
    spec::{Namespaces, Peers, Policy, Port},
};
use crate::plan::Protocol;

/// Describes the elements of a set in the kernel.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    pub peers: Arc<Peers>,
    /// A named port. If it is set, each peer is paired with its own number for that name.
    pub port: Option<(Protocol, String)>,
    /// Whether the set has the proxies among the peers instead of the pods. They are kept apart,
    /// because a node's address alone does not show that its proxy is connecting.
    pub are_proxies: bool,
}

impl Members {
    /// Returns the sets that together hold the peers: one, and another if they name the proxy.
    pub(super) fn of(peers: &Arc<Peers>) -> Vec<Members> {
        let members = Members { peers: peers.clone(), port: None, are_proxies: false };
        let names_proxy = members.set().is_some_and(|set| set.names_proxy());
        let proxies = names_proxy.then(|| Members { are_proxies: true, ..members.clone() });
        std::iter::once(members).chain(proxies).collect()
    }

    /// Returns the feed's set that supplies the elements. Returns `None` if the peers are address
    /// ranges or everyone and no port is named, because the elements then depend on no pod.
    pub(super) fn set(&self) -> Option<PeerSet> {
        match &*self.peers {
            Peers::Pods(..) => Some(PeerSet {
                peers: self.peers.clone(),
                ports: if self.port.is_some() { Ports::All } else { Ports::None },
            }),
            Peers::Everyone | Peers::Addresses(_) => {
                let (protocol, name) = self.port.as_ref()?;
                Some(PeerSet::with_port(*protocol, name))
            }
        }
    }

    /// Returns whether an element of the feed's set belongs to this kernel set.
    pub(super) fn contains(&self, (address, port): &Element) -> bool {
        if let Peers::Addresses(ranges) = &*self.peers
            && !ranges.iter().any(|range| range.contains(*address))
        {
            return false;
        }
        let wanted = self.port.as_ref().map(|(protocol, name)| port_name(*protocol, name));
        port.as_ref().map(|port| &port.0) == wanted.as_ref()
    }
}

/// A set in the feed. A rule has one set per selector or named port rather than per combination, so
/// that the servers' work is proportional to the policy's size.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerSet {
    peers: Arc<Peers>,
    ports: Ports,
}

/// The named ports that come with the addresses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Ports {
    None,
    All,
    One(String),
}

fn port_name(protocol: Protocol, name: &str) -> String {
    format!("{} {name}", protocol.name())
}

impl PeerSet {
    fn with_port(protocol: Protocol, name: &str) -> PeerSet {
        PeerSet { peers: Arc::new(Peers::Everyone), ports: Ports::One(port_name(protocol, name)) }
    }

    /// Returns the sets that any node may need for a policy.
    pub fn needed_by(policy: &NetworkPolicy) -> HashSet<PeerSet> {
        let Policy { ingress, egress, .. } = Policy::new(policy);
        let mut sets = HashSet::new();
        let ingress = ingress.iter().flatten().map(|rule| (rule, None));
        // Named ports in ingress rules need no set, because they refer to the node's own pod.
        for (rule, ports) in
            ingress.chain(egress.iter().flatten().map(|rule| (rule, rule.ports.as_ref())))
        {
            let named = Vec::from_iter(ports.into_iter().flatten().filter_map(|port| match port {
                Port::Named(protocol, name) => Some(PeerSet::with_port(*protocol, name)),
                Port::Numbers(_) => None,
            }));
            for peers in &rule.peers {
                let with = |ports| PeerSet { peers: peers.clone(), ports };
                match **peers {
                    Peers::Pods(..) if named.is_empty() => sets.extend([with(Ports::None)]),
                    Peers::Pods(..) => sets.extend([Ports::None, Ports::All].map(with)),
                    Peers::Everyone | Peers::Addresses(_) => sets.extend(named.clone()),
                }
            }
        }
        sets
    }

    pub fn id(&self) -> SetId {
        SetId::new(&self.description())
    }

    /// Returns the set's canonical description, on which nodes and servers of different releases
    /// must agree.
    fn description(&self) -> String {
        let text = |selector: &Selector| match selector {
            Selector::Nothing => "!".to_owned(),
            selector => selector.to_string(),
        };
        let peers = match &*self.peers {
            Peers::Pods(Namespaces::Own(name), pods) => format!("namespace {name};{}", text(pods)),
            Peers::Pods(Namespaces::Matching(namespaces), pods) => {
                format!("namespaces {};{}", text(namespaces), text(pods))
            }
            Peers::Everyone | Peers::Addresses(_) => "all".to_owned(),
        };
        match &self.ports {
            Ports::None => peers,
            Ports::All => format!("{peers};*"),
            Ports::One(name) => format!("{peers};{name}"),
        }
    }

    /// Returns whether the set can contain pods of a namespace. `labels` is `None` while the
    /// Namespace object is unknown.
    pub fn selects_namespace(&self, name: &str, labels: Option<&LabelText>) -> bool {
        match &*self.peers {
            Peers::Pods(Namespaces::Own(own), _) => own == name,
            Peers::Pods(Namespaces::Matching(selector), _) => {
                labels.is_some_and(|labels| selector.matches(labels))
            }
            Peers::Everyone | Peers::Addresses(_) => true,
        }
    }

    pub fn selects_pod(&self, labels: &LabelText) -> bool {
        match &*self.peers {
            Peers::Pods(_, selector) => selector.matches(labels),
            Peers::Everyone | Peers::Addresses(_) => true,
        }
    }

    /// Returns whether the selector names the built-in Ingress by its label. A selector for all
    /// pods must not admit the nodes.
    pub(super) fn names_proxy(&self) -> bool {
        let Peers::Pods(_, selector) = &*self.peers else { return false };
        let has = |labels: &[(&str, &str)]| selector.matches(labels);
        has(&[("k8s-app", "kontiki-ingress")]) && !has(&[("k8s-app", "")]) && !has(&[])
    }

    /// Returns the elements for one address of a selected pod.
    pub fn elements(&self, address: IpAddr, ports: &[NamedPort]) -> Vec<Element> {
        let only = match &self.ports {
            Ports::None => return vec![(address, None)],
            Ports::All => None,
            Ports::One(name) => Some(name),
        };
        let all = ports.iter().map(|port| (port_name(port.protocol, &port.name), port.number));
        all.filter(|(name, _)| only.is_none_or(|only| only == name))
            .map(|port| (address, Some(Box::new(port))))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;

    #[test]
    fn descriptions_stay_those_of_earlier_releases() {
        let web = json!({"matchLabels": {"app": "web"}, "matchExpressions": [{"key": "a", "operator": "Exists"}]});
        let block = json!({"ipBlock": {"cidr": "10.0.0.0/8"}});
        let ingress = json!([{"from": [{"podSelector": web}, {"namespaceSelector": web}, block]}]);
        let ports = json!([{"port": "dns", "protocol": "UDP"}]);
        let spec = json!({"ingress": ingress, "egress": [{"ports": ports}, {"to": [block, {"podSelector": web}], "ports": ports}]});
        let policy =
            NetworkPolicy::read(&json!({"metadata": {"namespace": "n"}, "spec": spec})).unwrap();
        let mut found =
            Vec::from_iter(PeerSet::needed_by(&policy).iter().map(PeerSet::description));
        found.sort();
        expect_test::expect![[r#"
            all;udp dns
            namespace n;app=web,a
            namespace n;app=web,a;*
            namespaces app=web,a;"#]]
        .assert_eq(&found.join("\n"));
    }
}
