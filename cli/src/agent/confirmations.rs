//! Connects the kubelet, which delays the stop signals of pods, with the service proxy and Ingress,
//! which know when an endpoint is no longer in use.

use std::net::SocketAddr;

use kontiki_confirmation::{Agent, CHANNEL, REPORT_CHANNEL, Reporter, Withdrawal};
use kontiki_feed::{Feed, Objects};
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_kubelet::{PodNetwork, Withdrawn};
use kontiki_raft::mutations::Mutation;
use kontiki_tunnel::Channels;

/// Makes a terminating pod wait until all nodes confirm that they no longer route to it. Also
/// registers the channels for this node's own confirmations.
pub(super) fn connect(
    network: PodNetwork,
    feed: &Feed,
    heartbeats: &Heartbeats,
    is_free: impl Fn(u64, &[SocketAddr]) -> bool + Send + Sync + 'static,
    channels: &mut Channels,
) -> PodNetwork {
    let Objects { services, slices, .. } = feed.objects.clone();
    let agent = Agent::new(services, slices, feed.size.clone(), is_free);
    let serving = agent.clone();
    channels.register(CHANNEL, move |channel| serving.clone().serve(channel));
    let reporter = Reporter::new(&agent, feed.role);
    let beats = heartbeats.beats();
    channels
        .register(REPORT_CHANNEL, move |channel| reporter.clone().serve(channel, beats.clone()));
    if Mutation::SkipConfirmation.is_on() {
        return network;
    }
    network.with_withdrawal(move |pod| {
        let Withdrawal { confirmed, patience, usual_limit } = agent.withdrawn(pod)?;
        Some(Withdrawn { confirmed, patience, usual_limit })
    })
}
