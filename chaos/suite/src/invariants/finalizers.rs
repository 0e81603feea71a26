//! An operator gets its chance to clean up: an object stays until its finalizer is removed.

use super::{Invariant, Violation};
use crate::history::History;

pub(crate) const INVARIANT: Invariant = Invariant {
    name: "finalizers",
    description: "a custom resource is not removed before its operator has finalized it",
    observations: |history| history.finalized.len(),
    check,
};

fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for lists in history.owners.windows(2) {
        let (before, after) = (&lists[0], &lists[1]);
        for uid in before.active.union(&before.deleting) {
            let is_gone = !after.active.contains(uid) && !after.deleting.contains(uid);
            let is_finalized = history.finalized.get(uid).is_some_and(|at| *at < after.at);
            if is_gone && !is_finalized && before.generation == after.generation {
                let message = format!("{uid} is gone, but its finalizer was not removed");
                let evidence = lists.iter().map(|list| format!("{list:.3?}"));
                violations.push(Violation::new(after.at, message).with(evidence));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::Owners, invariants::assert_finds};

    #[test]
    fn only_the_operator_or_a_restore_lets_an_object_go() {
        let empty = || Owners { at: 2.0, ..Owners::default() };
        for (after, finalized, expected) in [
            (Owners { deleting: ["a".into()].into(), ..empty() }, None, ""),
            (Owners { generation: 1, ..empty() }, None, ""),
            (empty(), Some(1.5), ""),
            (empty(), Some(2.5), "a is gone"),
            (empty(), None, "a is gone"),
        ] {
            let history = History {
                owners: vec![Owners { at: 1.0, active: ["a".into()].into(), ..empty() }, after],
                finalized: finalized.map(|at| ("a".into(), at)).into_iter().collect(),
                ..History::default()
            };
            assert_finds(&INVARIANT, &history, expected);
        }
    }
}
