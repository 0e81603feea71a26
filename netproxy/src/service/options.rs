//! The settings of the proxy.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use ipnet::IpNet;
use kontiki_heartbeat::WorkTracker;

use crate::pod_network;

#[derive(Clone, Debug)]
pub struct Options {
    /// The node's name, as its Node object has it.
    pub node_name: String,
    /// The node's own addresses, before its Node object has them.
    pub node_ips: Vec<IpAddr>,
    pub cluster_cidrs: Vec<IpNet>,
    pub service_cidrs: Vec<IpNet>,
    /// The addresses of the node's DNS server. An empty list disables the server.
    pub dns_addresses: Vec<IpAddr>,
    pub dns_domain: String,
    /// Whether the node answers at `dns_addresses`. Otherwise it leaves them to a Service.
    pub serves_dns: bool,
    /// Whether the node forwards packets to Services. Otherwise another proxy does.
    pub serves_services: bool,
    /// The file with the resolvers for names outside the cluster.
    pub resolv_conf: PathBuf,
    /// The address of `/healthz`; `None` disables it.
    pub health_listen: Option<SocketAddr>,
    /// Whether network policies are enforced.
    pub network_policies: bool,
    /// How pods of different nodes reach each other.
    pub pod_network: pod_network::Mode,
    /// The file with the node's private key for WireGuard.
    pub wireguard_key: PathBuf,
    /// Whether release 0.2.0 must be able to take over the routing rules.
    pub may_roll_back: bool,
    /// Tells the node's heartbeats how current the rules are.
    pub work: Arc<WorkTracker>,
    /// A deliberate bug for the chaos suite: health checks pass although the rules are stale.
    pub ignores_stale_rules: bool,
}

impl Options {
    pub(super) fn has_network_plugin(&self) -> bool {
        self.pod_network == pod_network::Mode::None
    }

    /// Returns whether the Services table is needed. That table also masquerades for the built-in
    /// pod network.
    pub(super) fn needs_table(&self) -> bool {
        self.serves_services || !self.has_network_plugin()
    }
}

impl Default for Options {
    fn default() -> Options {
        let range = |text: &str| vec![text.parse().expect("a constant range")];
        Options {
            node_name: String::new(),
            node_ips: Vec::new(),
            cluster_cidrs: range("10.42.0.0/16"),
            service_cidrs: range("10.43.0.0/16"),
            dns_addresses: vec![[10, 43, 0, 10].into()],
            dns_domain: "cluster.local".to_owned(),
            serves_dns: true,
            serves_services: true,
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            health_listen: Some(([0, 0, 0, 0], 10256).into()),
            network_policies: true,
            pod_network: pod_network::Mode::default(),
            wireguard_key: PathBuf::from("wireguard.key"),
            may_roll_back: false,
            work: Arc::default(),
            ignores_stale_rules: false,
        }
    }
}
