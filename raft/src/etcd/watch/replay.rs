//! Replaying changes from disk for all unsynced watches of a stream at once.

use std::{collections::HashMap, sync::Arc};

use futures::future::BoxFuture;

use crate::{
    error::Error,
    mvcc,
    state::AppliedState,
    types::{Revision, WatchEventKind},
    watch::REPLAY_LIMITS,
    watch_hub::{Index, PublishedBatch, Selection, WatchFilter},
};

/// A step that is running, and the watches it is for.
pub(super) struct Replay {
    pub(super) step: BoxFuture<'static, Result<ReplayStep, Error>>,
    pub(super) tags: Vec<u64>,
}

/// The result of a step.
pub(super) struct ReplayStep {
    /// All changes before this revision have been read.
    pub(super) end: Revision,
    /// Changes with the tags of the watches that asked for them.
    pub(super) changes: Vec<(u64, Arc<PublishedBatch>, Selection)>,
}

/// The watches of a step by their keys, with the next revision of each.
pub(super) type Watchers = Index<(WatchFilter, Revision)>;

pub(super) fn replay_step(
    state: &AppliedState,
    watchers: &Watchers,
    from: Revision,
    previous: bool,
) -> Result<ReplayStep, Error> {
    let is_watched = &mut |kind: WatchEventKind, key: &[u8]| {
        let mut any = false;
        watchers.visit(key, &mut |_, (filter, _)| any |= filter.accepts(kind));
        any
    };
    let db = state.db();
    let replay = mvcc::replay::replay(&db.read(), from, is_watched, previous, REPLAY_LIMITS)?;
    let mut changes = Vec::new();
    for batch in replay.batches {
        let batch = Arc::new(PublishedBatch::from(batch));
        let mut selected: HashMap<u64, Vec<u32>> = HashMap::new();
        for (at, shared) in batch.events.iter().enumerate() {
            let at = u32::try_from(at).expect("changes count in u32");
            watchers.visit(&shared.event.kv.key, &mut |tag, (filter, next)| {
                if filter.accepts(shared.event.kind) && *next <= batch.revision {
                    selected.entry(tag).or_default().push(at);
                }
            });
        }
        for (tag, positions) in selected {
            let selection = Selection::new(positions, batch.events.len());
            changes.push((tag, batch.clone(), selection));
        }
    }
    Ok(ReplayStep { end: replay.next, changes })
}
