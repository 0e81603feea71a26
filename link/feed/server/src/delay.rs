//! Notices that the hub is behind the cluster. A server that applies changes slowly has a quorum
//! and sends frames, so its nodes could not tell by themselves.

use std::time::Duration;

use kontiki_apiserver::cache::Caches;
use kontiki_raft::Store;
use tokio::time::{sleep, timeout};

use crate::source::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a committed change may take to reach the hub. An election takes much less.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// How long a node that accepts a slow server waits for it. The stream must not begin sooner, because
/// older state would take back the policies that a restarted node still enforces.
const LATE_STREAM_WAIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Checks the hub until the future is dropped.
pub(crate) async fn check_periodically(store: &Store, caches: &Caches, shared: &Shared) {
    // A hub that is still empty has no streams.
    shared.passed(1).await;
    loop {
        sleep(CHECK_INTERVAL).await;
        check(shared, catch_up(store, caches, shared)).await;
    }
}

async fn catch_up(store: &Store, caches: &Caches, shared: &Shared) {
    loop {
        if let Ok(revision) = store.read_index().await
            && caches.wait_for(revision).await.is_ok()
        {
            return shared.passed(revision.0).await;
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn check(shared: &Shared, caught_up: impl Future<Output = ()>) {
    let is_behind = timeout(DELAY_MAX, caught_up).await.is_err();
    if *shared.is_behind.borrow() == is_behind {
        return;
    }
    if is_behind {
        tracing::warn!("this server is over {DELAY_MAX:?} behind: its nodes look for another one");
    } else {
        tracing::info!("this server is current again");
    }
    shared.is_behind.send_replace(is_behind);
    shared.changed.send_replace(());
}

/// Returns when a node that waits for a new stream is to try another server. A node that has found
/// no current one waits longer, because late changes are better than none.
pub(crate) async fn until_refusal(shared: &Shared, needs_current: bool) {
    if !needs_current {
        sleep(LATE_STREAM_WAIT).await;
    }
    let _ = shared.is_behind.subscribe().wait_for(|is_behind| *is_behind).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_server_is_behind_while_changes_take_too_long_to_reach_its_hub() {
        let shared = Shared::default();
        for (seconds, expected) in [(4, false), (6, true), (60, true), (0, false)] {
            check(&shared, sleep(Duration::from_secs(seconds))).await;
            assert_eq!(*shared.is_behind.borrow(), expected, "{seconds}");
            timeout(DELAY_MAX * 4, until_refusal(&shared, false)).await.unwrap_err();
            for (needs_current, wait) in [(true, Duration::ZERO), (false, LATE_STREAM_WAIT * 2)] {
                let refusal = timeout(wait, until_refusal(&shared, needs_current)).await;
                assert_eq!(refusal.is_ok(), expected, "{seconds} {needs_current}");
            }
        }
    }
}
