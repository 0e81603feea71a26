//! The work queue of one controller. Keys are deduplicated, and only one worker at a time processes
//! a key.
//!
//! It is bounded by the number of objects. A key that is added while a worker has it is queued again
//! afterwards. Rechecks and back-off are timers in the same queue.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Duration,
};

use kontiki_base::backoff::Backoff;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{deadlines::Deadlines, metrics::QueueMetrics, postponed::Postponed};
use crate::{cluster_cache::Key, controller::Urgency};

const BACKOFF_FIRST: Duration = Duration::from_millis(5);
const BACKOFF_LIMIT: Duration = Duration::from_secs(60);
/// The shortest useful batch interval. No further change would arrive in less time.
const BATCH_PERIOD_MIN: Duration = Duration::from_millis(5);
/// How long a minor change waits for one that it can be written with.
const MINOR_WAIT: Duration = Duration::from_secs(1);
/// Users can choose deadlines that lie beyond the clock's range. An early attempt only sets the
/// timer again.
const TIMER_MAX: Duration = Duration::from_hours(365 * 24);

/// When a key is due again after an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// After a change, or after this time without one.
    Recheck(Option<Duration>),
    /// At once: what the controller waited for has arrived.
    Now,
    /// After a back-off, because the attempt failed.
    Retry,
}

/// The queue; see the module.
pub(crate) struct Queue {
    state: Mutex<State>,
    changed: Notify,
    metrics: QueueMetrics,
}

#[derive(Default)]
struct State {
    open: bool,
    ready: VecDeque<Key>,
    added: HashMap<Key, Instant>,
    working: HashSet<Key>,
    dirty: HashSet<Key>,
    timers: Deadlines,
    backoff: HashMap<Key, Backoff>,
    /// Keys with urgent changes that wait for the end of their batch period.
    batches: Deadlines,
    postponed: Postponed,
}

impl Queue {
    /// A closed queue.
    pub(crate) fn new(name: &str) -> Queue {
        Queue { state: Mutex::default(), changed: Notify::new(), metrics: QueueMetrics::new(name) }
    }

    /// Begins to accept keys.
    pub(crate) fn open(&self) {
        *self.state.lock() = State { open: true, ..State::default() };
        self.metrics.depth.set(0.0);
        self.metrics.running.lock().clear();
    }

    /// Removes all keys and accepts no more.
    pub(crate) fn close(&self) {
        *self.state.lock() = State::default();
        self.metrics.depth.set(0.0);
        self.metrics.running.lock().clear();
    }

    /// Adds keys that a change concerns.
    pub(crate) fn add(&self, keys: impl IntoIterator<Item = Key>) {
        let mut state = self.state.lock();
        if !state.open {
            return;
        }
        let mut any = false;
        for key in keys {
            any |= state.add(key, &self.metrics);
        }
        drop(state);
        if any {
            self.changed.notify_one();
        }
    }

    /// Queues a key after `period` or later, so that one attempt handles all changes within that time.
    pub(crate) fn add_change(&self, key: Key, urgency: Urgency, period: Duration) {
        let period = if period < BATCH_PERIOD_MIN { Duration::ZERO } else { period };
        if urgency == Urgency::Urgent && period.is_zero() {
            return self.add([key]);
        }
        let mut state = self.state.lock();
        if !state.open {
            return;
        }
        let first = state.next_due();
        let now = Instant::now();
        match urgency {
            Urgency::Urgent => state.batches.insert(key, now + period),
            Urgency::Ordinary => state.postponed.ordinary.insert(key, now + period),
            Urgency::Minor => state.postponed.minor.insert(key, now + period.max(MINOR_WAIT)),
        }
        if state.next_due() != first {
            self.changed.notify_one();
        }
    }

    /// Returns how long the key has waited that has `ahead` others before it, or zero without one.
    pub(crate) fn wait_behind(&self, ahead: usize) -> Duration {
        let state = self.state.lock();
        let added = state.ready.get(ahead).and_then(|key| state.added.get(key));
        added.map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The next key to work on.
    pub(crate) async fn next(&self) -> Key {
        loop {
            let changed = self.changed.notified();
            let until = {
                let mut state = self.state.lock();
                state.fire_timers(&self.metrics);
                if let Some(key) = state.take(&self.metrics) {
                    // Wake another worker for the rest.
                    if !state.ready.is_empty() || state.next_due().is_some() {
                        self.changed.notify_one();
                    }
                    return key;
                }
                state.next_due()
            };
            match until {
                Some(at) => tokio::select! { biased;
                    () = changed => {}
                    () = tokio::time::sleep_until(at) => {}
                },
                None => changed.await,
            }
        }
    }

    /// Ends an attempt at a key. Returns the time until the next one, if no change comes first.
    pub(crate) fn done(&self, key: &Key, next: Next, took: Duration) -> Option<Duration> {
        self.metrics.work.observe(took.as_secs_f64());
        self.metrics.running.lock().remove(key);
        let mut state = self.state.lock();
        if !state.open || !state.working.remove(key) {
            return None;
        }
        state.postponed.end_attempt(key);
        let dirty = state.dirty.remove(key);
        let delay = match next {
            Next::Retry => {
                self.metrics.retries.inc();
                let backoff = state
                    .backoff
                    .entry(key.clone())
                    .or_insert(Backoff::new(BACKOFF_FIRST, BACKOFF_LIMIT));
                // No jitter, as in client-go's work queues: only the leader retries.
                let delay = backoff.next_exact_delay();
                // Back off even if the key is dirty: the failed attempt's own writes may be the
                // cause.
                state.postponed.remove(key);
                state.set_timer(key, Some(delay));
                Some(delay)
            }
            Next::Recheck(recheck) => {
                state.backoff.remove(key);
                state.set_timer(key, recheck);
                if dirty {
                    state.add(key.clone(), &self.metrics);
                }
                recheck
            }
            Next::Now => {
                state.backoff.remove(key);
                state.set_timer(key, None);
                state.add(key.clone(), &self.metrics);
                Some(Duration::ZERO)
            }
        };
        drop(state);
        self.changed.notify_one();
        delay
    }
}

impl State {
    fn add(&mut self, key: Key, metrics: &QueueMetrics) -> bool {
        if self.working.contains(&key) {
            self.dirty.insert(key);
            return false;
        }
        if self.added.contains_key(&key) {
            return false;
        }
        metrics.adds.inc();
        self.added.insert(key.clone(), Instant::now());
        self.ready.push_back(key);
        metrics.depth.inc();
        true
    }

    fn take(&mut self, metrics: &QueueMetrics) -> Option<Key> {
        let key = self.ready.pop_front()?;
        metrics.depth.dec();
        if let Some(added) = self.added.remove(&key) {
            metrics.waited.observe(added.elapsed().as_secs_f64());
        }
        // The attempt sees all changes that have been queued so far.
        self.timers.remove(&key);
        self.batches.remove(&key);
        self.postponed.remove(&key);
        self.working.insert(key.clone());
        metrics.running.lock().insert(key.clone(), Instant::now());
        Some(key)
    }

    fn set_timer(&mut self, key: &Key, delay: Option<Duration>) {
        self.timers.remove(key);
        if let Some(delay) = delay {
            self.timers.insert(key.clone(), Instant::now() + delay.min(TIMER_MAX));
        }
    }

    fn next_due(&self) -> Option<Instant> {
        [self.timers.first(), self.batches.first(), self.postponed.next_due()]
            .into_iter()
            .flatten()
            .min()
    }

    fn fire_timers(&mut self, metrics: &QueueMetrics) {
        let now = Instant::now();
        while let Some((_, key)) = self.batches.pop_due(now).or_else(|| self.timers.pop_due(now)) {
            self.add(key, metrics);
        }
        while let Some((due, key)) = self.postponed.pop(now, |key| self.working.contains(key)) {
            if self.add(key.clone(), metrics) {
                // The metrics show this wait too.
                self.added.insert(key, due);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::runtime::postponed::{COUNTED_MAX, WAIT_MAX};

    fn key(name: &str) -> Key {
        Key::new("", name)
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_is_that_of_the_key_at_a_place() {
        let queue = Queue::new("test");
        queue.open();
        for name in ["a", "b"] {
            queue.add([key(name)]);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let waits = || [0, 1, 2].map(|ahead| queue.wait_behind(ahead).as_secs());
        assert_eq!(waits(), [2, 1, 0]);
        queue.next().await;
        assert_eq!(waits(), [1, 0, 0]);
    }

    #[tokio::test]
    async fn key_added_during_an_attempt_is_queued_again() {
        let queue = Queue::new("test");
        queue.open();
        queue.add([key("a"), key("a"), key("b")]);
        assert_eq!(queue.next().await, key("a"));
        queue.add([key("a")]);
        assert_eq!(queue.next().await, key("b"));
        queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
        assert_eq!(queue.next().await, key("a"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_recheck_beyond_the_clocks_range_comes_after_a_year() {
        let queue = Queue::new("test");
        queue.open();
        queue.add([key("a")]);
        queue.next().await;
        let start = Instant::now();
        let delay = Duration::from_secs(i64::MAX.unsigned_abs());
        queue.done(&key("a"), Next::Recheck(Some(delay)), Duration::ZERO);
        assert_eq!(queue.next().await, key("a"));
        assert_eq!(start.elapsed().as_secs(), TIMER_MAX.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn changes_within_a_batch_period_make_one_attempt() {
        let queue = Queue::new("test");
        let period = Duration::from_millis(100);
        queue.open();
        queue.add([key("a")]);
        queue.next().await;
        let start = Instant::now();
        queue.add_change(key("a"), Urgency::Urgent, period);
        queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
        tokio::time::sleep(period / 2).await;
        queue.add_change(key("a"), Urgency::Urgent, period);
        assert_eq!((queue.next().await, start.elapsed()), (key("a"), period));
        queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
        assert!(tokio::time::timeout(period * 2, queue.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_minor_change_is_handled_with_the_next_one_or_after_its_wait() {
        let queue = Queue::new("test");
        queue.open();
        for (next, wait) in [
            (Urgency::Urgent, Duration::ZERO),
            (Urgency::Ordinary, Duration::ZERO),
            (Urgency::Minor, MINOR_WAIT),
        ] {
            let start = Instant::now();
            queue.add_change(key("a"), Urgency::Minor, Duration::ZERO);
            queue.add_change(key("a"), next, Duration::ZERO);
            assert_eq!((queue.next().await, start.elapsed()), (key("a"), wait));
            queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
            assert!(tokio::time::timeout(WAIT_MAX, queue.next()).await.is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_attempts_postpone_only_what_is_not_urgent_and_not_for_ever() {
        let queue = Queue::new("test");
        queue.open();
        let start = Instant::now();
        queue.add_change(key("A minor one"), Urgency::Minor, Duration::ZERO);
        for name in 'a'..='z' {
            queue.add_change(key(&name.to_string()), Urgency::Ordinary, Duration::ZERO);
        }
        assert_eq!([queue.next().await, queue.next().await], [key("a"), key("b")]);
        queue.add_change(key("urgent"), Urgency::Urgent, Duration::ZERO);
        assert_eq!(queue.next().await, key("urgent"));
        queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
        assert_eq!((queue.next().await, start.elapsed()), (key("c"), Duration::ZERO));
        assert_eq!((queue.next().await, start.elapsed()), (key("d"), COUNTED_MAX));
        while queue.next().await != key("z") {}
        assert_eq!(start.elapsed(), WAIT_MAX);
        assert_eq!(queue.next().await, key("A minor one"));
    }

    #[tokio::test(start_paused = true)]
    async fn changes_of_keys_that_are_worked_on_delay_no_others() {
        let queue = Queue::new("test");
        queue.open();
        let start = Instant::now();
        queue.add([key("a"), key("b")]);
        for name in [queue.next().await, queue.next().await, key("c")] {
            queue.add_change(name, Urgency::Ordinary, Duration::ZERO);
        }
        assert_eq!(queue.next().await, key("c"));
        queue.done(&key("a"), Next::Recheck(None), Duration::ZERO);
        assert_eq!((queue.next().await, start.elapsed()), (key("a"), Duration::ZERO));
    }

    #[tokio::test]
    async fn backoff_holds_even_if_the_key_changes() {
        let queue = Queue::new("test");
        queue.open();
        queue.add([key("a")]);
        let start = Instant::now();
        for _ in 0..4 {
            assert_eq!(queue.next().await, key("a"));
            queue.add([key("a")]);
            queue.add_change(key("a"), Urgency::Ordinary, Duration::ZERO);
            queue.done(&key("a"), Next::Retry, Duration::ZERO);
        }
        assert_eq!(queue.next().await, key("a"));
        // 5 + 10 + 20 + 40 ms
        assert!(start.elapsed() >= Duration::from_millis(75));
    }

    #[tokio::test]
    async fn recheck_replaces_the_previous_one() {
        let queue = Queue::new("test");
        queue.open();
        queue.add([key("a")]);
        queue.next().await;
        let minute = Some(Duration::from_secs(60));
        assert_eq!(queue.done(&key("a"), Next::Recheck(minute), Duration::ZERO), minute);
        queue.add([key("a")]);
        queue.next().await;
        let recheck = Duration::from_millis(20);
        queue.done(&key("a"), Next::Recheck(Some(recheck)), Duration::ZERO);
        let start = Instant::now();
        queue.next().await;
        assert!((recheck..Duration::from_secs(30)).contains(&start.elapsed()));
    }

    #[tokio::test]
    async fn closing_removes_all_keys() {
        let queue = Queue::new("test");
        queue.add([key("a")]);
        queue.open();
        queue.add([key("b")]);
        assert_eq!(queue.next().await, key("b"));
        queue.close();
        queue.done(&key("b"), Next::Now, Duration::ZERO);
        assert!(queue.next().now_or_never().is_none());
    }
}
