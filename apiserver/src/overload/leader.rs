//! Tells followers the delay of the leader, where scheduler and controllers do their work.

use std::{future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use kontiki_base::tasks::Tasks;
use kontiki_raft::Store;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::Overload;
use crate::backlog::PERIOD;

/// The question is empty, and the answer is the two [`Delays`] as decimal milliseconds.
const TOPIC: &str = "delay";
const ANSWER_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delays {
    pub(super) of_requests: Duration,
    pub(super) of_jobs: Duration,
}

#[derive(Default)]
pub(super) struct LeaderDelay {
    answer: Mutex<Option<(Delays, Instant)>>,
    /// The leader is asked only while the answer is used, so an idle cluster sends nothing.
    used: Notify,
}

impl LeaderDelay {
    pub(super) fn get(&self) -> Delays {
        self.used.notify_one();
        let answer = self.answer.lock().filter(|(_, at)| at.elapsed() < ANSWER_LIFETIME);
        answer.map(|(delays, _)| delays).unwrap_or_default()
    }
}

pub(super) fn share(overload: &Arc<Overload>, store: &Store, tasks: &Tasks) {
    let asked = overload.clone();
    store.answer(TOPIC, move |_, _| {
        let of_requests = asked.own_delay().as_millis();
        let of_jobs = asked.own_job_delay().as_millis();
        ready(format!("{of_requests} {of_jobs}").into())
    });
    let input = (overload.clone(), store.clone());
    tasks.spawn_permanent("delay of the leader", input, |(overload, store), _| {
        follow(overload, store)
    });
}

async fn follow(overload: Arc<Overload>, store: Store) {
    loop {
        overload.leader.used.notified().await;
        let leader = ask(&store).await;
        *overload.leader.answer.lock() = leader.map(|delay| (delay, Instant::now()));
        tracing::debug!(own = ?overload.own_delay(), ?leader, "delays of the cluster's own requests");
        sleep(PERIOD).await;
    }
}

/// Returns `None` on the leader, and if the leader does not answer, as one of release 0.3.0.
async fn ask(store: &Store) -> Option<Delays> {
    let leader = store.leadership().borrow().leader.filter(|leader| *leader != store.id())?;
    let answer =
        timeout(ANSWER_LIFETIME, store.ask(leader, TOPIC, Bytes::new())).await.ok()?.ok()?;
    let (of_requests, of_jobs) = str::from_utf8(&answer).ok()?.split_once(' ')?;
    let parse = |millis: &str| millis.parse().ok().map(Duration::from_millis);
    Some(Delays { of_requests: parse(of_requests)?, of_jobs: parse(of_jobs)? })
}
