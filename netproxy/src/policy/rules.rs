//! What the policies of a pod allow together.

use std::sync::Arc;

use super::{
    cluster::Direction,
    members::{Members, PeerSet},
    pod::PodInfo,
    spec::{Peers, Policy, Port, PortRange, Rule},
};

/// Allows connections with some peers to some ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The peers; `None` for everyone.
    pub members: Option<Members>,
    /// The ports; `None` for all.
    pub ports: Option<Vec<PortRange>>,
}

/// What the policies that select a pod allow in one direction; `None` if they do not restrict it.
pub(super) fn permissions<'a>(
    pod: &PodInfo,
    policies: impl Iterator<Item = &'a Policy>,
    direction: Direction,
) -> Option<Vec<Permission>> {
    let selecting = policies.filter(|policy| policy.pods.matches(&pod.labels));
    let rules = selecting.filter_map(|policy| match direction {
        Direction::Ingress => policy.ingress.as_ref(),
        Direction::Egress => policy.egress.as_ref(),
    });
    let mut permissions = None;
    for rules in rules {
        let all: &mut Vec<Permission> = permissions.get_or_insert_with(Vec::new);
        all.extend(rules.iter().flat_map(|rule| from_rule(rule, pod, direction)));
    }
    let is_unrestricted = |p: &Permission| p.members.is_none() && p.ports.is_none();
    permissions.filter(|all| !all.iter().any(is_unrestricted))
}

fn from_rule(rule: &Rule, pod: &PodInfo, direction: Direction) -> Vec<Permission> {
    let allow = |peers: &Arc<Peers>, ports: Option<Vec<PortRange>>| {
        Members::of(peers).into_iter().map(move |members| Permission {
            members: (*members.peers != Peers::Everyone).then_some(members),
            ports: ports.clone(),
        })
    };
    let Some(ports) = &rule.ports else {
        return rule.peers.iter().flat_map(|peers| allow(peers, None)).collect();
    };
    let (mut numbers, mut names) = (Vec::new(), Vec::new());
    for port in ports {
        match port {
            Port::Numbers(range) => numbers.push(*range),
            // A named port refers to the destination, which for ingress is this pod.
            Port::Named(protocol, name) if direction == Direction::Ingress => {
                let found = pod.ports_named(*protocol, name);
                numbers.extend(found.map(|n| PortRange { protocol: *protocol, first: n, last: n }));
            }
            Port::Named(protocol, name) => names.push((*protocol, name.clone())),
        }
    }
    let mut permissions = Vec::new();
    for peers in &rule.peers {
        if !numbers.is_empty() {
            permissions.extend(allow(peers, Some(numbers.clone())));
        }
        permissions.extend(names.iter().map(|name| {
            let port = Some(name.clone());
            let members = Members { peers: peers.clone(), port, are_proxies: false };
            Permission { members: Some(members), ports: None }
        }));
    }
    permissions
}

/// Returns the peer sets that a pod's policy rules refer to.
pub(super) fn sets<'a>(
    pod: &PodInfo,
    policies: &(impl Iterator<Item = &'a Policy> + Clone),
) -> Vec<PeerSet> {
    let directions = Direction::ALL.into_iter().filter(|_| pod.has_network);
    let all = directions.filter_map(|direction| permissions(pod, policies.clone(), direction));
    all.flatten().filter_map(|permission| permission.members?.set()).collect()
}
