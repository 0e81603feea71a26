//! Connects the kubelet, which delays the stop signals of pods, with the service proxy and Ingress,
//! which know when an endpoint is no longer in use.

use std::net::SocketAddr;

use futures::FutureExt;
use kontiki_confirmation::{Agent, CHANNEL, REPORT_CHANNEL, Reporter, lifetime, patience};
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
    let size = feed.size.clone();
    let agent = Agent::new(services, slices, size.clone(), is_free);
    let serving = agent.clone();
    channels.register(CHANNEL, move |channel| serving.clone().serve(channel));
    let reporter = Reporter::new(&agent, feed.role);
    let beats = heartbeats.beats();
    channels
        .register(REPORT_CHANNEL, move |channel| reporter.clone().serve(channel, beats.clone()));
    if Mutation::SkipConfirmation.is_on() {
        return network;
    }
    let standings = heartbeats.standings();
    network.with_withdrawal(move |pod| {
        let confirmed = agent.withdrawn(pod)?;
        let patience = patience(standings.clone(), lifetime(size.batch_interval())).boxed();
        Some(Withdrawn { confirmed, patience })
    })
}
