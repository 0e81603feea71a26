//! What makes a stream send a frame before its turn: a new pod of its node, which waits for the
//! policies of its revision, or a request for further sets.

use std::{collections::BTreeSet, sync::Arc};

use kontiki_apiserver::cache::{
    Caches, interest::Interest, object::Object, watch_cache::CacheWatcher,
};
use kontiki_base::CancellationToken;
use kontiki_feed::wire::{SETS_MAX, SetId};
use kontiki_raft::Revision;
use parking_lot::Mutex;
use tokio::sync::Notify;

const NODE_FIELD: &str = "spec.nodeName";

/// The means by which later requests of a node reach its open stream.
pub(crate) struct StreamHandle {
    pub(crate) id: u64,
    pub(crate) end: CancellationToken,
    added_sets: Mutex<BTreeSet<SetId>>,
    extended: Notify,
}

impl StreamHandle {
    pub(crate) fn new(end: CancellationToken) -> Arc<StreamHandle> {
        let id = rand::random();
        Arc::new(StreamHandle { id, end, added_sets: Mutex::default(), extended: Notify::new() })
    }

    /// Adds sets to the stream. Returns `false` if it has ended, or does not keep up.
    pub(crate) fn extend(&self, sets: BTreeSet<SetId>) -> bool {
        let mut added = self.added_sets.lock();
        if self.end.is_cancelled() || added.len() + sets.len() > SETS_MAX {
            return false;
        }
        added.extend(sets);
        self.extended.notify_one();
        true
    }
}

pub(crate) enum Demand {
    Sets(BTreeSet<SetId>),
    Revision(Revision),
}

pub(crate) struct Demands {
    node: String,
    pods: CacheWatcher,
    handle: Arc<StreamHandle>,
}

impl Demands {
    pub(crate) fn watch(node: &str, caches: &Caches, handle: Arc<StreamHandle>) -> Demands {
        let cache = &caches.builtin("", "pods").cache;
        let cursor = cache.snapshot_of_node(node, caches.revision()).cursor;
        let pods =
            cache.watch(Interest::Field(NODE_FIELD.to_owned().into(), node.to_owned()), cursor);
        Demands { node: node.to_owned(), pods, handle }
    }

    /// Waits for the next demand. Cancel safe.
    pub(crate) async fn next(&mut self) -> Demand {
        loop {
            let sets = std::mem::take(&mut *self.handle.added_sets.lock());
            if !sets.is_empty() {
                return Demand::Sets(sets);
            }
            if let Some(revision) = self.last_arrival() {
                return Demand::Revision(revision);
            }
            tokio::select! { biased;
                () = self.handle.extended.notified() => {}
                () = self.pods.woken() => {}
            }
        }
    }

    /// Returns the revision at which the node has got its latest pod since the last call. If events
    /// have expired, their pods wait for the next regular frame.
    fn last_arrival(&mut self) -> Option<Revision> {
        let events = self.pods.take(usize::MAX).ok()?;
        let is_own = |pod: &Object| pod.field(NODE_FIELD) == Some(self.node.as_str());
        let arrival = events.iter().rfind(|event| {
            !event.deleted
                && is_own(&event.object)
                && !event.previous.as_deref().is_some_and(is_own)
        });
        arrival.map(|event| event.revision)
    }
}
