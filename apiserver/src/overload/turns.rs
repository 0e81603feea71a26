//! Shares the accepted changes of pods equally among users.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{BUSY, RECHECK, WAITING_MAX, pace::Pace};

/// A user with at most this many waiting requests is only slowed down.
pub(super) const MODEST: usize = 32;
/// A busy server refuses the requests of other users after this time, so that little is left when a
/// flood ends.
const FLOOD_WAIT_MAX: Duration = Duration::from_secs(5);
/// A refusal after this time comes before the request's timeout, which leaves its outcome unknown.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// Timers have this resolution.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// Serves its waiters in the order of their arrival.
type Queue = tokio::sync::Mutex<()>;

pub(super) struct Turns {
    pace: Mutex<Pace>,
    /// Each waiting request holds a reference to its user's queue.
    by_user: Mutex<HashMap<String, Weak<Queue>>>,
    /// The first request of each user waits here.
    firsts: Queue,
    waiting: Semaphore,
}

impl Turns {
    pub(super) fn new() -> Turns {
        Turns {
            pace: Mutex::new(Pace::new(Instant::now())),
            by_user: Mutex::default(),
            firsts: Queue::default(),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Accepts a change if the cluster is not overloaded.
    pub(super) fn passes_freely(&self, delay: Duration) -> bool {
        let mut pace = self.pace.lock();
        let now = Instant::now();
        !pace.applies(delay, now) && pace.take_turn(delay, now).is_ok()
    }

    /// Receives a request's body and waits for a turn. Returns `false` if the request is refused.
    pub(super) async fn wait<T, E>(
        &self,
        user: &str,
        body: impl Future<Output = Result<T, E>>,
        delay: impl Fn() -> Duration,
    ) -> Result<bool, E> {
        let queue = self.queue_of(user);
        // One user must not take all places.
        if Arc::strong_count(&queue) > self.waiting.available_permits().max(MODEST) {
            return Ok(false);
        }
        let Ok(_place) = self.waiting.try_acquire() else { return Ok(false) };
        body.await?;
        let turn = async {
            let _first_of_user = queue.lock().await;
            let _first_of_all = self.firsts.lock().await;
            while let Err(wait) = self.take_turn(delay()) {
                sleep(wait.max(SLEEP_MIN)).await;
            }
        };
        let floods = async {
            sleep(FLOOD_WAIT_MAX).await;
            while Arc::strong_count(&queue) <= MODEST || delay() < BUSY {
                sleep(RECHECK).await;
            }
        };
        tokio::select! { biased;
            () = turn => Ok(true),
            _ = timeout(WAIT_MAX, floods) => Ok(false),
        }
    }

    fn take_turn(&self, delay: Duration) -> Result<(), Duration> {
        self.pace.lock().take_turn(delay, Instant::now())
    }

    fn queue_of(&self, user: &str) -> Arc<Queue> {
        let mut by_user = self.by_user.lock();
        by_user.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            by_user.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::default();
            by_user.insert(user.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}
