//! Measures how long requests stand in a server, whether for seats, CPU, disk or the leader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::running_clock::RunningClock;

/// This many of the oldest requests are ignored: a few slow ones are no backlog.
pub(crate) const STRAGGLERS: usize = 7;
/// The delay is the lowest of this period and the last one, so that a burst, an election or a pause
/// does not count if the server catches up.
pub(crate) const PERIOD: Duration = Duration::from_millis(500);

/// The arrival of a request, and a number that makes it unique.
type Key = (Instant, u64);

pub(crate) struct Backlog(Arc<Mutex<State>>);

struct State {
    clock: RunningClock,
    unanswered: BTreeSet<Key>,
    arrivals: u64,
    period_start: Instant,
    lowest: Duration,
    lowest_before: Duration,
}

impl State {
    fn sample(&mut self) -> Duration {
        let now = self.clock.now();
        let oldest = self.unanswered.iter().nth(STRAGGLERS);
        let age = oldest.map_or(Duration::ZERO, |(arrival, _)| now - *arrival);
        if now - self.period_start >= PERIOD {
            self.period_start = now;
            self.lowest_before = std::mem::replace(&mut self.lowest, age);
        }
        self.lowest = self.lowest.min(age);
        self.lowest.min(self.lowest_before)
    }
}

impl Backlog {
    pub(crate) fn new(clock: &RunningClock) -> Backlog {
        Backlog(Arc::new(Mutex::new(State {
            clock: clock.clone(),
            unanswered: BTreeSet::new(),
            arrivals: 0,
            period_start: clock.now(),
            lowest: Duration::ZERO,
            lowest_before: Duration::ZERO,
        })))
    }

    pub(crate) fn enter(&self) -> Entry {
        let mut state = self.0.lock();
        state.arrivals += 1;
        let key = (state.clock.now(), state.arrivals);
        state.unanswered.insert(key);
        Entry { state: self.0.clone(), key }
    }

    pub(crate) fn delay(&self) -> Duration {
        self.0.lock().sample()
    }

    pub(crate) fn unanswered(&self) -> usize {
        self.0.lock().unanswered.len()
    }
}

/// Keeps a request in the backlog until it is dropped.
pub(crate) struct Entry {
    state: Arc<Mutex<State>>,
    key: Key,
}

impl Entry {
    /// Leaves the time of `waiting` out, because it is not the server's.
    pub(crate) async fn excluding<T>(&mut self, waiting: impl Future<Output = T>) -> T {
        let started = {
            let mut state = self.state.lock();
            state.unanswered.remove(&self.key);
            state.clock.now()
        };
        let output = waiting.await;
        let mut state = self.state.lock();
        self.key.0 += state.clock.now() - started;
        state.unanswered.insert(self.key);
        output
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.unanswered.remove(&self.key);
        state.sample();
    }
}
