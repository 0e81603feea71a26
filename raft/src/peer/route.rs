//! Routes around a broken link: a member that cannot be reached directly is called through another
//! one.
//!
//! ```text
//!   m1 ──✗── m2          m1 asks m3 to relay calls to m2, and m2's responses come back the
//!     ╲      ╱           same way. A relayed call is not relayed again, so that there are
//!      ── m3 ──          no loops.
//! ```
//!
//! Each member decides by the outcome of its own calls. The direct route is tested all the time and
//! used as soon as it works. A relayed request may have been applied although no response arrives,
//! as with any other route.

use std::{collections::HashMap, time::Duration};

use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::MemberId;

/// How long all calls must fail before another route is tried: longer than an election, because a
/// dead leader cannot be reached through any member.
const FAILING_MAX: Duration = Duration::from_millis(500);
/// How often the direct route is tested while a relay works.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// How often the direct route is tested before any relay has worked. In that case the member is
/// most likely down and will come back.
const PROBE_UNPROVEN_EVERY: Duration = Duration::from_millis(100);
/// How long no relay is tried after all of them have failed.
const REST_MAX: Duration = Duration::from_secs(3);

/// The route to one member. Pure.
#[derive(Debug, Default)]
struct Route {
    /// Since when all calls on the current route have failed.
    failing: Option<Instant>,
    over: Option<ActiveRelay>,
    /// Relays that have failed.
    tried: Vec<MemberId>,
    rests_until: Option<Instant>,
}

#[derive(Debug)]
struct ActiveRelay {
    by: MemberId,
    /// Cancelled when the relay is dropped: its streams end.
    ended: CancellationToken,
    probed: Instant,
    /// Whether the member was reached through it.
    proven: bool,
}

/// A change of the route that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteChange {
    /// The member is reached through another one.
    Relayed(MemberId),
    /// It is reached directly again.
    Direct,
}

impl Route {
    fn by(&self) -> Option<MemberId> {
        self.over.as_ref().map(|over| over.by)
    }

    fn failed(&mut self, by: Option<MemberId>, others: &[MemberId], now: Instant) {
        // Failures of an earlier route do not count.
        if by != self.by() || self.rests_until.is_some_and(|until| now < until) {
            return;
        }
        let since = *self.failing.get_or_insert(now);
        if now < since + FAILING_MAX {
            return;
        }
        self.drop_relay();
        self.tried.extend(by);
        let Some(next) = others.iter().find(|other| !self.tried.contains(other)) else {
            self.tried.clear();
            self.rests_until = Some(now + REST_MAX);
            return;
        };
        let ended = CancellationToken::new();
        self.over = Some(ActiveRelay { by: *next, ended, probed: now, proven: false });
    }

    fn succeeded(&mut self, by: Option<MemberId>) -> Option<RouteChange> {
        if by.is_none() {
            let relay = self.drop_relay();
            *self = Route::default();
            return relay.is_some_and(|relay| relay.proven).then_some(RouteChange::Direct);
        }
        let over = self.over.as_mut().filter(|over| by == Some(over.by))?;
        let news = !std::mem::replace(&mut over.proven, true);
        let change = news.then_some(RouteChange::Relayed(over.by));
        self.failing = None;
        self.tried.clear();
        change
    }

    fn drop_relay(&mut self) -> Option<ActiveRelay> {
        self.failing = None;
        self.over.take().inspect(|over| over.ended.cancel())
    }

    /// Whether the direct route should be tested now.
    fn is_probe_due(&mut self, now: Instant) -> bool {
        let Some(over) = &mut self.over else { return false };
        let every = if over.proven { PROBE_EVERY } else { PROBE_UNPROVEN_EVERY };
        let due = now >= over.probed + every;
        if due {
            over.probed = now;
        }
        due
    }
}

/// The routes to all members.
#[derive(Default)]
pub(super) struct Routes {
    routes: Mutex<HashMap<MemberId, Route>>,
    members: Mutex<Vec<MemberId>>,
}

/// The route for a call; by default the direct one.
#[derive(Default)]
pub(super) struct SelectedRoute {
    pub(super) by: Option<MemberId>,
    /// Cancelled when the route changes.
    pub(super) ended: Option<CancellationToken>,
    /// Whether the direct route should be tested as well.
    pub(super) probe: bool,
}

impl Routes {
    /// Sets the members that can relay.
    pub(super) fn set_members(&self, others: Vec<MemberId>) {
        *self.members.lock() = others;
    }

    pub(super) fn is_member(&self, member: MemberId) -> bool {
        self.members.lock().contains(&member)
    }

    pub(super) fn select(&self, to: MemberId) -> SelectedRoute {
        let mut routes = self.routes.lock();
        let Some(route) = routes.get_mut(&to) else { return SelectedRoute::default() };
        let probe = route.is_probe_due(Instant::now());
        let Some(over) = &route.over else { return SelectedRoute::default() };
        SelectedRoute { by: Some(over.by), ended: Some(over.ended.clone()), probe }
    }

    /// Records the outcome of a call.
    pub(super) fn report(&self, to: MemberId, by: Option<MemberId>, reached: bool) {
        let change = {
            let mut routes = self.routes.lock();
            if reached {
                routes.get_mut(&to).and_then(|route| route.succeeded(by))
            } else {
                let others = self.members.lock();
                let others: Vec<MemberId> = others.iter().copied().filter(|m| *m != to).collect();
                routes.entry(to).or_default().failed(by, &others, Instant::now());
                None
            }
        };
        match change {
            Some(RouteChange::Relayed(by)) => {
                tracing::info!(member = %to, %by, "the member is called through a relay");
            }
            Some(RouteChange::Direct) => {
                tracing::info!(member = %to, "the member is called directly again")
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MemberId = MemberId(1);
    const B: MemberId = MemberId(2);

    fn after(millis: u64, start: Instant) -> Instant {
        start + Duration::from_millis(millis)
    }

    #[tokio::test]
    async fn broken_link_is_relayed_until_the_direct_route_works() {
        let start = Instant::now();
        let mut route = Route::default();
        route.failed(None, &[A, B], start);
        route.failed(None, &[A, B], after(499, start));
        assert_eq!(route.by(), None, "an election may be in progress");
        route.failed(None, &[A, B], after(500, start));
        assert_eq!(route.by(), Some(A));
        let ended = route.over.as_ref().unwrap().ended.clone();
        assert!(!route.is_probe_due(after(599, start)));
        assert!(route.is_probe_due(after(600, start)), "the member may be back at any time");
        assert_eq!(route.succeeded(Some(A)), Some(RouteChange::Relayed(A)));
        assert_eq!(route.succeeded(Some(A)), None, "no change");
        assert!(!route.is_probe_due(after(1_599, start)));
        assert!(route.is_probe_due(after(1_600, start)));
        // Late failures of the direct route do not count.
        route.failed(None, &[A, B], after(2_000, start));
        assert!(!ended.is_cancelled());
        assert_eq!(route.succeeded(None), Some(RouteChange::Direct));
        assert!(ended.is_cancelled());
        assert_eq!(route.by(), None);
    }

    #[tokio::test]
    async fn failed_relays_are_not_tried_again_for_a_while() {
        let start = Instant::now();
        let mut route = Route::default();
        let mut ways = vec![(0, None)];
        for millis in (0..6_000).step_by(100) {
            let by = route.by();
            route.failed(by, &[A, B], after(millis, start));
            if route.by() != by {
                ways.push((millis, route.by()));
            }
        }
        let expected = [
            (0, None),
            (500, Some(A)),
            (1_100, Some(B)),
            (1_700, None),
            (5_200, Some(A)),
            (5_800, Some(B)),
        ];
        assert_eq!(ways, expected);
        assert_eq!(route.succeeded(None), None, "the failure was not logged");
        let mut alone = Route::default();
        alone.failed(None, &[], start);
        alone.failed(None, &[], after(900, start));
        assert_eq!(alone.by(), None);
    }

    #[tokio::test]
    async fn one_success_resets_the_failure_timer() {
        let start = Instant::now();
        let mut route = Route::default();
        route.failed(None, &[A], start);
        route.succeeded(None);
        route.failed(None, &[A], after(700, start));
        assert_eq!(route.by(), None);
    }
}
