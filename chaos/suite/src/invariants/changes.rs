//! The versions of each key, gathered from responses and watch events.
//!
//! The store's simulator replays every revision against a model. Here that is not possible: other
//! clients write too, and compaction may remove a write without a response before any watch has
//! seen it. So the checks use what is known, and allow for such writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::history::{
    Api, History, Item, Operation, Outcome, RESTORE_INCREMENT, Request, Revision, Seconds, Watch,
};

/// An observation that a key changed at a revision.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) api: Api,
    pub(crate) key: &'a str,
    pub(crate) revision: Revision,
    /// The key afterwards.
    pub(crate) item: Option<Item>,
    pub(crate) seen: Seconds,
    pub(crate) source: Source<'a>,
}

/// Where a change is known from.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Operation(&'a Operation),
    Watch(&'a Watch),
    Restore,
}

impl Change<'_> {
    pub(crate) fn value(&self) -> Option<u64> {
        self.item.map(|item| item.value)
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Change { api, key, revision, seen, .. }, value) = (self, self.value());
        match self.source {
            Source::Operation(operation) => operation.fmt(f),
            Source::Watch(Watch { server, .. }) => {
                write!(f, "{seen:.3} s, {api:?} on {server}: event {key}={value:?} at {revision}")
            }
            Source::Restore => write!(f, "a restore set {key} back to {value:?}"),
        }
    }
}

/// Every observation of a change, acknowledged writes first.
pub(crate) fn observed<'a>(history: &'a History) -> Vec<Change<'a>> {
    let mut all = Vec::new();
    let mut add = |(api, seen, source), key: &'a String, revision, value: Option<u64>| {
        let item = value.map(|value| Item { value, revision });
        all.push(Change { api, key, revision, item, seen, source });
    };
    let (writes, reads): (Vec<_>, Vec<_>) =
        history.operations.iter().partition(|operation| operation.request.is_write());
    for operation in writes.into_iter().chain(reads) {
        let origin = (operation.api, operation.ended, Source::Operation(operation));
        let (keys, value) = (operation.request.keys(), operation.request.value());
        match &operation.outcome {
            Outcome::Written(at) => keys.iter().for_each(|key| add(origin, key, *at, value)),
            Outcome::Found(Some(item)) => add(origin, &keys[0], item.revision, Some(item.value)),
            Outcome::Listed(_, items) => {
                items
                    .iter()
                    .for_each(|(key, item)| add(origin, key, item.revision, Some(item.value)));
            }
            _ => {}
        }
    }
    for watch in &history.watches {
        for delivery in &watch.deliveries {
            for (key, value) in &delivery.events {
                add((watch.api, delivery.at, Source::Watch(watch)), key, delivery.revision, *value);
            }
        }
    }
    all
}

/// The known changes of one key.
#[derive(Default)]
pub(crate) struct Versions<'a> {
    pub(crate) changes: BTreeMap<Revision, Change<'a>>,
    /// Versions for which a deletion got no response.
    perhaps_deleted: BTreeSet<Revision>,
}

impl<'a> Versions<'a> {
    /// The change that is in effect at `from`, and later ones up to `to`.
    pub(crate) fn during(&self, from: Revision, to: Revision) -> impl Iterator<Item = &Change<'a>> {
        let first = self.changes.range(..=from).next_back().map_or(from, |(first, _)| *first);
        self.changes.range(first..=to.max(from)).map(|(_, change)| change)
    }

    /// The mod revisions that the key may have had in a range of revisions; 0 if it was absent.
    pub(crate) fn possible(&self, from: Revision, to: Revision) -> BTreeSet<Revision> {
        let revision = |change: &Change<'_>| change.item.map_or(0, |item| item.revision);
        let mut possible: BTreeSet<Revision> = self.during(from, to).map(revision).collect();
        let is_new = self.changes.range(..=from).next().is_none();
        if is_new || !possible.is_disjoint(&self.perhaps_deleted) {
            possible.insert(0);
        }
        possible
    }
}

/// The known changes of all keys.
pub(crate) struct Changes<'a> {
    pub(crate) keys: BTreeMap<(Api, &'a str), Versions<'a>>,
    /// The revision at which each value was written.
    values: BTreeMap<u64, Revision>,
}

impl<'a> Changes<'a> {
    pub(crate) fn gather(history: &'a History) -> Changes<'a> {
        let mut all = Changes { keys: BTreeMap::new(), values: BTreeMap::new() };
        for change in observed(history) {
            let versions = all.keys.entry((change.api, change.key)).or_default();
            versions.changes.entry(change.revision).or_insert(change);
            if let Some(value) = change.value() {
                all.values.entry(value).or_insert(change.revision);
            }
        }
        history.operations.iter().for_each(|operation| all.complete(operation));
        for kept in &history.restores {
            for ((api, key), versions) in &mut all.keys {
                let item = versions.during(*kept, *kept).next().and_then(|change| change.item);
                let (revision, source) = (kept + RESTORE_INCREMENT, Source::Restore);
                let change = Change { api: *api, key, revision, item, seen: 0.0, source };
                versions.changes.insert(revision, change);
            }
        }
        all
    }

    /// Adds what follows from a request: a transaction that changed one key changed all of them.
    fn complete(&mut self, operation: &'a Operation) {
        let Operation { api, request, outcome, ended, .. } = operation;
        let took_effect = self.took_effect(operation);
        for key in request.keys() {
            let versions = self.keys.entry((*api, key)).or_default();
            if let (Request::Delete { expected, .. }, Outcome::Unknown(_)) = (request, outcome) {
                versions.perhaps_deleted.insert(*expected);
            }
            if let (Some(revision), Some(value)) = (took_effect, request.value()) {
                let (item, source) = (Some(Item { value, revision }), Source::Operation(operation));
                let change = Change { api: *api, key, revision, item, seen: *ended, source };
                versions.changes.entry(revision).or_insert(change);
            }
        }
    }

    /// The revision of a write, if it was acknowledged or its value was seen.
    pub(crate) fn took_effect(&self, operation: &Operation) -> Option<Revision> {
        operation.written().or_else(|| self.values.get(&operation.request.value()?).copied())
    }

    /// The keys of an API.
    pub(crate) fn for_api(&self, api: Api) -> impl Iterator<Item = (&'a str, &Versions<'a>)> {
        let keys = self.keys.iter().filter(move |((of, _), _)| *of == api);
        keys.map(|((_, key), versions)| (*key, versions))
    }
}
