//! Checks what watches delivered: everything once and in order, and the same for all watches.

use std::collections::BTreeMap;

use super::{Moment, Recorded, at};
use crate::{
    sim::history::WatchRecord,
    types::{Revision, WatchEvent},
};

/// The events of all revisions that any watch delivered.
pub(super) struct CommittedEvents(BTreeMap<Revision, (Moment, Vec<WatchEvent>)>);

impl CommittedEvents {
    /// Collects the events of watches of all keys, and compares all other watches with them.
    pub(super) fn gather(recorded: &Recorded, violations: &mut Vec<String>) -> CommittedEvents {
        let mut truth = CommittedEvents(BTreeMap::new());
        for watched in recorded.watches.iter().filter(|watched| is_whole(watched)) {
            for (moment, batch) in &watched.batches {
                if batch.events.is_empty() {
                    continue;
                }
                let known = truth.0.entry(batch.revision);
                let (first, known) = known.or_insert_with(|| (*moment, batch.events.clone()));
                *first = (*first).min(*moment);
                // Previous values may be compacted on one member and not on another.
                for (known, seen) in known.iter_mut().zip(&batch.events) {
                    if known.previous.is_none() {
                        known.previous.clone_from(&seen.previous);
                    }
                }
            }
        }
        for watched in &recorded.watches {
            violations.extend(truth.hold(watched));
        }
        truth
    }

    pub(super) fn events(&self, revision: Revision) -> Option<&[WatchEvent]> {
        self.0.get(&revision).map(|(_, events)| events.as_slice())
    }

    /// When a revision was first delivered.
    pub(super) fn first_seen(&self, revision: Revision) -> Moment {
        self.0[&revision].0
    }

    /// The first violation of a watch.
    fn hold(&self, watched: &WatchRecord) -> Option<String> {
        let mut next = watched.from;
        for (moment, batch) in &watched.batches {
            let blame = |what: &str| {
                let WatchRecord { watcher, from, .. } = watched;
                let (revision, at) = (batch.revision, at(*moment));
                Some(format!("watcher {watcher} from {from}, at {at}, revision {revision}: {what}"))
            };
            if !batch.events.is_empty() && batch.revision < next {
                return blame("repeated or out of order");
            }
            let end = if batch.events.is_empty() {
                Revision(batch.revision.0 + 1)
            } else {
                batch.revision
            };
            let skipped = self.0.range(next.min(end)..end).find(|(_, (_, events))| {
                events.iter().any(|event| watched.range.contains(&event.kv.key))
            });
            if let Some((skipped, _)) = skipped {
                return blame(&format!("revision {skipped} was skipped"));
            }
            if !batch.events.is_empty() {
                let all = self.events(batch.revision).unwrap_or_default();
                let wanted: Vec<&WatchEvent> =
                    all.iter().filter(|event| watched.range.contains(&event.kv.key)).collect();
                let same = wanted.len() == batch.events.len()
                    && wanted.iter().zip(&batch.events).all(|(wanted, seen)| {
                        let forgotten = seen.previous.is_none();
                        wanted.kind == seen.kind
                            && wanted.kv == seen.kv
                            && (forgotten || wanted.previous == seen.previous)
                    });
                if !same {
                    return blame(&format!("{:?} instead of {wanted:?}", batch.events));
                }
            }
            next = next.max(Revision(batch.revision.0 + 1));
        }
        None
    }
}

fn is_whole(watched: &WatchRecord) -> bool {
    watched.range.start.is_empty() && watched.range.end.is_none()
}
