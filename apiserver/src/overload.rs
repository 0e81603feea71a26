//! Lets an overloaded cluster finish the pods that it has begun before it takes on further ones.
//!
//! Priority and fairness limits the requests themselves. But one cheap request that creates or deletes
//! a pod causes a dozen others, so its sender has to be slowed down by the delay of those.
//! `docs/dev/architecture/overload.md` has the whole picture.

mod leader;
mod pace;
mod places;
mod turns;
pub(crate) mod work;

use std::{
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};

use kontiki_api::Status;
use kontiki_base::tasks::Tasks;
use kontiki_raft::{Store, UsualFsync};
use parking_lot::Mutex;
use prometheus::{IntCounterVec, register_int_counter_vec};
use tokio::time::{Instant, sleep};

use self::{leader::LeaderDelay, places::Places, turns::Turns, work::Work};
use crate::{backlog::Backlog, running_clock::RunningClock, shared_seat::SharedSeat};

/// The delay from which Events give way.
const BUSY: Duration = Duration::from_millis(400);
/// The delay at which clients' changes of pods are held. It keeps the servers fully used.
const TARGET: Duration = Duration::from_millis(800);
/// The delay of nodes' requests from which they are given no further pods.
const SWAMPED: Duration = Duration::from_secs(2);
/// From this many unanswered requests of controllers and scheduler, their delay counts in full.
const FULL_BACKLOG: usize = 256;
/// This share of their delay beyond [`BUSY`] always counts, so that 1.6 s reach the [`TARGET`].
const SHARE_MIN: f64 = 1.0 / 3.0;
/// A Job's wait in its queue counts this much less than that of a request, so that a burst passes.
const JOB_WAIT_DIVISOR: u32 = 5;
/// A write waits for the fsync that is under way, and then for its own.
const FSYNCS_PER_WRITE: u32 = 2;
/// Slower fsyncs count as delay, because they may be slow for the very reason that much is written.
const USUAL_FSYNC_MAX: Duration = Duration::from_millis(300);
/// A binding goes on after this time.
const BINDING_WAIT_MAX: Duration = Duration::from_secs(10);
/// Events outlast an overload that is shorter than this.
const EVENT_WAIT_MAX: Duration = Duration::from_secs(3);
/// How often a waiting request looks at the delay.
const RECHECK: Duration = Duration::from_secs(1);

static HELD: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "kontiki_overload_held_requests_total",
        "Requests that had to give way because the cluster was behind with its own work.",
        &["work", "result"]
    )
    .expect("the name is free")
});

type JobWait = Box<dyn Fn() -> Duration + Send + Sync>;

pub(crate) struct Overload {
    clock: RunningClock,
    usual_fsync: OnceLock<UsualFsync>,
    nodes: Backlog,
    components: Backlog,
    /// The controller of Jobs has too few requests under way to show its backlog by them.
    job_wait: OnceLock<JobWait>,
    leader: LeaderDelay,
    turns: Turns,
    /// The queue of Jobs also grows while one namespace's webhook hangs, so it paces nothing else.
    job_turns: Turns,
    waiting_events: Places<()>,
    event_refused: Mutex<Option<Instant>>,
}

impl Overload {
    pub(crate) fn new() -> Overload {
        let clock = RunningClock::default();
        Overload {
            usual_fsync: OnceLock::new(),
            nodes: Backlog::new(&clock),
            components: Backlog::new(&clock),
            job_wait: OnceLock::new(),
            leader: LeaderDelay::default(),
            turns: Turns::new(&clock),
            job_turns: Turns::new(&clock),
            waiting_events: Places::new(),
            event_refused: Mutex::default(),
            clock,
        }
    }

    /// Begins to take the machine's stops, the disk and the leader into account.
    pub(crate) fn start(self: &Arc<Self>, store: &Store, tasks: &Tasks) {
        if let Err(error) = self.clock.start() {
            tracing::warn!("stops of this process will count as overload: {error}");
        }
        self.usual_fsync.get_or_init(|| store.usual_fsync());
        leader::share(self, store, tasks);
    }

    pub(crate) fn count_job_wait(&self, wait: JobWait) {
        self.job_wait.get_or_init(|| wait);
    }

    /// Returns whether a request goes on at once. The cluster's own work then counts as backlog while
    /// its `seat` exists.
    pub(crate) fn enter(&self, work: Work, seat: &SharedSeat) -> bool {
        match work {
            Work::Event => return self.takes_events(),
            Work::PodChange => return self.turns.passes_freely(self.delay()),
            Work::NewJob => return self.job_turns.passes_freely(self.delay_for_jobs()),
            Work::Binding if self.nodes.delay() >= SWAMPED => return false,
            Work::Binding | Work::OfComponent => seat.hold_entry(self.components.enter()),
            Work::OfNode => seat.hold_entry(self.nodes.enter()),
        }
        true
    }

    /// Makes a request wait that could not [enter](Overload::enter). `is_exempt` receives the body, and
    /// tells whether that spares the request its wait.
    pub(crate) async fn hold(
        &self,
        work: Work,
        user: &str,
        is_exempt: impl Future<Output = Result<bool, Status>>,
    ) -> Result<(), Status> {
        let (label, is_served) = match work {
            Work::OfNode | Work::OfComponent => return Ok(()),
            Work::Binding => {
                comes_true(BINDING_WAIT_MAX, || self.nodes.delay() < SWAMPED).await;
                ("binding", true)
            }
            Work::Event => match self.waiting_events.take(user) {
                Some(_place) => {
                    if is_exempt.await? {
                        return Ok(());
                    }
                    ("event", self.hold_event().await)
                }
                None => ("event", false),
            },
            Work::PodChange => {
                ("pod-change", self.turns.wait(user, is_exempt, || self.delay()).await?)
            }
            Work::NewJob => {
                let delay = || self.delay_for_jobs();
                ("job", self.job_turns.wait(user, is_exempt, delay).await?)
            }
        };
        HELD.with_label_values(&[label, if is_served { "served" } else { "refused" }]).inc();
        let message = if work == Work::NewJob {
            "the cluster is overloaded, or many Jobs wait for their controller, such as behind a \
             webhook that hangs; try again with fewer requests at a time"
        } else {
            "the cluster is overloaded and first finishes the pods that it has begun; try again \
             with fewer requests at a time"
        };
        // With `Retry-After`, clients would send each request ten more times and prolong the overload.
        if is_served { Ok(()) } else { Err(Status::too_many_requests(message, 0)) }
    }

    /// Once Events are shed, they return only when pacing ends. Otherwise they would fill each dip of
    /// the delay, and keep the cluster from catching up.
    fn takes_events(&self) -> bool {
        let delay = self.delay();
        let is_paced = self.turns.are_needed(delay);
        delay < BUSY && !(is_paced && self.sheds_events())
    }

    fn sheds_events(&self) -> bool {
        self.event_refused.lock().is_some_and(|at| at.elapsed() < EVENT_WAIT_MAX)
    }

    async fn hold_event(&self) -> bool {
        // Recorders write one Event at a time, so under lasting overload a wait would hold up warnings.
        if !self.sheds_events() && comes_true(EVENT_WAIT_MAX, || self.delay() < BUSY).await {
            return true;
        }
        *self.event_refused.lock() = Some(Instant::now());
        false
    }

    /// Leaves out the time that a write takes on an idle server, because no pace would shorten it.
    fn own_delay(&self) -> Duration {
        let fsync = self.usual_fsync.get().map_or(Duration::ZERO, UsualFsync::get);
        let unavoidable = FSYNCS_PER_WRITE * fsync.min(USUAL_FSYNC_MAX);
        let of_nodes = self.nodes.delay().saturating_sub(unavoidable);
        let of_components = self.components.delay().saturating_sub(unavoidable);
        of_nodes.max(weigh(of_components, self.components.unanswered()))
    }

    fn own_job_delay(&self) -> Duration {
        self.job_wait.get().map_or(Duration::ZERO, |wait| wait() / JOB_WAIT_DIVISOR)
    }

    /// Other followers do not count, so that one sick server cannot slow down the cluster.
    fn delay(&self) -> Duration {
        self.own_delay().max(self.leader.get().of_requests)
    }

    fn delay_for_jobs(&self) -> Duration {
        self.delay().max(self.own_job_delay()).max(self.leader.get().of_jobs)
    }
}

/// Shortens the delay of components that have few requests under way. A slow server needs over a second
/// for one write of each worker. Pacing that away would only keep the workers from merging changes.
fn weigh(delay: Duration, unanswered: usize) -> Duration {
    let share = (unanswered as f64 / FULL_BACKLOG as f64).clamp(SHARE_MIN, 1.0);
    delay.min(BUSY) + delay.saturating_sub(BUSY).mul_f64(share)
}

/// Returns whether a condition holds within `limit`.
async fn comes_true(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while started.elapsed() < limit {
        sleep(RECHECK).await;
        if holds() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests;
