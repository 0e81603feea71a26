//! Operations take effect in the order of revisions, between their request and their response.
//!
//! Revisions give the order of writes, so no search is needed. An operation takes effect no earlier
//! than the newest revision that any client had seen when it began, and before any write that began
//! after it ended. Its response must be right at a revision between these two.

use super::{
    Invariant, Violation,
    changes::{Changes, Versions},
};
use crate::history::{History, Operation, Outcome, Request, Revision, Seconds};

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "linearizability",
    description: "no acknowledged write is lost, no read is stale, transactions and lists are atomic",
    observations: |history| history.operations.len(),
    check,
};

/// Changes of a key that are shown with a violation.
const EVIDENCE_MAX: usize = 5;

fn check(history: &History) -> Vec<Violation> {
    let checker = Checker::new(history);
    let check = |operation| Some(checker.check(operation)?.with([operation]));
    history.operations.iter().filter_map(check).collect()
}

struct Checker<'a> {
    changes: Changes<'a>,
    /// The newest revision that had been seen by each time.
    seen: Vec<(Seconds, Revision)>,
    /// The oldest revision of the writes that began at each time or later.
    upcoming: Vec<(Seconds, Revision)>,
    /// Writes without a response that no client has seen.
    unresolved: Vec<&'a Operation>,
}

impl<'a> Checker<'a> {
    fn new(history: &'a History) -> Checker<'a> {
        let changes = Changes::gather(history);
        let deliveries = history.watches.iter().flat_map(|watch| &watch.deliveries);
        let mut seen: Vec<_> =
            deliveries.map(|delivery| (delivery.at, delivery.revision)).collect();
        let (mut upcoming, mut unresolved) = (Vec::new(), Vec::new());
        for operation in &history.operations {
            let took_effect = changes.took_effect(operation);
            upcoming.extend(took_effect.map(|revision| (operation.began, revision)));
            match operation.outcome {
                Outcome::Written(at) | Outcome::Listed(at, _) => seen.push((operation.ended, at)),
                Outcome::Found(Some(item)) => seen.push((operation.ended, item.revision)),
                Outcome::Unknown(_) if took_effect.is_none() => unresolved.push(operation),
                _ => {}
            }
        }
        unresolved.retain(|operation| operation.request.value().is_some());
        seen.sort_by(|a, b| a.0.total_cmp(&b.0));
        for index in 1..seen.len() {
            seen[index].1 = seen[index].1.max(seen[index - 1].1);
        }
        upcoming.sort_by(|a, b| a.0.total_cmp(&b.0));
        for index in (1..upcoming.len()).rev() {
            upcoming[index - 1].1 = upcoming[index - 1].1.min(upcoming[index].1);
        }
        Checker { changes, seen, upcoming, unresolved }
    }

    /// The first and the last revision that the store may have had during an operation.
    fn bounds(&self, operation: &Operation) -> (Revision, Revision) {
        let before = &self.seen[..self.seen.partition_point(|(at, _)| *at < operation.began)];
        let after = self.upcoming.partition_point(|(at, _)| *at <= operation.ended);
        let last = self.upcoming.get(after).map_or(Revision::MAX, |next| next.1.saturating_sub(1));
        (before.last().map_or(0, |newest| newest.1), last)
    }

    fn check(&self, operation: &'a Operation) -> Option<Violation> {
        let Operation { api, request, outcome, ended, .. } = operation;
        let (first, last) = self.bounds(operation);
        let violation = |what: &str, key: &str, versions: &Versions<'_>, from, to| {
            let message = format!("{what} contradicts {key} at revision {from}");
            Violation::new(*ended, message).with(versions.during(from, to).take(EVIDENCE_MAX))
        };
        if let Outcome::Listed(revision, items) = outcome {
            let current = if matches!(request, Request::List) { first } else { 0 };
            return self.changes.for_api(*api).find_map(|(key, versions)| {
                let listed = items.get(key).map_or(0, |item| item.revision);
                let is_wrong = |at: &Revision| !versions.possible(*at, *at).contains(&listed);
                let at = [*revision, current.max(*revision)].into_iter().find(is_wrong)?;
                Some(violation("a list", key, versions, at, at))
            });
        }
        let key = request.keys().first()?;
        let versions = &self.changes.keys[&(*api, key.as_str())];
        if let Some(revision) = self.changes.took_effect(operation) {
            if revision <= first {
                let message = format!("a write got revision {revision} after {first} was seen");
                return Some(Violation::new(*ended, message));
            }
            let before = revision - 1;
            let holds = versions.possible(before, before).contains(&request.expected()?);
            return (!holds)
                .then(|| violation("a conditional write", key, versions, before, before));
        }
        let possible = versions.possible(first, last);
        match outcome {
            Outcome::Found(item) if !possible.contains(&item.map_or(0, |item| item.revision)) => {
                Some(violation("a read", key, versions, first, last))
            }
            Outcome::Conflict if possible.iter().copied().eq(request.expected()) => {
                let explains = |other: &&Operation| {
                    other.api == *api && other.began < *ended && other.request.keys().contains(key)
                };
                let is_explained = self.unresolved.iter().any(explains);
                (!is_explained).then(|| violation("a conflict", key, versions, first, last))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::text::parse, invariants::assert_finds};

    #[test]
    fn linearizable_histories_pass() {
        for history in [
            "get a ->; swap a 0 7 -> 2; swap a 2 8 -> 5; delete a 2 -> conflict; delete a 5 -> 6",
            "put a 7 -> 2; put a 8 -> 3; early get a -> a=7@2",
            "put a 7 -> 2; put a 8 -> unknown; get a -> a=7@2; get a -> a=8@3",
            "put a 7 -> 2; put a 8 -> unknown; swap a 2 9 -> conflict",
            "put a 7 -> 2; delete a 2 -> unknown; list -> 3; swap a 0 8 -> 4",
            "put a 7 -> 2; put a 8 -> 3; stale -> 2 a=7@2",
            "put a 7 -> 2; put a,b 8 -> 3; restore 2; list -> 1000000002 a=7@2",
        ] {
            assert_finds(&INVARIANT, &parse(history), "");
        }
    }

    #[test]
    fn anomalies_are_found() {
        for (history, expected) in [
            ("put a 7 -> 2; get a ->", "a read contradicts a"),
            ("put a 7 -> 2; get a ->; delete a 2 -> 3", "a read contradicts a"),
            ("put a 7 -> 2; put a 8 -> 3; get a -> a=7@2", "a read contradicts a"),
            ("put a 7 -> unknown; watch 1 -> 2:a=7; get a ->", "a read contradicts a"),
            ("get a -> a=7@2; put a 7 -> 2", "a read contradicts a"),
            ("put a 7 -> 2; put a 8 -> 3; list -> 2 a=7@2", "a list contradicts a at revision 3"),
            ("put a 7 -> 2; put a 8 -> 3; stale -> 3 a=7@2", "a list contradicts a"),
            ("put a,b 7 -> unknown; list -> 2 a=7@2", "a list contradicts b"),
            ("put a 7 -> 3; put b 8 -> 2", "got revision 2 after 3"),
            ("put a 7 -> 2; swap a 2 8 -> 3; early swap a 2 9 -> 4", "a conditional write"),
            ("put a 7 -> 2; swap a 0 8 -> 3", "a conditional write"),
            ("put a 7 -> 2; swap a 2 8 -> conflict", "a conflict contradicts a"),
            ("put a 7 -> 2; restore 2; list -> 1000000002", "a list contradicts a"),
        ] {
            assert_finds(&INVARIANT, &parse(history), expected);
        }
    }
}
