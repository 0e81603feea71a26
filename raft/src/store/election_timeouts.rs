//! Holds elections back while this member, or its leader, is stalled (see [`stall_detector`]), and
//! while slow disks prolong the last election. Makes room for them while it leads without a quorum.

use std::{sync::Arc, time::Duration};

use kontiki_base::CancellationToken;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::Inner;
use crate::{
    metrics,
    options::Timing,
    stall_detector::{self, ElectionHold, QuorumLoss, TimeoutFactor},
};

/// The timer whose lag shows stalls.
const TICK: Duration = Duration::from_millis(50);

/// Measures lag and enables or disables elections until shutdown.
pub(super) async fn run(inner: Arc<Inner>, timing: Timing, shutdown: CancellationToken) {
    let lease = timing.election_max;
    let (mut hold, mut own_factor) = (ElectionHold::new(lease), TimeoutFactor::new(lease));
    let stalls: &stall_detector::StallDetector = &inner.stall_detector;
    let mut quorum_loss = QuorumLoss::new(lease);
    let mut may_elect_before = true;
    let mut reported = 1;
    loop {
        let before = Instant::now();
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            () = sleep(TICK) => {}
        }
        let now = Instant::now();
        stalls.tick(now, TICK);
        let lag = now.duration_since(before).saturating_sub(TICK);
        metrics::store().tick_lag_seconds.observe(lag.as_secs_f64());
        if lag > lease {
            stalls.record_stall(lag);
        }
        let own = own_factor.tick(lag, inner.health.disk_stutters(), now);
        stalls.set_timeout_factor(own);
        let factor = own.max(inner.health.leaders_timeout_factor());
        report(&mut reported, factor, lag, &timing);
        stalls.set_withholds_heartbeats(quorum_loss.tick(acknowledged(&inner), TICK, factor));
        let leader = inner.leadership.borrow().leader;
        let follows = leader.is_some_and(|leader| leader != inner.identity.member);
        let stalled = hold.tick(lag, now) && follows;
        stalls.set_stalled(stalled);
        let waits = factor > 1 && follows && stalls.leader_silence() < lease * factor;
        let hands_over = inner.handover.tick(follows, now);
        let may_elect = !stalled
            && !hands_over
            && !waits
            && !inner.log.is_election_under_way()
            && inner.corruption.reason().is_none()
            && inner.identity.removal_reason().is_none();
        if may_elect != may_elect_before {
            inner.raft.runtime_config().elect(may_elect);
            may_elect_before = may_elect;
        }
    }
}

/// Identifies the last acknowledgement of a quorum, if this member leads other voters.
fn acknowledged(inner: &Inner) -> Option<impl PartialEq + use<>> {
    let metrics = inner.raft.metrics();
    let metrics = metrics.borrow_watched();
    let needs_others = metrics.membership_config.voter_ids().any(|voter| voter != metrics.id);
    (metrics.state.is_leader() && needs_others)
        .then(|| (metrics.current_term, metrics.last_quorum_acked))
}

/// Logs changes of the factor, and publishes the timeout.
fn report(reported: &mut u32, factor: u32, lag: Duration, timing: &Timing) {
    let timeout = timing.election_max * factor + timing.election_min;
    metrics::health().election_timeout_seconds.set(timeout.as_secs_f64());
    if factor > *reported {
        tracing::info!(
            ?timeout,
            ?lag,
            "election timeout increased: this member or its leader is slow"
        );
    } else if factor < *reported {
        tracing::info!(?timeout, "election timeout decreased");
    }
    *reported = factor;
}
