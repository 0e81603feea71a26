//! A clock that stands still while the process does.
//!
//! A server that is stopped again and again, as on an overcommitted host, is only a slower server.
//! By the wall clock, each stop would look like a backlog, and no pace could make it go away.

use std::{io, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

const TICK: Duration = Duration::from_millis(100);
/// The rest of a longer gap between ticks is a stop. A quota of CPU makes a tick late by less.
const GAP_MAX: Duration = Duration::from_millis(200);
/// The load itself may cause the stops, as by swapping. So this share of a gap always counts.
const COUNTED_SHARE_MIN: f64 = 0.2;

/// Clones share the time. It is that of the wall clock until the first tick.
#[derive(Clone, Default)]
pub(crate) struct RunningClock(Arc<Mutex<Stops>>);

#[derive(Default)]
struct Stops {
    last_tick: Option<Instant>,
    before_last_tick: Duration,
}

impl Stops {
    /// Includes a stop that has just ended, because other threads may run before the next tick.
    fn until(&self, now: Instant) -> Duration {
        let gap = self.last_tick.map_or(Duration::ZERO, |tick| now - tick);
        let counted = GAP_MAX.max(gap.mul_f64(COUNTED_SHARE_MIN));
        self.before_last_tick + gap.saturating_sub(counted)
    }
}

impl RunningClock {
    pub(crate) fn now(&self) -> Instant {
        let stops = self.0.lock();
        let now = Instant::now();
        now - stops.until(now)
    }

    /// Records that the process runs.
    pub(crate) fn tick(&self) {
        let mut stops = self.0.lock();
        let now = Instant::now();
        *stops = Stops { last_tick: Some(now), before_last_tick: stops.until(now) };
    }

    /// Ticks until all clones are dropped. It needs a thread, because a busy runtime is no stop.
    pub(crate) fn start(&self) -> io::Result<()> {
        let stops = Arc::downgrade(&self.0);
        let ticking = move || {
            while stops.upgrade().map(|stops| RunningClock(stops).tick()).is_some() {
                thread::sleep(TICK);
            }
        };
        thread::Builder::new().name("running-clock".to_owned()).spawn(ticking).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_long_gaps_between_ticks_are_left_out() {
        let clock = RunningClock::default();
        let start = clock.now();
        for (gap, expected) in [(900, 900), (190, 1_090), (700, 1_290), (5_000, 2_290)] {
            tokio::time::sleep(Duration::from_millis(gap)).await;
            let before_tick = clock.now();
            clock.tick();
            assert_eq!(clock.now(), before_tick);
            assert_eq!((before_tick - start).as_millis(), expected);
        }
    }
}
