//! Connects the kubelet's replicated volumes with the rules that protect their traffic.

use std::sync::Arc;

use kontiki_base::{errors::error_chain, tasks::Tasks};
use kontiki_config::ClusterSettings;
use kontiki_kubelet::PodNetwork;
use kontiki_netproxy::{
    copy_ports::{CopyPorts, has_pod_network},
    pod_network::Mode,
};

pub(super) fn start(network: PodNetwork, cluster: &ClusterSettings, tasks: &Tasks) -> PodNetwork {
    let rules = Arc::new(CopyPorts::default());
    tasks.spawn_permanent("rules of copies' ports", rules.clone(), |rules, _| async move {
        rules.restore_periodically().await;
    });
    let is_encrypted = cluster.pod_network == Mode::Wireguard;
    network.with_copy_ports(move || {
        let rules = rules.clone();
        Box::pin(async move {
            // After a boot, the copies would otherwise meet outside of the tunnel.
            if is_encrypted && !has_pod_network() {
                return Err("the pod network is not set up yet".to_owned());
            }
            rules.reserve().await.map_err(|error| error_chain(&error))
        })
    })
}
