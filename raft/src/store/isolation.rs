//! Notices that this member can no longer serve reads and writes, so that its clients can move.
//!
//! Raft's state does not show it: with pre-votes, a member that is cut off keeps its term and its
//! leader. So a member that has applied nothing for a while tries a linearizable read. One that
//! applies entries checks that the leader also answers it: connections may work in one direction only.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{Inner, Store};
use crate::metrics;

const CHECK_EVERY: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(100);
/// How long nothing is applied before a read is tried, and the least time that the read is given.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The number of checks that must find new entries while a call to the leader is unanswered. It is
/// more than an election would cause.
const CHECKS_WITH_ENTRIES: u32 = 3;

impl Store {
    /// Whether this member has been without a quorum for much longer than an election takes.
    pub fn is_isolated(&self) -> bool {
        *self.0.isolated.borrow()
    }

    /// Changes of [`Store::is_isolated`].
    pub fn isolation(&self) -> watch::Receiver<bool> {
        self.0.isolated.subscribe()
    }
}

/// Runs until it is dropped.
pub(super) async fn run(inner: Arc<Inner>, election_max: Duration) {
    let (store, limit) = (Store(inner.clone()), SILENCE_MAX.max(election_max * 10));
    loop {
        tokio::select! { biased;
            () = until_silent(&store, limit) => {}
            () = until_unanswered(&store, limit) => {}
        }
        tracing::warn!("this member reaches no quorum: its clients are sent to other servers");
        inner.set_isolated(true);
        until_readable(&store).await;
        inner.set_isolated(false);
        tracing::info!("this member reaches a quorum again");
    }
}

/// Returns when nothing is applied and no read succeeds.
async fn until_silent(store: &Store, limit: Duration) {
    let applied = || store.0.state.applied().next_index;
    let (mut index, mut since) = (applied(), Instant::now());
    loop {
        sleep(CHECK_EVERY).await;
        if applied() == index && store.is_ready() {
            if since.elapsed() < SILENCE_MAX {
                continue;
            }
            let is_readable = tokio::select! { biased;
                () = until_readable(store) => true,
                () = run_for(limit) => false,
            };
            if !is_readable && applied() == index {
                return;
            }
        }
        (index, since) = (applied(), Instant::now());
    }
}

/// Sleeps in steps, so that a pause of this member, in which no read can succeed, counts as only one.
async fn run_for(span: Duration) {
    for _ in 0..span.as_millis().div_ceil(STEP.as_millis()) {
        sleep(STEP).await;
    }
}

/// Returns when entries keep coming from a leader that this member cannot call. It asks only for a
/// read index, which does not depend on how far behind it is.
async fn until_unanswered(store: &Store, limit: Duration) {
    let Store(inner) = store;
    let applied = || inner.state.applied().next_index;
    loop {
        let before = applied();
        sleep(CHECK_EVERY).await;
        if applied() == before || !store.is_ready() || inner.leadership.borrow().fence.is_some() {
            continue;
        }
        let answered = async {
            while inner.read_indexes.next().await.is_err() {
                sleep(CHECK_EVERY).await;
            }
        };
        let entries_came = async {
            let (since, mut index, mut checks) = (Instant::now(), applied(), 0);
            while checks < CHECKS_WITH_ENTRIES || since.elapsed() < limit {
                sleep(CHECK_EVERY).await;
                checks += u32::from(std::mem::replace(&mut index, applied()) != index);
            }
        };
        tokio::select! { biased;
            () = answered => {}
            () = entries_came => return,
        }
    }
}

async fn until_readable(store: &Store) {
    loop {
        // Errors other than timeouts return immediately, so the retries are paced.
        let pause = sleep(CHECK_EVERY);
        if store.read_index().await.is_ok() {
            return;
        }
        pause.await;
    }
}

impl Inner {
    fn set_isolated(&self, is_isolated: bool) {
        self.isolated.send_replace(is_isolated);
        self.publish_fence();
        let has_leader = !is_isolated && self.leadership.borrow().leader.is_some();
        metrics::store().has_leader.set(i64::from(has_leader));
    }
}
