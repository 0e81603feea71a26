//! Copies the failure detector's verdicts on nodes into the cache while this member leads.

use std::{sync::Arc, time::Duration};

use kontiki_heartbeat::{ImpairedNodes, MissingNodes};
use parking_lot::RwLock;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::worker::ControllerLoop;
use crate::{cluster_cache::ClusterCache, controller::Keys};

/// The interval between observations. Polling is needed because nodes can fall silent without a
/// verdict, and a missed tick shows that this process was stalled.
const INTERVAL: Duration = Duration::from_secs(1);

/// Stores the current verdicts; returns the nodes for which they have changed.
pub(crate) fn observe(
    receiver: &mut watch::Receiver<MissingNodes>,
    impaired: &watch::Receiver<ImpairedNodes>,
    cache: &RwLock<ClusterCache>,
) -> Vec<String> {
    let verdicts = receiver.borrow_and_update().clone();
    let impaired = impaired.borrow().clone();
    let mut cache = cache.write();
    let mut changed = cache.observe_verdicts(verdicts, Instant::now());
    changed.extend(cache.outages.set_impaired(impaired));
    changed
}

/// Keeps the cache's verdicts current and queues the affected keys, until the future is dropped.
pub(crate) async fn follow(
    mut receiver: watch::Receiver<MissingNodes>,
    impaired: &watch::Receiver<ImpairedNodes>,
    loops: &[Arc<ControllerLoop>],
    cache: &RwLock<ClusterCache>,
) {
    loop {
        tokio::select! { biased;
            Ok(()) = receiver.changed() => {}
            () = sleep(INTERVAL) => {}
        }
        for node in observe(&mut receiver, impaired, cache) {
            for controller_loop in loops {
                let mut keys = Keys::new();
                controller_loop.controller.wake_by_verdict(&cache.read(), &node, &mut keys);
                if !keys.is_empty() {
                    controller_loop.queue.add(keys);
                }
            }
        }
    }
}
