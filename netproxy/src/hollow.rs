//! The proxy of a hollow agent. It sends the same requests as a real proxy, but does not change the
//! kernel.

use std::{collections::BTreeSet, sync::Arc};

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Client, Store};
use kontiki_feed::Feed;
use tokio::sync::watch;

use crate::{
    annotation::Annotation,
    announce::reports::{self, Servers},
    dns::settings,
    listeners::Listeners,
    plan,
    pod_network::{NETWORKS_ANNOTATION, NO_NETWORKS, follow_mode},
    policy,
};

/// Starts the proxy, and returns once it is running.
pub async fn start(node: &str, client: &Client, feed: &Arc<Feed>, servers: Servers, tasks: &Tasks) {
    policy::hollow::follow(feed);
    offer_pool_addresses(feed, servers, tasks);
    settings::follow(client, &settings::Shared::default(), tasks).await;
    follow_mode(&Store::new(), client, tasks).await;
    Annotation::new(client.clone(), node, NETWORKS_ANNOTATION, tasks).set(NO_NETWORKS.to_owned());
    Listeners::new(client.clone(), node, tasks).report();
}

/// Offers all addresses of the pool. The announcer has no interface, so it sends no packet.
fn offer_pool_addresses(feed: &Feed, servers: Servers, tasks: &Tasks) {
    let (offer, offered) = watch::channel(BTreeSet::new());
    feed.objects.services.on_change(move |change| {
        let old = change.old.as_deref().map(plan::pool_addresses).unwrap_or_default();
        let new = change.new.as_deref().map(plan::pool_addresses).unwrap_or_default();
        if old != new {
            offer.send_modify(|addresses| {
                addresses.retain(|address| !old.contains(address));
                addresses.extend(new);
            });
        }
    });
    let reporting = reports::run(servers, Arc::default(), offered, Arc::default(), tasks.clone());
    tasks.spawn_infallible(TaskKind::part("announcement reports"), reporting);
}
