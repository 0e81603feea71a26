//! Shares the accepted changes of pods equally among users.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    BUSY, RECHECK,
    pace::Pace,
    places::{MODEST, Places},
};
use crate::running_clock::RunningClock;

/// A busy server refuses the requests of a flood after this time, so that little is left when it ends.
const FLOOD_WAIT_MAX: Duration = Duration::from_secs(5);
/// A refusal after this time comes before the request's timeout, which leaves its outcome unknown.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// Timers have this resolution.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// Serves its waiters in the order of their arrival.
type Queue = tokio::sync::Mutex<()>;

/// The waiting requests of one user.
#[derive(Default)]
struct Line {
    queue: Queue,
    conduct: Mutex<Conduct>,
}

/// It only gets worse, until none of the user's requests waits. Otherwise the last [`MODEST`] requests
/// of a flood would keep a slow cluster overloaded long after its end.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Conduct {
    #[default]
    Modest,
    /// Its requests are kept unless the cluster is busy, so that a burst outlasts a short stall.
    Floods,
    /// Its requests are refused also during a dip of the delay.
    FloodsBusyCluster,
}

impl Line {
    fn count_waiting(&self, waiting: usize) {
        let mut conduct = self.conduct.lock();
        if *conduct == Conduct::Modest && waiting > MODEST {
            *conduct = Conduct::Floods;
        }
    }

    fn refuses_at(&self, delay: Duration) -> bool {
        let mut conduct = self.conduct.lock();
        if *conduct == Conduct::Floods && delay >= BUSY {
            *conduct = Conduct::FloodsBusyCluster;
        }
        *conduct == Conduct::FloodsBusyCluster
    }
}

pub(super) struct Turns {
    clock: RunningClock,
    pace: Mutex<Pace>,
    places: Places<Line>,
    /// The first request of each user waits here.
    firsts: Queue,
}

impl Turns {
    pub(super) fn new(clock: &RunningClock) -> Turns {
        Turns {
            clock: clock.clone(),
            pace: Mutex::new(Pace::new(clock.now())),
            places: Places::new(),
            firsts: Queue::default(),
        }
    }

    /// Accepts a change if the cluster is not overloaded.
    pub(super) fn passes_freely(&self, delay: Duration) -> bool {
        let mut pace = self.pace.lock();
        let now = self.clock.now();
        !pace.applies(delay, now) && pace.take_turn(delay, now).is_ok()
    }

    pub(super) fn are_needed(&self, delay: Duration) -> bool {
        self.pace.lock().applies(delay, self.clock.now())
    }

    /// Waits for a turn, unless the request proves exempt. Returns `false` if it is refused.
    pub(super) async fn wait<E>(
        &self,
        user: &str,
        is_exempt: impl Future<Output = Result<bool, E>>,
        delay: impl Fn() -> Duration,
    ) -> Result<bool, E> {
        let Some(place) = self.places.take(user) else { return Ok(false) };
        if is_exempt.await? {
            return Ok(true);
        }
        let line = place.of_user();
        line.count_waiting(place.taken_by_user());
        let turn = async {
            let _first_of_user = line.queue.lock().await;
            let _first_of_all = self.firsts.lock().await;
            while let Err(wait) = self.take_turn(delay()) {
                sleep(wait.max(SLEEP_MIN)).await;
            }
        };
        let floods = async {
            sleep(FLOOD_WAIT_MAX).await;
            while !line.refuses_at(delay()) {
                sleep(RECHECK).await;
            }
        };
        tokio::select! { biased;
            () = turn => Ok(true),
            _ = timeout(WAIT_MAX, floods) => Ok(false),
        }
    }

    fn take_turn(&self, delay: Duration) -> Result<(), Duration> {
        self.pace.lock().take_turn(delay, self.clock.now())
    }
}
