//! The health of the members, and what the leader does about it.
//!
//! Every second a member checks its disk, and the leader asks the other voters for their health. An
//! unhealthy leader transfers leadership to a healthy voter. While no majority of the voters has free
//! disk space, puts are refused. Both end by themselves when the disks have recovered.

mod decisions;
mod disk_space;
mod handover;
mod own_disk;
mod progress;
mod voters;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::decisions::{HandoverReason, VoterHealth};
pub(super) use self::own_disk::SpaceProbe;
use super::{Inner, Store};
use crate::{
    disk::{SpaceLevel, UsualFsync},
    metrics,
    peer::{LeaderStatus, MemberHealth},
    types::MemberId,
};

/// How often a member checks its disk, and the leader the other voters.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a leader's status is valid.
const LEADER_STATUS_MAX: Duration = Duration::from_secs(5);

/// What a member knows about its own health and its leader's.
#[derive(Default)]
pub(crate) struct Health {
    own: Mutex<MemberHealth>,
    disk_stutters: AtomicBool,
    usual_fsync: UsualFsync,
    /// Whether this member leads and too few voters have free disk space.
    refuses_puts: AtomicBool,
    leader: Mutex<Option<(LeaderStatus, Instant)>>,
}

impl Health {
    pub(super) fn own(&self) -> MemberHealth {
        *self.own.lock()
    }

    /// Records what the leader says about itself.
    pub(super) fn hear_leader(&self, status: LeaderStatus) {
        *self.leader.lock() = Some((status, Instant::now()));
    }

    fn leader(&self) -> Option<LeaderStatus> {
        let heard = *self.leader.lock();
        heard.filter(|(_, at)| at.elapsed() < LEADER_STATUS_MAX).map(|(status, _)| status)
    }

    /// Whether the log's fsyncs are repeatedly late.
    pub(super) fn disk_stutters(&self) -> bool {
        self.disk_stutters.load(Ordering::Relaxed)
    }

    /// Whether this member's disk is full, or too few voters' disks have free space.
    pub(super) fn is_short_of_space(&self) -> bool {
        self.own().space != SpaceLevel::Enough || self.refuses_puts()
    }

    /// Whether this member leads, and too few voters have free disk space.
    pub(super) fn refuses_puts(&self) -> bool {
        self.refuses_puts.load(Ordering::Relaxed)
    }

    /// By how much the leader wants election timeouts widened.
    pub(super) fn leaders_timeout_factor(&self) -> u32 {
        self.leader().map_or(1, |status| status.timeout_factor)
    }

    /// Whether the disk has space for what a leader appends. While a leader accepts no puts, it only
    /// appends what the [reserve](super::reserve) has room for.
    pub(super) fn may_append(&self) -> bool {
        let is_critical = self.own().space == SpaceLevel::Critical;
        !is_critical || self.leader().is_some_and(|status| !status.accepts_puts)
    }
}

impl Store {
    /// Returns a handle that follows the usual duration of this member's fsyncs.
    pub fn usual_fsync(&self) -> UsualFsync {
        self.0.health.usual_fsync.clone()
    }
}

/// Checks the members' health until shutdown.
pub(super) async fn run(
    inner: Arc<Inner>,
    mut probe: SpaceProbe,
    lease: Duration,
    shutdown: CancellationToken,
) {
    let mut voters: BTreeMap<MemberId, VoterHealth> = BTreeMap::new();
    let mut last_handover: Option<Instant> = None;
    let mut slow_leader_heard: Option<Instant> = None;
    let mut behind = progress::MembersBehind::new();
    loop {
        tokio::select! { biased;
            () = shutdown.cancelled() => return,
            () = sleep(CHECK_EVERY) => {}
        }
        inner.check_own_disk(probe.read().await, probe.reserve, lease);
        metrics::health().stalled_members.set(inner.count_stalled(&mut behind));
        if inner.leadership.borrow().fence.is_none() {
            // A disk that is slow without the work of leading is itself at fault.
            if inner.health.own().slow {
                slow_leader_heard = None;
            } else if inner.health.leaders_timeout_factor() > 1 {
                slow_leader_heard = Some(Instant::now());
            }
            voters.clear();
            inner.health.refuses_puts.store(false, Ordering::Relaxed);
            metrics::health().takes_puts.set(0);
            inner.wake_reclaimer();
            continue;
        }
        inner.query_voters(&mut voters).await;
        // A predecessor that has died or restarts did not leave because of the work of leading.
        if slow_leader_heard.is_some_and(|at| at.elapsed() < LEADER_STATUS_MAX)
            && voters.values().any(|voter| !voter.responds)
        {
            slow_leader_heard = None;
        }
        let own = inner.health.own();
        inner.decide_on_puts(&own, &voters);
        inner.wake_reclaimer();
        let since = last_handover.map(|at| at.elapsed());
        if let Some((mut candidates, reason)) = decisions::handover(&own, &voters, since) {
            for witness in inner.members().iter().filter(|member| member.is_witness()) {
                candidates.remove(&witness.id);
            }
            let stays = reason == HandoverReason::Slow
                && decisions::bears_slowness(&own, slow_leader_heard.map(|at| at.elapsed()));
            if stays || candidates.is_empty() {
                continue;
            }
            last_handover = Some(Instant::now());
            inner.hand_leadership_over(&own, &candidates, reason, lease / 2).await;
        }
    }
}
