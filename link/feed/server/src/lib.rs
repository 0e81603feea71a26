//! The servers' side of the feed (`link/feed`). A server converts each change into records once,
//! and shares them among all nodes.
//!
//! ```text
//! watch caches -> source -> hub: reduced objects, peers -> log of records -> a stream for each node
//! ```
//!
//! Records depend only on the store's history, so all servers produce the same records and nothing
//! has to be stored.

mod delay;
mod demands;
mod hub;
mod lines;
mod log;
mod peers;
mod reduce;
mod source;
mod streams;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_raft::Store;
use tokio::sync::watch;

/// Serves the feed on the API's port. Returns whether the feed is behind the cluster.
pub fn start(api: &ApiServer, store: &Store, tasks: &Tasks) -> watch::Receiver<bool> {
    let shared = Arc::new(source::Shared::default());
    kontiki_routes::mount(api, kontiki_feed::wire::PATH, streams::Streams::new(shared.clone()));
    let is_behind = shared.is_behind.subscribe();
    tasks.spawn_loop(TaskKind::vital("delay of the feed"), {
        let store = store.clone();
        let caches = api.caches();
        let shared = shared.clone();
        async move { delay::check_periodically(&store, &caches, &shared).await }
    });
    let caches = api.caches();
    // The loop is vital: if it stopped, nodes would stay connected to this server and keep using
    // stale endpoints and policies.
    tasks.spawn_loop(TaskKind::vital("feed of nodes"), async move {
        source::follow(&caches, &shared).await;
        // The caches have ended, because this member may not serve any more.
        std::future::pending().await
    });
    is_behind
}
