//! What policies allow the built-in proxy on a pod's own node.
//!
//! The proxy of another node arrives with that node's address. On the pod's own node it has the
//! address of the pod's gateway, like probes, which must always pass. So the table recognises its
//! packets by their hop limit, and applies the rules that it would get from any other node.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::{
    cluster::{Direction, SYSTEM_NAMESPACE},
    members::{Members, PeerSet},
    pod::{LabelText, PodInfo},
    rules::{self, Permission},
    spec::{Peers, Policy, PortRange},
};
use crate::plan::{Family, Protocol};

/// The built-in proxy of one node, as a peer of policies.
#[derive(Clone, Copy, Debug)]
pub struct Proxy<'a> {
    /// The internal addresses of its node.
    pub addresses: &'a [IpAddr],
    /// The labels of `kube-system`, once they are known.
    pub namespace_labels: Option<&'a LabelText>,
}

impl Proxy<'_> {
    /// Returns whether the `policies` of a pod's namespace admit the proxy at an address of the pod.
    pub fn reaches(
        self,
        pod: &PodInfo,
        policies: &[&NetworkPolicy],
        address: SocketAddr,
        protocol: Protocol,
    ) -> bool {
        ingress(pod, policies).is_none_or(|all| self.is_admitted(&all, address, protocol))
    }

    /// Like [`Self::reaches`], if only the proxy's label admits it. All else that has its node's
    /// address is then refused.
    pub fn reaches_alone(
        self,
        pod: &PodInfo,
        policies: &[&NetworkPolicy],
        address: SocketAddr,
        protocol: Protocol,
    ) -> bool {
        let Some(all) = ingress(pod, policies) else { return false };
        let (by_label, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|permission| {
            permission.members.as_ref().is_some_and(|members| members.set().is_some())
        });
        self.is_admitted(&by_label, address, protocol)
            && !self.is_admitted(&others, address, protocol)
    }

    fn is_admitted(self, ingress: &[Permission], address: SocketAddr, protocol: Protocol) -> bool {
        let family = Family::from_address(address.ip());
        let Some(own) = self.permissions(ingress, family) else { return true };
        let has_port = |range: &PortRange| {
            range.protocol == protocol && (range.first..=range.last).contains(&address.port())
        };
        own.iter().flat_map(|permission| &permission.ports).flatten().any(has_port)
    }

    /// Reduces the ingress permissions of a pod to the ports that the proxy may reach; `None` for all.
    pub(super) fn permissions(
        self,
        ingress: &[Permission],
        family: Family,
    ) -> Option<Vec<Permission>> {
        let admitting = ingress.iter().filter(|permission| {
            permission.members.as_ref().is_none_or(|members| self.is_among(members, family))
        });
        admitting
            .map(|permission| {
                Some(Permission { members: None, ports: Some(permission.ports.clone()?) })
            })
            .collect()
    }

    pub(super) fn is_selected_by(self, set: &PeerSet) -> bool {
        set.names_proxy() && set.selects_namespace(SYSTEM_NAMESPACE, self.namespace_labels)
    }

    fn is_among(self, members: &Members, family: Family) -> bool {
        let Peers::Addresses(ranges) = &*members.peers else {
            return members.set().is_some_and(|set| self.is_selected_by(&set));
        };
        let mut own = self.addresses.iter().filter(|own| Family::from_address(**own) == family);
        own.any(|own| ranges.iter().any(|range| range.contains(*own)))
    }
}

fn ingress(pod: &PodInfo, policies: &[&NetworkPolicy]) -> Option<Vec<Permission>> {
    let policies: Vec<Policy> = policies.iter().map(|policy| Policy::new(policy)).collect();
    rules::permissions(pod, policies.iter(), Direction::Ingress)
}
