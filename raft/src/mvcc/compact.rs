//! Deletes history below the compact revision.
//!
//! The compact revision is replicated. Each member deletes on its own, in the background and in
//! steps. `changes` tells which keys were written, so nothing else has to be examined. Of each key,
//! the newest version at or below the compact revision stays. A deletion stays only if it was made
//! at the compact revision itself: then every older version is deleted before or with it, so no
//! deleted key reappears, wherever a step or the member stops.
//!
//! The progress is stored with the state and is part of snapshots, so that their receivers continue
//! from there.

use std::{collections::BTreeMap, io, ops::ControlFlow};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    keys,
    record::{self, Header, Version},
    view::{Space, View},
};
use crate::{
    codec,
    error::Corrupt,
    types::{Revision, WatchEventKind},
};

/// Superseded versions of one key that are deleted one by one; more are deleted as a range. Small
/// in tests, so that both cases occur.
const VERSIONS_MAX: usize = if cfg!(test) { 2 } else { 64 };

/// The progress of a member's deletions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CompactionProgress {
    /// The compact revision that it is for.
    compact_revision: Revision,
    /// The first change that has not been examined.
    next: Vec<u8>,
    /// The changes below this revision are deleted.
    removed_below: Revision,
}

impl CompactionProgress {
    pub(crate) fn load(view: &impl View) -> io::Result<CompactionProgress> {
        match view.get(Space::Meta, keys::COMPACTION)? {
            Some(bytes) => Ok(codec::unseal("the progress of compaction", &bytes)?),
            None => Ok(CompactionProgress::default()),
        }
    }

    /// The compact revision below which nothing is left.
    pub(crate) fn reclaimed(&self) -> Revision {
        self.removed_below
    }

    /// Sets the compact revision. Changes that were examined for a lower one are skipped, except
    /// for those at that revision itself: their deletions had to stay.
    fn set_target(&mut self, compact_revision: Revision) {
        if self.compact_revision != compact_revision {
            self.next = self.next.clone().min(keys::change(self.compact_revision, 0).to_vec());
            self.compact_revision = compact_revision;
        }
    }
}

/// The deletions of one step.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CompactionStep {
    /// Ranges of keys to delete, before anything else.
    pub(crate) ranges: Vec<(Space, Vec<u8>, Vec<u8>)>,
    /// Keys to delete, atomically with storing the progress.
    pub(crate) remove: Vec<(Space, Vec<u8>)>,
    /// The progress after this step.
    pub(crate) progress: CompactionProgress,
}

impl CompactionStep {
    /// The writes that follow the deletion of ranges, atomically.
    pub(crate) fn writes(self) -> impl Iterator<Item = ((Space, Vec<u8>), Option<Bytes>)> {
        let progress = Bytes::from(codec::seal(&self.progress));
        let progress_write = ((Space::Meta, keys::COMPACTION.to_vec()), Some(progress));
        self.remove.into_iter().map(|key| (key, None)).chain([progress_write])
    }
}

/// Plans the next step, which examines at most `changes_max` changes; `None` when nothing is left
/// to do.
pub(crate) fn plan(view: &impl View, changes_max: usize) -> io::Result<Option<CompactionStep>> {
    let compact_revision = Header::load(view)?.compact_revision;
    let mut progress = CompactionProgress::load(view)?;
    if progress.removed_below == compact_revision {
        return Ok(None);
    }
    progress.set_target(compact_revision);
    // Changes at the compact revision are examined and stay: a watch may begin there.
    let end = keys::change(Revision(compact_revision.0 + 1), 0).to_vec();
    let mut step = CompactionStep::default();
    if progress.next >= end {
        let (from, to) =
            (keys::change(progress.removed_below, 0), keys::change(compact_revision, 0));
        step.ranges.push((Space::Changes, from.to_vec(), to.to_vec()));
        progress.removed_below = compact_revision;
    } else {
        let (touched, next) = changed_keys(view, &progress.next, &end, changes_max)?;
        progress.next = next.unwrap_or(end);
        for (key, was_deleted) in touched {
            collect_superseded(view, &key, was_deleted, compact_revision, &mut step)?;
        }
    }
    step.progress = progress;
    Ok(Some(step))
}

/// For each changed key, whether one of its changes is a deletion.
type ChangedKeys = BTreeMap<Bytes, bool>;

/// The keys of the first changes of a range, and where the other changes begin.
fn changed_keys(
    view: &impl View,
    from: &[u8],
    end: &[u8],
    changes_max: usize,
) -> io::Result<(ChangedKeys, Option<Vec<u8>>)> {
    let mut touched = ChangedKeys::new();
    let mut next = None;
    let mut problem: Option<Corrupt> = None;
    let mut seen = 0;
    view.walk(Space::Changes, from, Some(end), &mut |at, value| {
        if seen == changes_max {
            next = Some(at.to_vec());
            return ControlFlow::Break(());
        }
        seen += 1;
        match record::decode_change(value) {
            Ok((kind, key)) => {
                *touched.entry(Bytes::copy_from_slice(key)).or_default() |=
                    kind == WatchEventKind::Delete;
                ControlFlow::Continue(())
            }
            Err(error) => {
                problem = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    problem.map_or(Ok((touched, next)), |error| Err(error.into()))
}

fn collect_superseded(
    view: &impl View,
    key: &Bytes,
    was_deleted: bool,
    compact_revision: Revision,
    step: &mut CompactionStep,
) -> io::Result<()> {
    let current = view.get(Space::Current, key)?;
    let current = current.map(|bytes| Version::decode_head(&bytes)).transpose()?;
    let visible = current.filter(|version| version.modified <= compact_revision);
    // Most Events are written once, and a search of the history reads a block of each table. Any
    // earlier life of such a key is removed by the step that examines its deletion.
    if !was_deleted && visible.as_ref().is_some_and(|visible| visible.version == 1) {
        return Ok(());
    }
    let mut newest_found = visible.is_some();
    let mut found = 0;
    let mut problem: Option<Corrupt> = None;
    let end = keys::prefix_end(&keys::history_prefix(key)).expect("a history key has a terminator");
    view.walk(
        Space::History,
        &keys::history(key, compact_revision),
        Some(&end),
        &mut |at, value| {
            let version = match Version::decode_head(value) {
                Ok(version) => version,
                Err(error) => {
                    problem = Some(error);
                    return ControlFlow::Break(());
                }
            };
            let is_newest = !std::mem::replace(&mut newest_found, true);
            let stays = is_newest
                && (version.kind == WatchEventKind::Put || version.modified == compact_revision);
            if stays {
                return ControlFlow::Continue(());
            }
            if found == VERSIONS_MAX {
                step.ranges.push((Space::History, at.to_vec(), end.clone()));
                return ControlFlow::Break(());
            }
            found += 1;
            step.remove.push((Space::History, at.to_vec()));
            ControlFlow::Continue(())
        },
    )?;
    problem.map_or(Ok(()), |error| Err(error.into()))
}
