//! The peers that a rule allows. Nodes and servers both decide by this which pods are among them.

use std::{collections::HashSet, net::IpAddr, sync::Arc};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kontiki_api::selector::Selector;
use kontiki_feed::wire::{Element, SetId};

use super::{
    pod::{LabelText, NamedPort},
    spec::{Namespaces, Peers, Policy, Port},
};
use crate::plan::Protocol;

/// Sets for the named ports of one policy, which are its peers times its ports. Servers keep them all.
const PORT_SETS_MAX: usize = 4_096;

/// What a set in the kernel contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    pub peers: Arc<Peers>,
    /// With a port: each peer with the number that this name has there.
    pub port: Option<(Protocol, String)>,
}

impl Members {
    /// The sets of pods that any node may need for a policy.
    pub fn of_policy(policy: &NetworkPolicy) -> HashSet<Members> {
        let Policy { ingress, egress, .. } = Policy::new(policy);
        let peers = ingress.iter().chain(&egress).flatten().flat_map(|rule| &rule.peers);
        let plain = peers.map(|peers| Members { peers: peers.clone(), port: None });
        let with_ports = egress.iter().flatten().flat_map(|rule| {
            let names = rule.ports.iter().flatten().filter_map(|port| match port {
                Port::Named(protocol, name) => Some((*protocol, name.clone())),
                Port::Numbers(_) => None,
            });
            names.flat_map(|name| {
                rule.peers
                    .iter()
                    .map(move |peers| Members { peers: peers.clone(), port: Some(name.clone()) })
            })
        });
        plain.filter(Members::are_pods).chain(with_ports.take(PORT_SETS_MAX)).collect()
    }

    /// Whether the elements depend on pods, unlike ranges of addresses.
    pub(super) fn are_pods(&self) -> bool {
        self.port.is_some() || matches!(*self.peers, Peers::Pods(..))
    }

    pub fn id(&self) -> SetId {
        SetId::new(&self.description())
    }

    /// Nodes and servers of different releases have to agree on it.
    fn description(&self) -> String {
        let text = |selector: &Selector| match selector {
            Selector::Nothing => "!".to_owned(),
            selector => selector.to_string(),
        };
        let peers = match &*self.peers {
            Peers::Everyone => "all".to_owned(),
            Peers::Pods(Namespaces::Own(name), pods) => format!("namespace {name};{}", text(pods)),
            Peers::Pods(Namespaces::Matching(namespaces), pods) => {
                format!("namespaces {};{}", text(namespaces), text(pods))
            }
            Peers::Addresses(ranges) => {
                Vec::from_iter(ranges.iter().map(ToString::to_string)).join(",")
            }
        };
        match &self.port {
            Some((protocol, name)) => format!("{peers};{} {name}", protocol.name()),
            None => peers,
        }
    }

    /// `labels` is `None` while the namespace's object is not known.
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

    /// The elements for one address of a selected pod.
    pub fn elements(&self, address: IpAddr, ports: &[NamedPort]) -> Vec<Element> {
        if let Peers::Addresses(ranges) = &*self.peers
            && !ranges.iter().any(|range| range.contains(address))
        {
            return Vec::new();
        }
        let Some((protocol, name)) = &self.port else { return vec![(address, None)] };
        let named = ports.iter().filter(|port| port.protocol == *protocol && *port.name == **name);
        named.map(|port| (address, Some(port.number))).collect()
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
        let spec = json!({"ingress": ingress, "egress": [{"ports": ports}, {"to": [block], "ports": ports}]});
        let policy =
            NetworkPolicy::read(&json!({"metadata": {"namespace": "n"}, "spec": spec})).unwrap();
        let mut found =
            Vec::from_iter(Members::of_policy(&policy).iter().map(Members::description));
        found.sort();
        expect_test::expect![""].assert_eq(&found.join("\n"));
    }
}
