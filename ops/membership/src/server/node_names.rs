//! The names and addresses that a node's certificate must not contain. One CA signs the
//! certificates of kubelets and API servers, so a node could otherwise impersonate the API or a
//! Service.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use kontiki_config::is_subdomain;
use kontiki_pki::ServerNames;
use kontiki_raft::Member;

/// The names and addresses that are reserved for the servers.
pub(super) struct Reserved<'a> {
    /// This server's names, including `--vip` and `--tls-san`.
    pub(super) own: &'a ServerNames,
    pub(super) members: &'a [Member],
    pub(super) services: &'a [IpNet],
    /// The address from which the node asks. It may be in a range of Services, as kubeadm's default
    /// of 10.96.0.0/12 covers many networks of hosts. No answer would reach a Service's address.
    pub(super) source: Option<IpAddr>,
}

impl Reserved<'_> {
    /// Fails with the reason if the node name is invalid or reserved, or if an address is reserved.
    pub(super) fn check(&self, name: &str, addresses: &[IpAddr]) -> Result<(), String> {
        if !is_subdomain(name) {
            return Err(format!("invalid node name {name:?}"));
        }
        let members = self.members.iter().map(|member| member.name.clone());
        if self
            .own
            .api_names()
            .into_iter()
            .chain(members)
            .any(|reserved| reserved.eq_ignore_ascii_case(name))
        {
            return Err(format!(
                "invalid node name {name:?}: it is a name of a server of this cluster; give the \
                 agent another one with --node-name"
            ));
        }
        match addresses.iter().find_map(|address| Some((address, self.holder(*address)?))) {
            Some((address, holder)) => Err(format!(
                "{address} is the address of a {holder} of this cluster; name the agent's own with \
                 --node-ip"
            )),
            None => Ok(()),
        }
    }

    /// Describes the owner of a reserved address. Loopback addresses are not reserved, because the
    /// nodes and servers of a test cluster share them.
    fn holder(&self, address: IpAddr) -> Option<&'static str> {
        // Clients treat an IPv4-mapped IPv6 address as equal to the IPv4 address.
        let address = address.to_canonical();
        let advertises = |member: &Member| {
            let own = member.witness_address().unwrap_or(&member.api_address);
            own.parse::<SocketAddr>().is_ok_and(|api| api.ip() == address)
        };
        let is_source = self.source.map(|source| source.to_canonical()) == Some(address);
        if address.is_loopback() {
            None
        } else if !is_source && self.services.iter().any(|range| range.contains(&address)) {
            Some("Service")
        } else {
            let is_taken =
                self.own.addresses.contains(&address) || self.members.iter().any(advertises);
            is_taken.then_some("server")
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_raft::MemberId;

    use super::*;

    #[test]
    fn node_gets_nothing_that_clients_know_the_api_by() {
        let own = ServerNames {
            node: "s1".to_owned(),
            kubelet: Vec::new(),
            names: vec!["API.example".to_owned()],
            addresses: ["fd99::1", "10.0.0.100", "127.0.0.1"]
                .map(|address| address.parse().unwrap())
                .into(),
            domain: "cluster.local".to_owned(),
        };
        let members = [Member {
            id: MemberId(2),
            name: "s2".to_owned(),
            peer_address: String::new(),
            api_address: "10.0.0.2:6443".to_owned(),
            client_address: String::new(),
            voter: true,
        }];
        let services = ["10.43.0.0/16".parse().unwrap()];
        let source = Some("::ffff:10.43.7.7".parse().unwrap());
        let reserved = Reserved { own: &own, members: &members, services: &services, source };
        for (name, address, refusal) in [
            ("kubernetes-worker-1", "10.0.0.9", None),
            ("w1", "127.0.0.1", None),
            ("w1\nINFO", "10.0.0.9", Some("invalid node name")),
            ("kubernetes.default.svc.cluster.local", "10.0.0.9", Some("--node-name")),
            ("api.example", "10.0.0.9", Some("--node-name")),
            ("s2", "10.0.0.9", Some("--node-name")),
            ("w1", "10.0.0.2", Some("a server")),
            ("w1", "fd99::1", Some("a server")),
            ("w1", "::ffff:10.0.0.100", Some("a server")),
            ("w1", "10.43.0.1", Some("a Service")),
            ("w1", "10.43.7.7", None),
        ] {
            let found = reserved.check(name, &[address.parse().unwrap()]).err();
            assert_eq!(found.is_some(), refusal.is_some(), "{name} {address}");
            assert!(found.unwrap_or_default().contains(refusal.unwrap_or_default()), "{name}");
        }
    }
}
