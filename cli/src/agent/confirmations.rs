//! Connects the kubelet, which holds stop signals back, with the proxy and Ingress, which know when
//! an endpoint is out of use.

use std::sync::Arc;

use kontiki_base::tunnel::Channels;
use kontiki_confirmation::{Agent, CHANNEL};
use kontiki_ingress::Usage;
use kontiki_kubelet::PodNetwork;
use kontiki_raft::mutations::Mutation;

/// Makes `network` wait for the confirmations of all nodes, and gives those of this node.
pub(super) fn connect(
    network: PodNetwork,
    proxy: &kontiki_netproxy::Service,
    ingress: Arc<Usage>,
    channels: &mut Channels,
) -> PodNetwork {
    let kontiki_netproxy::Objects { services, slices, .. } = proxy.objects().clone();
    let rules = proxy.routed();
    let agent = Agent::new(services, slices, move |revision, endpoints| {
        rules.is_free_of(revision, endpoints) && ingress.is_free_of(revision, endpoints)
    });
    let serving = agent.clone();
    channels.register(CHANNEL, move |channel| serving.clone().serve(channel));
    if Mutation::SkipConfirmation.is_on() {
        return network;
    }
    network.with_withdrawal(move |pod| agent.withdrawn(pod))
}
