//! Decides how long a pod waits for its confirmation.
//!
//! While a server fails, the pod's end can take longer than usual to reach the EndpointSlices, or the
//! nodes of that server. Nobody can tell soon what is wrong with a server, but the others know which
//! revision each node has reached. So a pod asks them, and waits for nodes that are behind.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, watch},
    time::{Instant, sleep, timeout},
};

use crate::wire::LOWEST_MAX;

/// The longest that nodes which are behind prolong a wait. They leave a failing server within 8 s.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The number of answers that a pod may have left unread. A cluster has fewer servers.
const ANSWERS_MAX: usize = 16;
/// The number of revisions that are remembered as obstacles.
const OBSTACLES_MAX: usize = 4 * LOWEST_MAX;

/// What has to reach all nodes before a pod can be confirmed.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    /// This node's EndpointSlices still list the pod as ready.
    Slices,
    Revision(u64),
    Nothing,
}

/// What the servers say about the nodes that are furthest behind.
pub(crate) struct Lag {
    questions: watch::Sender<()>,
    answers: broadcast::Sender<Vec<u64>>,
    /// The revisions that have last kept pods waiting, and since when. The oldest is first.
    obstacles: Mutex<VecDeque<(u64, Instant)>>,
}

impl Default for Lag {
    fn default() -> Lag {
        Lag {
            questions: watch::Sender::new(()),
            answers: broadcast::Sender::new(ANSWERS_MAX),
            obstacles: Mutex::default(),
        }
    }
}

impl Lag {
    /// The receiver changes whenever the servers are to be asked.
    pub(crate) fn questions(&self) -> watch::Receiver<()> {
        self.questions.subscribe()
    }

    /// Takes a server's answer: the lowest revisions that nodes report to it.
    pub(crate) fn record_lowest(&self, revisions: Vec<u64>) {
        let _ = self.answers.send(revisions);
    }

    /// Returns when `lifetime` has passed since the call, or since a node was last found behind.
    pub(crate) async fn patience(&self, awaited: watch::Receiver<Awaited>, lifetime: Duration) {
        // Most pods have stopped before the first half is over, and cause no question.
        let half = lifetime / 2;
        let prolonged = async {
            sleep(half).await;
            while timeout(half, self.find_node_behind(&awaited)).await.is_ok() {
                sleep(half).await;
            }
        };
        let _ = timeout(lifetime + DELAY_MAX, prolonged).await;
    }

    /// Asks all servers once, and returns only if one of them knows a node that is worth waiting for.
    async fn find_node_behind(&self, awaited: &watch::Receiver<Awaited>) {
        let wanted = match *awaited.borrow() {
            Awaited::Slices => Some(u64::MAX),
            Awaited::Revision(revision) => Some(revision),
            Awaited::Nothing => None,
        };
        let Some(wanted) = wanted else { return std::future::pending().await };
        let mut answers = self.answers.subscribe();
        self.questions.send_replace(());
        loop {
            let lowest = answers.recv().await.unwrap_or_default();
            // All of them are looked at, so that their times run together.
            let behind = lowest.into_iter().filter(|revision| *revision < wanted);
            if behind.filter(|revision| self.may_advance(*revision)).count() > 0 {
                return;
            }
        }
    }

    /// A node that stays behind must not delay all later pods too.
    fn may_advance(&self, revision: u64) -> bool {
        let mut obstacles = self.obstacles.lock();
        if let Some((_, since)) = obstacles.iter().find(|(known, _)| *known == revision) {
            return since.elapsed() < DELAY_MAX;
        }
        if obstacles.len() == OBSTACLES_MAX {
            obstacles.pop_front();
        }
        obstacles.push_back((revision, Instant::now()));
        true
    }
}
