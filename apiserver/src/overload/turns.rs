//! Shares the accepted changes of pods equally among users.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{BUSY, RECHECK, pace::Pace, places::Places};

/// A busy server refuses the requests of a flood after this time, so that little is left when it ends.
const FLOOD_WAIT_MAX: Duration = Duration::from_secs(5);
/// A refusal after this time comes before the request's timeout, which leaves its outcome unknown.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// Timers have this resolution.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// Serves its waiters in the order of their arrival.
type Queue = tokio::sync::Mutex<()>;

pub(super) struct Turns {
    pace: Mutex<Pace>,
    places: Places<Queue>,
    /// The first request of each user waits here.
    firsts: Queue,
}

impl Turns {
    pub(super) fn new() -> Turns {
        Turns {
            pace: Mutex::new(Pace::new(Instant::now())),
            places: Places::new(),
            firsts: Queue::default(),
        }
    }

    /// Accepts a change if the cluster is not overloaded.
    pub(super) fn passes_freely(&self, delay: Duration) -> bool {
        let mut pace = self.pace.lock();
        let now = Instant::now();
        !pace.applies(delay, now) && pace.take_turn(delay, now).is_ok()
    }

    pub(super) fn are_needed(&self, delay: Duration) -> bool {
        self.pace.lock().applies(delay, Instant::now())
    }

    /// Receives a request's body and waits for a turn. Returns `false` if the request is refused.
    pub(super) async fn wait<T, E>(
        &self,
        user: &str,
        body: impl Future<Output = Result<T, E>>,
        delay: impl Fn() -> Duration,
    ) -> Result<bool, E> {
        let Some(place) = self.places.take(user) else { return Ok(false) };
        body.await?;
        let turn = async {
            let _first_of_user = place.of_user().lock().await;
            let _first_of_all = self.firsts.lock().await;
            while let Err(wait) = self.take_turn(delay()) {
                sleep(wait.max(SLEEP_MIN)).await;
            }
        };
        let floods = async {
            sleep(FLOOD_WAIT_MAX).await;
            while !place.is_part_of_flood() || delay() < BUSY {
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
}
