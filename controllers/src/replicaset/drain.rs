//! What the requests of `kontiki drain` mean for the number of pods.

use std::time::Duration;

use jiff::Timestamp;
use kontiki_api::{drain::Order, time::elapsed};

use crate::{action::Plan, cluster_cache::CachedPod};

/// Any user who may change a pod can write a time of expiry that no timer can hold.
const RECHECK_MAX: Duration = Duration::from_secs(3600);

/// How many of these pods ask for an order. The plan is made again when a request expires.
pub(super) fn count(pods: &[&CachedPod], order: Order, now: Timestamp, plan: &mut Plan) -> usize {
    let mut count = 0;
    for request in pods.iter().filter_map(|pod| pod.replacement) {
        if request.asks(order, now) {
            plan.recheck(elapsed(now, request.expires).min(RECHECK_MAX));
            count += 1;
        }
    }
    count
}
