//! Detects that this member was stalled, and decides what that means for elections.
//!
//! A member that was stalled sees its lease expire while the leader's heartbeats wait in its
//! sockets. So it reads those before it campaigns. A member that is stalled all the time campaigns
//! in the end, or a slow cluster would never have a leader.
//!
//! Where stalls do not end, election timeouts widen. Openraft's are fixed when it starts, so a
//! follower disables elections until the leader has been silent for as many leases as the factor
//! says. A broken connection is no silence: after one, members campaign as early as ever.

mod grace;
mod handover;
mod quorum_loss;

use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use self::grace::Grace;
pub(crate) use self::{handover::Handover, quorum_loss::QuorumLoss};

/// The longest time for which a constantly stalled member holds elections back, in leader leases.
const HELD_BACK_LEASES_MAX: u32 = 6;
/// Election timeouts widen to this multiple of the configured ones at most.
const TIMEOUT_FACTOR_MAX: u32 = 4;
/// How often timeouts may widen, and how long there must be no stall before they narrow.
const WIDEN_EVERY: Duration = Duration::from_secs(1);
const NARROW_AFTER: Duration = Duration::from_secs(10);

/// What is known of this member's stalls, shared by all that act on it.
pub(crate) struct StallDetector {
    stalled: AtomicBool,
    withholds_heartbeats: AtomicBool,
    timeout_factor: AtomicU32,
    start: Instant,
    /// When a leader was last heard, in milliseconds since `start`.
    leader_heard: AtomicU64,
    /// The duration and the end of each recent stall.
    stalls: Mutex<Vec<(Duration, Instant)>>,
    grace: Mutex<Grace>,
}

impl StallDetector {
    pub(crate) fn new(lease: Duration) -> StallDetector {
        StallDetector {
            stalled: AtomicBool::new(false),
            withholds_heartbeats: AtomicBool::new(false),
            timeout_factor: AtomicU32::new(1),
            start: Instant::now(),
            leader_heard: AtomicU64::new(0),
            stalls: Mutex::default(),
            grace: Mutex::new(Grace::new(lease)),
        }
    }

    /// Records that this member runs, and that it will say so again after `interval`.
    pub(crate) fn tick(&self, now: Instant, interval: Duration) {
        self.grace.lock().tick(now, interval);
    }

    /// Records that the leader is gone, and not only paused.
    pub(crate) fn lost_leader(&self) {
        self.grace.lock().lost_leader();
    }

    /// Whether a pause of this member may be the only reason why it misses its leader.
    pub(crate) fn gives_leader_grace(&self) -> bool {
        self.grace.lock().lasts(Instant::now())
    }

    /// Whether this member was stalled just now, so that heartbeats of the leader may be unread.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
    }

    /// Whether this member leads without a quorum, and [lets the others elect](QuorumLoss).
    pub(crate) fn withholds_heartbeats(&self) -> bool {
        self.withholds_heartbeats.load(Ordering::Relaxed)
    }

    pub(crate) fn set_withholds_heartbeats(&self, withholds: bool) {
        self.withholds_heartbeats.store(withholds, Ordering::Relaxed);
    }

    pub(crate) fn record_stall(&self, duration: Duration) {
        let mut stalls = self.stalls.lock();
        stalls.retain(|(_, end)| end.elapsed() < NARROW_AFTER);
        stalls.push((duration, Instant::now()));
    }

    /// Returns how long the longest recent stall took, or zero if there was none.
    pub(crate) fn recent_stall(&self) -> Duration {
        let stalls = self.stalls.lock();
        let recent = stalls.iter().filter(|(_, end)| end.elapsed() < NARROW_AFTER);
        recent.map(|(duration, _)| *duration).max().unwrap_or_default()
    }

    /// By how much this member's own stalls widen election timeouts.
    pub(crate) fn timeout_factor(&self) -> u32 {
        self.timeout_factor.load(Ordering::Relaxed)
    }

    pub(crate) fn set_timeout_factor(&self, factor: u32) {
        self.timeout_factor.store(factor, Ordering::Relaxed);
    }

    /// Records that a leader was heard.
    pub(crate) fn heard_leader(&self) {
        let millis = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.leader_heard.store(millis, Ordering::Relaxed);
        self.grace.lock().heard_leader();
    }

    /// How long no leader has been heard.
    pub(crate) fn leader_silence(&self) -> Duration {
        let heard = Duration::from_millis(self.leader_heard.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(heard)
    }
}

/// Decides from the lag of a timer whether a member holds elections back. Pure.
#[derive(Debug)]
pub(crate) struct ElectionHold {
    lease: Duration,
    since: Option<Instant>,
    until: Option<Instant>,
}

impl ElectionHold {
    pub(crate) fn new(lease: Duration) -> ElectionHold {
        ElectionHold { lease, since: None, until: None }
    }

    /// Takes one tick that came `lag` too late; `true` holds elections back.
    pub(crate) fn tick(&mut self, lag: Duration, now: Instant) -> bool {
        if lag > self.lease / 3 {
            self.since.get_or_insert(now);
            self.until = Some(now + self.lease / 2);
        }
        let holds = self.until.is_some_and(|until| now < until);
        if !holds {
            self.since = None;
            return false;
        }
        self.since.is_some_and(|since| now < since + self.lease * HELD_BACK_LEASES_MAX)
    }
}

/// Decides from the lag of a timer by how much election timeouts widen. Pure.
#[derive(Debug)]
pub(crate) struct TimeoutFactor {
    lease: Duration,
    factor: u32,
    last_stall: Option<Instant>,
    last_change: Option<Instant>,
}

impl TimeoutFactor {
    pub(crate) fn new(lease: Duration) -> TimeoutFactor {
        TimeoutFactor { lease, factor: 1, last_stall: None, last_change: None }
    }

    /// Takes one tick: by how much it was late, and whether the log's disk stutters.
    pub(crate) fn tick(&mut self, lag: Duration, disk_stutters: bool, now: Instant) -> u32 {
        let has_passed = |span: Duration, since: Option<Instant>| {
            since.is_none_or(|since| now.saturating_duration_since(since) >= span)
        };
        if lag > self.lease / 2 || disk_stutters {
            self.last_stall = Some(now);
            if self.factor < TIMEOUT_FACTOR_MAX && has_passed(WIDEN_EVERY, self.last_change) {
                self.factor *= 2;
                self.last_change = Some(now);
            }
        } else if self.factor > 1
            && has_passed(NARROW_AFTER, self.last_stall)
            && has_passed(NARROW_AFTER, self.last_change)
        {
            self.factor /= 2;
            self.last_change = Some(now);
        }
        self.factor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(300);
    const STALL: Duration = Duration::from_millis(160);

    #[tokio::test(start_paused = true)]
    async fn a_short_stall_does_not_hide_a_long_one() {
        let stalls = StallDetector::new(LEASE);
        for (millis, expected) in [(1_400, 1_400), (1_000, 1_400), (400, 1_000), (400, 400)] {
            stalls.record_stall(Duration::from_millis(millis));
            assert_eq!(stalls.recent_stall().as_millis(), expected);
            tokio::time::advance(Duration::from_secs(6)).await;
        }
    }

    #[tokio::test]
    async fn stalled_member_holds_elections_back_for_six_leases_at_most() {
        let mut hold = ElectionHold::new(LEASE);
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let stall = Duration::from_millis(120);
        assert!(!hold.tick(Duration::from_millis(20), at(0)), "a small lag is no stall");
        assert!(hold.tick(stall, at(150)));
        assert!(hold.tick(Duration::ZERO, at(175)), "unread heartbeats come first");
        assert!(!hold.tick(Duration::ZERO, at(301)));
        let mut held = 0;
        for tick in 0..100 {
            held += u32::from(hold.tick(stall, at(1_000 + tick * 145)));
        }
        assert_eq!(held, 13, "six leases of 300 ms in ticks of 145 ms");
    }

    #[tokio::test]
    async fn election_timeouts_widen_during_stalls_and_narrow_after_them() {
        let mut factor = TimeoutFactor::new(LEASE);
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let seen = [
            factor.tick(LEASE / 3, false, at(0)),
            factor.tick(STALL, false, at(50)),
            factor.tick(STALL, false, at(100)),
            factor.tick(STALL, false, at(1_050)),
            factor.tick(STALL, true, at(9_000)),
            factor.tick(Duration::ZERO, true, at(10_000)),
            factor.tick(Duration::ZERO, false, at(19_900)),
            factor.tick(Duration::ZERO, false, at(20_000)),
            factor.tick(Duration::ZERO, false, at(25_000)),
            factor.tick(Duration::ZERO, false, at(30_000)),
            factor.tick(Duration::ZERO, false, at(99_000)),
        ];
        assert_eq!(seen, [1, 2, 2, 4, 4, 4, 4, 2, 2, 1, 1]);
    }
}
