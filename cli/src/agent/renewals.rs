//! Decides when the node's Lease may be renewed less often.

use std::time::Duration;

use kontiki_api::cluster_version::Feature;
use kontiki_base::{
    backoff::Backoff,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, Renewals};
use kontiki_config::Common;
use kontiki_kubelet::Options;
use kontiki_membership::servers;
use tokio::sync::watch;

const CLUSTER_VERSION: TaskKind = TaskKind::logged("cluster version");

/// Slows down Lease renewals while heartbeats replace them and no peer watches the Lease.
pub(super) fn start(
    config: &Common,
    is_replaced: watch::Receiver<bool>,
    is_suspected: watch::Receiver<bool>,
    client: &Client,
    tasks: &Tasks,
) -> Renewals {
    // A rate that the user has chosen is kept.
    if config.node_status_update_frequency != Options::LEASE_RENEW_INTERVAL {
        return Renewals::default();
    }
    let (allow, is_allowed) = watch::channel(false);
    let client = client.clone();
    let shutdown = tasks.shutdown();
    // Wait until all servers support rare renewals. A leader of an older release would ignore the
    // longer Lease duration, and declare the node lost.
    let wait = async move {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));
        while !servers::list(&client)
            .await
            .is_ok_and(|reply| Feature::RareRenewals.is_allowed_by(reply.cluster_version))
        {
            backoff.wait().await;
        }
        allow.send_replace(true);
    };
    tasks.spawn_infallible(CLUSTER_VERSION, async move {
        shutdown.run_until_cancelled(Box::pin(wait)).await;
    });
    Renewals::rare_while(move || {
        *is_allowed.borrow() && *is_replaced.borrow() && !*is_suspected.borrow()
    })
}
