//! What a NetworkPolicy says, with its defaults applied.

use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::{
    api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort},
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use kontiki_api::{Object, selector::Selector};

use super::address_range::{self, AddressRange};
use crate::plan::Protocol;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Policy {
    /// The pods of its namespace that it is for.
    pub pods: Selector,
    /// The allowed ingress; `None` if the policy is not about ingress.
    pub ingress: Option<Vec<Rule>>,
    /// The allowed egress; `None` if the policy is not about egress.
    pub egress: Option<Vec<Rule>>,
}

/// Allows connections with any of the peers to any of the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub peers: Vec<Arc<Peers>>,
    /// The ports; `None` for all, with protocols that have no ports.
    pub ports: Option<Vec<Port>>,
}

/// The other side of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peers {
    Everyone,
    /// Pods with these labels.
    Pods(Namespaces, Selector),
    /// The addresses of all `ipBlock`s of a rule.
    Addresses(Vec<AddressRange>),
}

/// The namespaces of peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Namespaces {
    /// The policy's own.
    Own(String),
    /// Those with these labels.
    Matching(Selector),
}

/// A port of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Numbers(PortRange),
    /// The port of a container with this name.
    Named(Protocol, String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PortRange {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
}

impl Policy {
    /// Reads a policy. What is invalid allows nothing.
    pub(super) fn new(object: &NetworkPolicy) -> Policy {
        let spec = object.spec.clone().unwrap_or_default();
        let namespace = object.namespace();
        let is_about = |kind: &str, default: bool| match &spec.policy_types {
            Some(kinds) if !kinds.is_empty() => kinds.iter().any(|known| known == kind),
            _ => default,
        };
        let has_egress = spec.egress.as_ref().is_some_and(|rules| !rules.is_empty());
        let ingress = spec.ingress.iter().flatten();
        let egress = spec.egress.iter().flatten();
        Policy {
            // An absent selector is an empty one.
            pods: selector(Some(&spec.pod_selector.clone().unwrap_or_default())),
            ingress: is_about("Ingress", true)
                .then(|| ingress.map(|r| rule(namespace, &r.from, &r.ports)).collect()),
            egress: is_about("Egress", has_egress)
                .then(|| egress.map(|r| rule(namespace, &r.to, &r.ports)).collect()),
        }
    }
}

fn selector(selector: Option<&LabelSelector>) -> Selector {
    Selector::from_typed(selector).unwrap_or(Selector::Nothing)
}

fn rule(
    namespace: &str,
    peers: &Option<Vec<NetworkPolicyPeer>>,
    ports: &Option<Vec<NetworkPolicyPort>>,
) -> Rule {
    let listed = ports.as_ref().filter(|ports| !ports.is_empty());
    Rule {
        peers: match peers.as_deref() {
            None | Some([]) => vec![Arc::new(Peers::Everyone)],
            Some(list) => allowed_peers(namespace, list),
        },
        ports: listed.map(|ports| ports.iter().filter_map(port).collect()),
    }
}

fn allowed_peers(namespace: &str, peers: &[NetworkPolicyPeer]) -> Vec<Arc<Peers>> {
    let blocks = peers.iter().filter_map(|peer| peer.ip_block.as_ref());
    let addresses = address_range::merged(blocks.flat_map(addresses).collect());
    let mut allowed: Vec<Peers> = peers.iter().filter_map(|peer| pods(namespace, peer)).collect();
    if !addresses.is_empty() {
        allowed.push(Peers::Addresses(addresses));
    }
    allowed.into_iter().map(Arc::new).collect()
}

fn pods(namespace: &str, peer: &NetworkPolicyPeer) -> Option<Peers> {
    let namespaces = match &peer.namespace_selector {
        Some(namespaces) => Namespaces::Matching(selector(Some(namespaces))),
        None => Namespaces::Own(namespace.to_owned()),
    };
    let pods = match (&peer.pod_selector, &peer.namespace_selector) {
        (Some(pods), _) => selector(Some(pods)),
        (None, Some(_)) => Selector::everything(),
        (None, None) => return None,
    };
    Some(Peers::Pods(namespaces, pods))
}

fn addresses(block: &IPBlock) -> Vec<AddressRange> {
    let Ok(range) = block.cidr.parse::<IpNet>() else { return Vec::new() };
    let exceptions = block.except.iter().flatten().map(|text| text.parse::<IpNet>());
    match exceptions.collect::<Result<Vec<IpNet>, _>>() {
        Ok(exceptions) => address_range::without(range, &exceptions),
        Err(_) => Vec::new(),
    }
}

fn port(port: &NetworkPolicyPort) -> Option<Port> {
    let protocol = Protocol::parse(port.protocol.as_deref())?;
    let (first, last) = match &port.port {
        None => (0, u16::MAX),
        Some(IntOrString::String(name)) => return Some(Port::Named(protocol, name.clone())),
        Some(IntOrString::Int(first)) => {
            let last = port.end_port.unwrap_or(*first);
            (u16::try_from(*first).ok()?, u16::try_from(last).ok()?)
        }
    };
    (first <= last).then_some(Port::Numbers(PortRange { protocol, first, last }))
}
