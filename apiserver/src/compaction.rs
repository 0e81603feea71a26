//! Compacts the store: history is kept for one to two intervals.
//!
//! The server whose member leads the store does it. The store keeps what running reads need.

use std::sync::Arc;

use kontiki_base::tasks::Tasks;
use kontiki_raft::types::Revision;
use tokio::sync::watch;

use crate::server_state::ServerState;

/// Compacts to the revision of one interval before.
pub(crate) fn start(state: &Arc<ServerState>, tasks: &Tasks) {
    let input = (state.clone(), watch::Sender::new(Revision(0)));
    tasks.spawn_permanent("compaction timer", input.clone(), |(state, due), _| {
        keep_time(state, due)
    });
    let fences = state.storage.backend().fence();
    tasks.spawn_each_term("compaction", fences, input, |(state, due), _| {
        compact(state, due.subscribe())
    });
}

/// Publishes the revision that is due for compaction, once per interval. Every server runs this
/// timer, because otherwise leader terms shorter than the interval would never compact.
async fn keep_time(state: Arc<ServerState>, due: watch::Sender<Revision>) {
    let mut last = state.caches.revision();
    loop {
        tokio::time::sleep(state.options.compaction_interval).await;
        due.send_if_modified(|due| std::mem::replace(due, last) < last);
        last = state.caches.revision();
    }
}

async fn compact(state: Arc<ServerState>, mut due: watch::Receiver<Revision>) {
    while due.changed().await.is_ok() {
        let revision = *due.borrow_and_update();
        match state.storage.backend().compact(revision).await {
            Ok(()) => tracing::debug!(%revision, "compacted"),
            Err(error) => tracing::debug!(%revision, "compaction failed: {error}"),
        }
    }
}
